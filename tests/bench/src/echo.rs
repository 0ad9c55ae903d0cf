//! The epoll server of the proxy benchmark. The first byte of a connection selects the mode:
//!
//! * `D`: discard all input (upload).
//! * `S`: send until the client closes (download).
//! * `C`: echo and close, so that `TIME_WAIT` is not on the side that needs free ports.
//! * anything else: echo each message.

use std::io;
use std::net::SocketAddr;
use std::os::fd::RawFd;

use super::load::{accept, close, listen, read, write};
use ha_tests::poll::Poll;

#[derive(Clone, Copy, PartialEq)]
enum Job {
    Unknown,
    Discard,
    Send,
    Once,
    Echo,
    /// Epoll still reports a closed socket while a starting child process has a copy of it.
    Closed,
}

/// Serves until the process exits.
pub fn serve(address: SocketAddr, threads: usize) -> io::Result<()> {
    for _ in 0..threads {
        let listener = listen(address)?;
        std::thread::spawn(move || run(listener));
    }
    Ok(())
}

fn run(listener: RawFd) {
    let poll = Poll::new();
    poll.add(listener, true, false);
    let mut jobs: Vec<Job> = vec![];
    let mut buffer = vec![0_u8; 256 << 10];
    loop {
        for fd in poll.wait(1000) {
            if fd == listener {
                while let Some(fd) = accept(listener) {
                    jobs.resize(jobs.len().max(fd as usize + 1), Job::Unknown);
                    jobs[fd as usize] = Job::Unknown;
                    poll.add(fd, true, false);
                }
            } else if step(&poll, fd, &mut jobs[fd as usize], &mut buffer).is_none() {
                jobs[fd as usize] = Job::Closed;
                close(fd);
            }
        }
    }
}

/// Handles one readiness event. Returns `None` when the connection has ended.
fn step(poll: &Poll, fd: RawFd, job: &mut Job, buffer: &mut [u8]) -> Option<()> {
    match *job {
        Job::Closed => return Some(()),
        Job::Send => return send_all(fd, buffer),
        _ => {}
    }
    let got = match read(fd, buffer, *job == Job::Discard) {
        Ok(0) => return None,
        Ok(got) => got,
        Err(error) => return (error.kind() == io::ErrorKind::WouldBlock).then_some(()),
    };
    if *job == Job::Unknown {
        *job = match buffer[0] {
            b'D' => Job::Discard,
            b'S' => Job::Send,
            b'C' => Job::Once,
            _ => Job::Echo,
        };
    }
    match *job {
        Job::Send => {
            poll.change(fd, true, true);
            send_all(fd, buffer)
        }
        // A request is much smaller than a socket buffer, so a short write is an error.
        Job::Echo => write(fd, &buffer[..got])
            .ok()
            .filter(|&sent| sent == got)
            .map(drop),
        Job::Once => {
            let _ = write(fd, &buffer[..got]);
            None
        }
        _ => Some(()),
    }
}

fn send_all(fd: RawFd, buffer: &[u8]) -> Option<()> {
    match write(fd, buffer) {
        Ok(_) => Some(()),
        Err(error) => (error.kind() == io::ErrorKind::WouldBlock).then_some(()),
    }
}
