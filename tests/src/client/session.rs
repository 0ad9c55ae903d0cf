//! A long-lived connection to a sample server.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::netns::Machine;

pub struct Session {
    pub server: String,
    reader: BufReader<TcpStream>,
}

impl Session {
    /// Connects and reads the banner. `bound` also applies to later replies.
    pub fn open(machine: &Machine, to: SocketAddr, bound: Duration) -> io::Result<Session> {
        Session::over(machine.connect(to, bound)?, bound)
    }

    pub fn over(stream: TcpStream, bound: Duration) -> io::Result<Session> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(bound))?;
        stream.set_write_timeout(Some(bound))?;
        let mut reader = BufReader::new(stream);
        let server = line(&mut reader)?;
        Ok(Session { server, reader })
    }

    /// Sends a line and expects its echo.
    pub fn ping(&mut self) -> io::Result<()> {
        self.echo("ping")
    }

    /// Sends `text` as a line and expects its echo.
    pub fn echo(&mut self, text: &str) -> io::Result<()> {
        self.reader
            .get_mut()
            .write_all(format!("{text}\n").as_bytes())?;
        match line(&mut self.reader)?.as_str() {
            echo if echo == text => Ok(()),
            other => Err(io::Error::other(format!("echo was {other:?}"))),
        }
    }
}

fn line(reader: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut text = String::new();
    match reader.read_line(&mut text)? {
        0 => Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "closed by the other side",
        )),
        _ => Ok(text.trim_end().into()),
    }
}
