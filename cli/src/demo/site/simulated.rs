//! The simulated applications and printers. A printer sends bytes and half-closes, and the
//! application replies with its node's name and the number of bytes that arrived.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ha_core::base::sync::lock;
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::layout::{Layout, PRINTERS};

const PAGE: [u8; 4096] = [b'.'; 4096];
const PAGES_IN_JOB: usize = 8;
const PAGE_TIME: Duration = Duration::from_millis(250);
/// The pause between jobs. It must exceed the idle time that the panel enters for a rebalancing.
const IDLE: Duration = Duration::from_secs(4);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The limit for one connection, on either side.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONNECTIONS_MAX: usize = 64;

/// An application on one server. Stopping it closes its connections, as a crash would.
#[derive(Debug)]
pub(super) struct Application {
    node: &'static str,
    at: SocketAddr,
    task: JoinSet<()>,
}

impl Application {
    pub(super) fn stopped(node: &'static str, at: SocketAddr) -> Application {
        let task = JoinSet::new();
        Application { node, at, task }
    }

    pub(super) fn is_running(&self) -> bool {
        !self.task.is_empty()
    }

    pub(super) async fn start(&mut self) -> io::Result<()> {
        if !self.is_running() {
            let listener = TcpListener::bind(self.at).await?;
            self.task.spawn(serve(self.node, listener));
        }
        Ok(())
    }

    pub(super) async fn stop(&mut self) {
        self.task.shutdown().await;
    }
}

async fn serve(node: &'static str, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            // Health checks and failovers end connections early, so errors are ignored.
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => drop(connections.spawn(timeout(TIMEOUT, receive(node, stream)))),
                Err(_) => sleep(RETRY_AFTER).await,
            },
        }
    }
}

async fn receive(node: &str, mut stream: TcpStream) -> io::Result<()> {
    let length = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    let reply = format!("{node} {length}");
    stream.write_all(reply.as_bytes()).await
}

/// What one printer has experienced.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Printer {
    address: IpAddr,
    /// The node that served it last; empty at first.
    server: String,
    /// Its last attempt failed, and it is trying again.
    is_waiting: bool,
    printed: u64,
    /// Jobs that arrived only after a failed attempt.
    repeated: u64,
}

/// The printers, which print until this is dropped.
#[derive(Debug)]
pub(super) struct Printers {
    all: Vec<Arc<Mutex<Printer>>>,
    _tasks: JoinSet<()>,
}

impl Printers {
    pub(super) fn start(layout: Layout) -> Printers {
        let (mut all, mut tasks) = (Vec::new(), JoinSet::new());
        for index in 0..PRINTERS {
            let printer = Arc::new(Mutex::new(Printer {
                address: layout.printer(index),
                server: String::new(),
                is_waiting: false,
                printed: 0,
                repeated: 0,
            }));
            all.push(printer.clone());
            tasks.spawn(keep_printing(layout, index, printer));
        }
        Printers { all, _tasks: tasks }
    }

    pub(super) fn now(&self) -> Vec<Printer> {
        self.all.iter().map(|one| lock(one).clone()).collect()
    }
}

async fn keep_printing(layout: Layout, index: u8, printer: Arc<Mutex<Printer>>) {
    let from = layout.printer(index);
    let [sign_in, spooler] = [layout.sign_in_port, layout.print_port]
        .map(|port| SocketAddr::new(layout.virtual_ip(), port));
    // All printers appear at once, but print out of step, so that some job is always under way.
    if let Ok(Ok(server)) = timeout(TIMEOUT, send(from, sign_in, 0)).await {
        lock(&printer).server = server;
    }
    sleep(Duration::from_millis(500) * u32::from(index)).await;
    let idle = IDLE + Duration::from_millis(200) * u32::from(index);
    loop {
        let job = async {
            let server = send(from, sign_in, 0).await?;
            lock(&printer).server = server;
            send(from, spooler, PAGES_IN_JOB).await
        };
        let Ok(Ok(server)) = timeout(TIMEOUT, job).await else {
            lock(&printer).is_waiting = true;
            sleep(RETRY_AFTER).await;
            continue;
        };
        {
            let printer = &mut *lock(&printer);
            printer.server = server;
            printer.printed += 1;
            printer.repeated += u64::from(std::mem::take(&mut printer.is_waiting));
        }
        sleep(idle).await;
    }
}

/// Returns the name of the server that has confirmed all pages.
async fn send(from: IpAddr, to: SocketAddr, pages: usize) -> io::Result<String> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(from, 0))?;
    let mut stream = socket.connect(to).await?;
    for _ in 0..pages {
        stream.write_all(&PAGE).await?;
        sleep(PAGE_TIME).await;
    }
    stream.shutdown().await?;
    let mut reply = String::new();
    stream.take(64).read_to_string(&mut reply).await?;
    let server = reply.strip_suffix(&format!(" {}", pages * PAGE.len()));
    let server = server.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(server.to_owned())
}
