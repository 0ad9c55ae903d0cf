//! A connection to a sample server that verifies every byte of the echo.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::sys;

const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Connection {
    pub stream: TcpStream,
    pub from: SocketAddr,
    pub banner: String,
    sent: u64,
}

impl Connection {
    /// Connects from a machine's namespace, and reads the banner.
    pub fn open(namespace: &str, from: SocketAddr, to: SocketAddr) -> io::Result<Connection> {
        let open = || Socket::new(Domain::for_address(from), Type::STREAM, None);
        let socket = sys::in_netns(namespace, open)??;
        socket.bind(&from.into())?;
        socket.connect_timeout(&to.into(), TIMEOUT)?;
        let stream = TcpStream::from(socket);
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let mut banner = String::new();
        if BufReader::new(&stream).read_line(&mut banner)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Connection {
            from: stream.local_addr()?,
            stream,
            banner: banner.trim_end().to_owned(),
            sent: 0,
        })
    }

    /// Sends `length` bytes and reads their echo. Panics if it differs.
    pub fn exchange(&mut self, length: u64) -> io::Result<()> {
        // The bytes depend on the port and the offset, so that a misplaced segment shows.
        let first = (u64::from(self.from.port()) << 32) + self.sent;
        let byte = |offset: u64| (offset.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8;
        let data = Vec::from_iter((first..first + length).map(byte));
        let mut echo = vec![0; data.len()];
        let mut writer = &self.stream;
        let mut reader = &self.stream;
        thread::scope(|scope| {
            let writing = scope.spawn(|| writer.write_all(&data));
            let read = reader.read_exact(&mut echo);
            writing.join().expect("the writer ends").and(read)
        })?;
        assert!(echo == data, "{}: the echo is corrupt", self.from);
        self.sent += length;
        Ok(())
    }

    /// Closes this side, and expects an orderly close from the server.
    pub fn close(mut self) -> io::Result<()> {
        self.stream.shutdown(Shutdown::Write)?;
        let surplus = self.stream.read_to_end(&mut Vec::new())?;
        assert_eq!(surplus, 0, "{}: the echo is too long", self.from);
        Ok(())
    }
}
