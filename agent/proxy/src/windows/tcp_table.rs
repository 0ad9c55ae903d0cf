//! Reads the state of TCP connections from the machine's connection table, for Server 2016.
//!
//! The table lists every connection of the machine, so the sessions of a worker share one copy.

use super::handle::SocketHandle;
use socket2::SockRef;
use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;
use windows_sys::Win32::NetworkManagement::IpHelper::{
    MIB_TCP_STATE, MIB_TCP_STATE_CLOSE_WAIT, MIB_TCP_STATE_CLOSED, MIB_TCP_STATE_DELETE_TCB,
    MIB_TCP_STATE_FIN_WAIT2, MIB_TCP_STATE_TIME_WAIT,
};

/// A worker normally spends at most one part in this many of its time on reading a table.
const TIME_SHARE: u32 = 10;
/// Limits the pause between readings. One reading that a busy machine has held up would otherwise
/// delay the end of every session by ten times as long.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The local and the remote address.
type Ends = [(IpAddr, u16); 2];
type States = HashMap<Ends, MIB_TCP_STATE>;

struct Snapshot {
    /// When the reading began.
    taken: Instant,
    next_allowed: Instant,
    /// The connections whose FIN is not acknowledged. `None`: the table could not be read.
    sending: Option<States>,
}

thread_local! {
    /// For IPv4 and IPv6.
    static SNAPSHOTS: RefCell<[Option<Snapshot>; 2]> = const { RefCell::new([None, None]) };
}

/// Whether the connection's FIN is acknowledged or the connection is gone. It returns `false` while
/// that is unknown, so the caller asks again with the same handle.
pub(super) fn has_stopped_sending(socket: SocketHandle) -> bool {
    state(socket) == Some(MIB_TCP_STATE_CLOSED)
}

/// Whether only the peer has closed its side. It returns `false` while that is unknown.
pub(super) fn is_in_close_wait(socket: SocketHandle) -> bool {
    state(socket) == Some(MIB_TCP_STATE_CLOSE_WAIT)
}

/// A connection that has stopped sending counts as closed. `None`: the state is unknown.
fn state(socket: SocketHandle) -> Option<MIB_TCP_STATE> {
    let Some(ends) = ends_of(socket) else {
        return Some(MIB_TCP_STATE_CLOSED);
    };
    let v6 = ends[0].0.is_ipv6();
    SNAPSHOTS.with_borrow_mut(|snapshots| {
        let snapshot = &mut snapshots[usize::from(v6)];
        let now = Instant::now();
        if snapshot.as_ref().is_none_or(|s| now >= s.next_allowed) {
            let sending = read(v6).inspect_err(|error| {
                tracing::debug!(%error, "failed to read the TCP connection table");
            });
            *snapshot = Some(Snapshot {
                taken: now,
                next_allowed: Instant::now() + (now.elapsed() * (TIME_SHARE - 1)).min(PAUSE_MAX),
                sending: sending.ok(),
            });
        }
        // An older table may lack the connection only because it did not exist yet.
        let valid = snapshot.as_ref().filter(|s| s.taken >= socket.created);
        let sending = valid.and_then(|s| s.sending.as_ref());
        Some(sending?.get(&ends).copied().unwrap_or(MIB_TCP_STATE_CLOSED))
    })
}

/// `None`: the socket is no longer connected.
fn ends_of(socket: SocketHandle) -> Option<Ends> {
    let socket = SockRef::from(&socket);
    let local = socket.local_addr().ok()?.as_socket()?;
    let remote = socket.peer_addr().ok()?.as_socket()?;
    Some([local, remote].map(|end: SocketAddr| (end.ip(), end.port())))
}

fn read(v6: bool) -> io::Result<States> {
    const STOPPED: [i32; 4] = [
        MIB_TCP_STATE_FIN_WAIT2,
        MIB_TCP_STATE_TIME_WAIT,
        MIB_TCP_STATE_CLOSED,
        MIB_TCP_STATE_DELETE_TCB,
    ];
    let rows = ha_os::machine::tcp_states(v6)?.into_iter();
    let sending = rows.filter(|(state, _)| !STOPPED.contains(state));
    Ok(sending
        .map(|(state, ends)| (ends.map(|end| (end.ip(), end.port())), state))
        .collect())
}
