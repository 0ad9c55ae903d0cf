//! Backend servers for the comparison: one scripted, one stoppable, one that never accepts.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, Sender, channel};

use ha_tests::netns::Machine;
use ha_tests::scenario::SOON;
use ha_tests::{sys, wait};

use super::{DARK, SERVER, WEAK};

pub struct Servers<'a> {
    machine: &'a Machine,
    pub asked: Receiver<String>,
    sender: Sender<String>,
    weak: Arc<AtomicBool>,
    _dark: (TcpListener, TcpStream),
}

impl<'a> Servers<'a> {
    pub fn start(machine: &'a Machine) -> Servers<'a> {
        let (sender, asked) = channel();
        listen(machine, SERVER, &sender, Arc::default());
        let dark = bound(machine, DARK);
        // SAFETY: the descriptor is open; a second listen sets the length of the queue.
        sys::check(unsafe { libc::listen(dark.as_raw_fd(), 0) }).expect("a listener");
        let first = machine.connect(([127, 0, 0, 1], DARK).into(), SOON);
        let first = first.expect("the queue has room for one");
        let servers = Servers {
            machine,
            asked,
            sender,
            weak: Arc::default(),
            _dark: (dark, first),
        };
        servers.start_weak();
        servers
    }

    pub fn start_weak(&self) {
        self.weak.store(false, SeqCst);
        listen(self.machine, WEAK, &self.sender, self.weak.clone());
    }

    pub fn stop_weak(&self) {
        self.weak.store(true, SeqCst);
        wait::until("the server to be gone", SOON, || {
            match self.machine.connect(([127, 0, 0, 1], WEAK).into(), SOON) {
                Ok(_) => Err("it still answers".to_owned()),
                Err(_) => Ok(()),
            }
        });
    }
}

fn bound(machine: &Machine, port: u16) -> TcpListener {
    let bound = sys::in_netns(machine.namespace(), || {
        TcpListener::bind(("127.0.0.1", port))
    });
    bound.expect("a namespace").expect("a free port")
}

/// Serves there until the first connection after `stopped`.
fn listen(machine: &Machine, port: u16, sender: &Sender<String>, stopped: Arc<AtomicBool>) {
    let (listener, sender) = (bound(machine, port), sender.clone());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            if stopped.load(SeqCst) {
                return;
            }
            let sender = sender.clone();
            std::thread::spawn(move || serve(stream, &sender));
        }
    });
}

/// Replies to each line, HTTP or not, as the line requests.
fn serve(mut stream: TcpStream, asked: &Sender<String>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?);
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Ok(());
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        let is_http = words.len() == 3;
        let mut length = 0;
        let mut header = line.clone();
        while is_http && header.len() > 2 {
            header.clear();
            reader.read_line(&mut header)?;
            if let Some(n) = header.to_lowercase().strip_prefix("content-length:") {
                length = n.trim().parse().unwrap_or(0);
            }
        }
        reader.read_exact(&mut vec![0; length])?;
        let word = words.get(usize::from(is_http)).copied().unwrap_or_default();
        let word = word
            .trim_start_matches('/')
            .split('?')
            .next()
            .unwrap_or_default();
        // The test may be over.
        let _ = asked.send(word.to_owned());
        let head = |more: &str| format!("HTTP/1.1 200 OK\r\n{more}\r\n");
        let answer = match (word, is_http) {
            ("close", _) => return Ok(()),
            ("reset", _) => return sys::reset(stream),
            ("silent", _) => continue,
            ("nonsense", _) => "nonsense\r\n\r\n".to_owned(),
            ("missing", _) => {
                "HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\nX-Why: none\r\n\r\nno".to_owned()
            }
            ("half", _) => head("Content-Length: 10\r\n") + "ok",
            ("chunks", _) => {
                head("Transfer-Encoding: chunked\r\n") + "2\r\nok\r\n1\r\n!\r\n0\r\n\r\n"
            }
            ("rest", _) => head("") + "ok",
            ("head", _) => head("Content-Length: 2\r\n"),
            (_, true) => head("Content-Length: 2\r\n") + "ok",
            (_, false) => "ok".to_owned(),
        };
        stream.write_all(answer.as_bytes())?;
        if ["last", "rest"].contains(&word) {
            return Ok(());
        }
    }
}
