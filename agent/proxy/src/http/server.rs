//! The connection to a server: found and made as `tcp` does, driven by the session's task, kept while it may be.

use super::asked::Asked;
use super::socket::Socket;
use super::to_servers;
use super::watch::Watch;
use crate::course::Course;
use crate::entry::{Side, Watched};
use crate::platform::sockets as sys;
use crate::pool::Acquired;
use crate::reach::Held;
use crate::tcp::connect::{find, introduce};
use crate::told;
use ha_core::close::CloseReason;
use ha_core::dispatch::BindingState;
use ha_core::id::ServerId;
use ha_core::view::Newcomer;
use hyper::body::Bytes;
use hyper::client::conn::http1::{Connection, Parts, SendRequest};
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Context;
use tokio::net::TcpStream;

/// See the module. What it holds goes when it is dropped, its socket before its slot.
pub(super) struct Server {
    /// Until it is taken apart.
    connection: Option<Connection<Socket, Asked>>,
    /// Taken while a request is sent.
    pub(super) sender: Option<SendRequest<Asked>>,
    socket: Option<Rc<TcpStream>>,
    held: Held<TcpStream>,
    id: ServerId,
    /// It is not kept behind the present answer.
    pub(super) closes: bool,
    /// A request is under way: the server must see it if that is cut short.
    pub(super) busy: bool,
    /// It has ended, or was upgraded.
    over: bool,
    watch: Rc<Watch>,
}

impl Server {
    /// A connection to the server that is right for the client, with a slot.
    pub(super) async fn reach(
        watch: &Rc<Watch>,
        client: &TcpStream,
    ) -> Result<Server, CloseReason> {
        let (worker, entry) = (&watch.worker, &watch.entry);
        let mut held = Held::default();
        let asked = (worker.shared.clock.now)();
        held.course.asked = Some(asked);
        entry.comes_again(told::wall(entry, asked));
        let found = find(worker, entry, client, &mut held).await;
        let forward = found.inspect_err(|_| watch.lose(&mut held.course))?;
        let (Some(mut stream), Some(stats)) = (held.server.take(), held.stats.clone()) else {
            return Err(CloseReason::Internal);
        };
        if forward.binding == BindingState::Uncommitted {
            let counted = &worker.shared.stats.bindings_uncommitted;
            counted.fetch_add(1, Relaxed);
        }
        introduce(entry, &forward, &mut stream).await?;
        let ends = [
            (client.as_raw_fd(), forward.client_keepalive),
            (stream.as_raw_fd(), forward.server_keepalive),
        ]
        .map(|(socket, keepalive)| Watched { socket, keepalive });
        let now = worker.coarse();
        entry.start_carrying(stats, &forward, ends, now);
        watch.set_timeouts(forward.client_timeout, forward.server_timeout);
        worker.sweep.watch(entry, watch.number, now);
        // Which of them runs is said when something is sent.
        entry.stop(Side::Client);
        entry.stop(Side::Server);
        // Heads and bodies are written one after the other.
        let undelayed = stream.set_nodelay(true);
        undelayed.map_err(|_| CloseReason::ServerAbort)?;
        let socket = Rc::new(stream);
        let io = Socket::of(Side::Server, socket.clone(), watch.clone());
        let made = to_servers().handshake(io).await;
        // Nothing is said on the connection so far: it does not fail.
        let (sender, connection) = made.map_err(|_| CloseReason::Internal)?;
        Ok(Server {
            connection: Some(connection),
            sender: Some(sender),
            socket: Some(socket),
            held,
            id: forward.server,
            closes: forward.server_close,
            busy: false,
            over: false,
            watch: watch.clone(),
        })
    }

    /// Moves what can be moved. Whether it is over.
    pub(super) fn drive(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some(connection) = self.connection.as_mut().filter(|_| !self.over) {
            // An error is told to whoever waits for the answer; nobody else has to know.
            self.over = connection.poll_without_shutdown(cx).is_ready();
        }
        self.over
    }

    /// Whether the next request may go there as well: it is there, takes this client still, and has a slot.
    pub(super) fn may_go_on(&mut self) -> bool {
        let alive = !self.over && self.sender.as_ref().is_some_and(|s| !s.is_closed());
        alive && self.still_right() && self.take_slot()
    }

    /// As a new connection of this client would see it: its binding names this server or none, and the server takes it.
    fn still_right(&self) -> bool {
        let (worker, entry) = (&self.watch.worker, &self.watch.entry);
        let view = &worker.counted_view().view;
        let Some((_, server)) = view.routes.server(self.id) else {
            return false;
        };
        let now = (worker.shared.clock.wall)();
        let frontend = view.routes.frontend_at(entry.protocol, entry.local);
        let bound =
            frontend.and_then(|f| view.routes.bound(f, &view.stick, entry.client().ip(), now));
        let bound = bound.and_then(|(b, i)| b.servers.get(i)).map(|s| s.id);
        match bound {
            Some(id) => id == self.id && server.accepts(Newcomer::Bound),
            None => server.accepts(Newcomer::New),
        }
    }

    fn take_slot(&mut self) -> bool {
        if self.held.slot.is_none()
            && let Some(stats) = &self.held.stats
            && let Acquired::Now(slot) = stats.pool.acquire(0)
        {
            self.held.slot = Some(slot);
            self.watch.entry.set_server(self.id);
            let (worker, entry) = (&self.watch.worker, &self.watch.entry);
            self.held.course.again(worker, entry);
        }
        self.held.slot.is_some()
    }

    /// The answer is there: others may have the slot. Should the server be cut from now on, nothing of this client's is:
    /// its next request goes elsewhere.
    pub(super) fn rest(&mut self) {
        self.busy = false;
        self.held.slot = None;
        self.held.course.rest();
        self.watch.entry.wait_for(Some(self.id));
    }

    pub(super) const fn course(&self) -> &Course {
        &self.held.course
    }

    pub(super) fn is_over(&self) -> bool {
        self.over
    }

    /// What is left of it once it speaks another protocol: its socket, what it said in it so far, and what it holds.
    pub(super) fn into_parts(mut self) -> Option<(TcpStream, Bytes, Held<TcpStream>)> {
        let Parts { io, read_buf, .. } = self.connection.take()?.into_parts();
        drop(io);
        let stream = Rc::try_unwrap(self.socket.take()?).ok()?;
        Some((stream, read_buf, std::mem::take(&mut self.held)))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let Some(socket) = self.socket.take() else {
            return;
        };
        if !self.busy {
            sys::fin_on_close(&*socket);
        }
        let (worker, entry) = (&self.watch.worker, &self.watch.entry);
        let broken = entry.cut().or(self.watch.broken());
        told::End {
            worker,
            entry,
            course: &self.held.course,
            holds: self.held.slot.is_some(),
            reason: broken.unwrap_or(CloseReason::Finished),
            now: (worker.shared.clock.now)(),
        }
        .to_journal();
        self.watch.lose(&mut self.held.course);
        entry.lose_server();
        // Before the slot, or a newcomer might be one too many for the server.
        drop((self.connection.take(), socket));
        self.held = Held::default();
    }
}
