//! The simulated applications and printers. A printer signs in, and then sends its job.
//!
//! The sign-in server answers one line with its node's name. The spooler reads until the printer
//! half-closes, and replies with its node's name and the number of bytes that arrived.
//!
//! Only the sign-in server can hang, because the agent expects no reply to a print job.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ha_core::base::sync::lock;
use serde::Serialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::layout::{Layout, PRINTERS};

const SIGN_IN_REQUEST: &[u8] = b"sign in\n";
/// A printer gives up after this time. The agent counts a request as unanswered only after 2 s.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(4);
const PAGE: [u8; 4096] = [b'.'; 4096];
const PAGES_IN_JOB: usize = 8;
const PAGE_TIME: Duration = Duration::from_millis(250);
/// The pause between jobs. It must exceed the idle time that the panel enters for a rebalancing.
const IDLE: Duration = Duration::from_secs(4);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// The limit for one connection, on either side.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONNECTIONS_MAX: usize = 64;

#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    SignIn,
    Spooler,
}

/// An application on one server. Stopping it closes its connections, as a crash would.
#[derive(Debug)]
pub(super) struct Application {
    responder: Responder,
    at: SocketAddr,
    task: JoinSet<()>,
}

impl Application {
    pub(super) fn stopped(node: &'static str, role: Role, at: SocketAddr) -> Application {
        let responder = Responder {
            node,
            role,
            is_hung: Arc::default(),
        };
        Application {
            responder,
            at,
            task: JoinSet::new(),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        !self.task.is_empty()
    }

    pub(super) fn is_hung(&self) -> bool {
        self.responder.is_hung.load(Ordering::Relaxed)
    }

    pub(super) async fn start(&mut self) -> io::Result<()> {
        if !self.is_running() {
            let listener = TcpListener::bind(self.at).await?;
            self.task.spawn(serve(self.responder.clone(), listener));
        }
        Ok(())
    }

    /// Until it stops, a running application then accepts connections and answers none.
    pub(super) fn hang(&self) {
        if self.is_running() {
            self.responder.is_hung.store(true, Ordering::Relaxed);
        }
    }

    pub(super) async fn stop(&mut self) {
        self.task.shutdown().await;
        self.responder.is_hung.store(false, Ordering::Relaxed);
    }
}

async fn serve(responder: Responder, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            // Health checks and failovers end connections early, so errors are ignored.
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => {
                    connections.spawn(timeout(TIMEOUT, responder.clone().answer(stream)));
                }
                Err(_) => sleep(RETRY_AFTER).await,
            },
        }
    }
}

#[derive(Clone, Debug)]
struct Responder {
    node: &'static str,
    role: Role,
    is_hung: Arc<AtomicBool>,
}

impl Responder {
    async fn answer(self, mut stream: TcpStream) -> io::Result<()> {
        let reply = match self.role {
            Role::SignIn => {
                stream.read_exact(&mut [0; SIGN_IN_REQUEST.len()]).await?;
                self.node.to_owned()
            }
            Role::Spooler => {
                let length = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
                format!("{} {length}", self.node)
            }
        };
        if self.is_hung.load(Ordering::Relaxed) {
            // The connection stays open, because a close would mean that no reply is needed.
            return std::future::pending().await;
        }
        stream.write_all(reply.as_bytes()).await
    }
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
    is_held: watch::Sender<bool>,
    _tasks: JoinSet<()>,
}

impl Printers {
    pub(super) fn start(layout: Layout) -> Printers {
        let mut all = Vec::new();
        let mut tasks = JoinSet::new();
        let is_held = watch::Sender::new(false);
        for index in 0..PRINTERS {
            let printer = Arc::new(Mutex::new(Printer {
                address: layout.printer(index),
                server: String::new(),
                is_waiting: false,
                printed: 0,
                repeated: 0,
            }));
            all.push(printer.clone());
            tasks.spawn(keep_printing(layout, index, printer, is_held.subscribe()));
        }
        Printers {
            all,
            is_held,
            _tasks: tasks,
        }
    }

    /// Jobs that have begun continue.
    pub(super) fn hold_new_jobs(&self, is_held: bool) {
        self.is_held.send_replace(is_held);
    }

    pub(super) fn now(&self) -> Vec<Printer> {
        self.all.iter().map(|one| lock(one).clone()).collect()
    }
}

async fn keep_printing(
    layout: Layout,
    index: u8,
    printer: Arc<Mutex<Printer>>,
    mut is_held: watch::Receiver<bool>,
) {
    let from = layout.printer(index);
    let sign_in_at = SocketAddr::new(layout.virtual_ip(), layout.sign_in_port);
    let spooler_at = SocketAddr::new(layout.virtual_ip(), layout.print_port);
    // All printers appear at once, but print out of step, so that some job is always under way.
    if let Ok(server) = sign_in(from, sign_in_at).await {
        lock(&printer).server = server;
    }
    sleep(Duration::from_millis(500) * u32::from(index)).await;
    let idle = IDLE + Duration::from_millis(200) * u32::from(index);
    loop {
        if is_held.wait_for(|is_held| !is_held).await.is_err() {
            return;
        }
        let job = async {
            let server = sign_in(from, sign_in_at).await?;
            lock(&printer).server = server;
            print(from, spooler_at).await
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

/// Returns the name of the server that has answered.
async fn sign_in(from: IpAddr, to: SocketAddr) -> io::Result<String> {
    let exchange = async {
        let mut stream = connect(from, to).await?;
        // The printer keeps its side open, so that the agent can see when it gives up.
        stream.write_all(SIGN_IN_REQUEST).await?;
        read_reply(stream).await
    };
    timeout(SIGN_IN_TIMEOUT, exchange).await?
}

/// Returns the name of the server that has confirmed all pages.
async fn print(from: IpAddr, to: SocketAddr) -> io::Result<String> {
    let mut stream = connect(from, to).await?;
    for _ in 0..PAGES_IN_JOB {
        stream.write_all(&PAGE).await?;
        sleep(PAGE_TIME).await;
    }
    stream.shutdown().await?;
    let reply = read_reply(stream).await?;
    let server = reply.strip_suffix(&format!(" {}", PAGES_IN_JOB * PAGE.len()));
    let server = server.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(server.to_owned())
}

async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(from, 0))?;
    socket.connect(to).await
}

async fn read_reply(stream: TcpStream) -> io::Result<String> {
    let mut reply = String::new();
    if stream.take(64).read_to_string(&mut reply).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(reply)
}
