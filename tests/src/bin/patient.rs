//! A test server, `patient ADDRESS PORT FILE`. FILE sets its behaviour for each connection:
//!
//! ```text
//! say TEXT       send TEXT at once              answer TEXT    read a request, then send TEXT
//! slow TEXT      send one byte per second       silent         accept and send nothing
//! reset          reset at the first request
//! ```
//!
//! TEXT may contain the escapes `\r` and `\n`. The server closes the connection after sending it.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::Duration;

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [address, port, file] = &words[..] else {
        eprintln!("usage: patient ADDRESS PORT FILE");
        std::process::exit(2);
    };
    let to: (IpAddr, u16) = (
        address.parse().expect("an address"),
        port.parse().expect("a port"),
    );
    let listener = TcpListener::bind(to).expect("a free port");
    for stream in listener.incoming().flatten() {
        let how = std::fs::read_to_string(file).unwrap_or_default();
        std::thread::spawn(move || treat(stream, how.trim_end_matches('\n')));
    }
}

fn treat(mut stream: TcpStream, how: &str) {
    let (word, text) = how.split_once(' ').unwrap_or((how, ""));
    let text = text.replace("\\r", "\r").replace("\\n", "\n");
    let mut heard = [0; 4096];
    match word {
        "silent" => while stream.read(&mut heard).is_ok_and(|n| n > 0) {},
        // Closing a socket with unread data resets its connection.
        "reset" => drop(stream.peek(&mut heard)),
        "slow" => {
            for byte in text.bytes() {
                if stream.write_all(&[byte]).is_err() {
                    return;
                }
                std::thread::sleep(Duration::from_secs(1));
            }
        }
        _ => {
            if word == "answer" && stream.read(&mut heard).is_err() {
                return;
            }
            // The other side may have gone.
            let _ = stream.write_all(text.as_bytes());
        }
    }
}
