//! The reasons why sessions end, with HAProxy's termination codes.

/// Why a session ended. For TCP, every reason except [`CloseReason::Finished`] resets both sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum CloseReason {
    /// Both sides closed normally.
    Finished = 1,
    ClientAbort,
    ServerAbort,
    /// The client's inactivity timeout expired.
    ClientTimeout,
    /// The server's inactivity timeout expired.
    ServerTimeout,
    /// A UDP flow timed out, which is its normal end.
    Idle,
    /// The client aborted before it had a server.
    ClientGone,
    /// All connection attempts failed.
    ConnectFailed,
    QueueTimeout,
    /// The queues of all suitable servers were full.
    QueueFull,
    /// No server was usable.
    NoServer,
    /// The frontend was removed before the client had a server, or it has switched to direct mode.
    NoFrontend,
    /// A required PROXY header was missing or late.
    NoProxyHeader,
    /// The client has reached its session limit.
    TooManyOfClient,
    /// The HTTP request was invalid or ambiguous.
    BadRequest,
    /// The request headers did not arrive in time.
    RequestTimeout,
    /// The server's response was not valid HTTP.
    BadAnswer,
    /// The server went down or the client left it, and `on_down` ended the session.
    ServerDown,
    /// The server was put into maintenance.
    Maintenance,
    /// The server's drain completed or reached its deadline.
    Drained,
    /// A user ended the session.
    Killed,
    /// The session was on a backup server, an active server recovered, and the backend has `on_up =
    /// "shutdown-backup-sessions"`.
    ActiveServerUp,
    /// This node's lease ended, so it may no longer answer for the VIP.
    LeaseEnded,
    Shutdown,
    /// This machine ran out of file descriptors, ports or memory.
    Resources,
    /// A bug in the agent. The agent log has details.
    Internal,
    /// The connection would have reached an agent's port.
    AgentsPort,
    /// The server is no longer the active server of its active/passive backend.
    ServerInactive,
}

/// The phase in which a session or request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Reading the request.
    Request,
    /// Queued for a server.
    Queue,
    /// Connecting to a server, or no server was available.
    Connect,
    /// Waiting for the server's response.
    Answer,
    /// Forwarding data.
    Data,
}

const ALL: [CloseReason; 28] = {
    use CloseReason::*;
    [
        Finished,
        ClientAbort,
        ServerAbort,
        ClientTimeout,
        ServerTimeout,
        Idle,
        ClientGone,
        ConnectFailed,
        QueueTimeout,
        QueueFull,
        NoServer,
        NoFrontend,
        NoProxyHeader,
        TooManyOfClient,
        BadRequest,
        RequestTimeout,
        BadAnswer,
        ServerDown,
        Maintenance,
        Drained,
        Killed,
        ActiveServerUp,
        LeaseEnded,
        Shutdown,
        Resources,
        Internal,
        AgentsPort,
        ServerInactive,
    ]
};

impl CloseReason {
    /// HAProxy's two termination characters: the cause and the phase. `N` (lease ended) is an
    /// addition.
    pub const fn code(self) -> &'static str {
        match self {
            CloseReason::Finished | CloseReason::Idle => "--",
            CloseReason::ClientAbort => "CD",
            CloseReason::ServerAbort => "SD",
            CloseReason::ClientTimeout => "cD",
            CloseReason::ServerTimeout => "sD",
            CloseReason::ClientGone => "CC",
            CloseReason::ConnectFailed | CloseReason::NoServer => "SC",
            CloseReason::QueueTimeout | CloseReason::QueueFull => "sQ",
            CloseReason::NoFrontend => "PC",
            CloseReason::NoProxyHeader
            | CloseReason::TooManyOfClient
            | CloseReason::BadRequest
            | CloseReason::AgentsPort => "PR",
            CloseReason::RequestTimeout => "cR",
            CloseReason::BadAnswer => "PH",
            CloseReason::ServerDown => "D-",
            CloseReason::Maintenance
            | CloseReason::Drained
            | CloseReason::Killed
            | CloseReason::ServerInactive
            | CloseReason::Shutdown => "K-",
            CloseReason::ActiveServerUp => "U-",
            CloseReason::LeaseEnded => "ND",
            CloseReason::Resources => "RC",
            CloseReason::Internal => "IC",
        }
    }

    /// The reason as a short phrase.
    pub const fn description(self) -> &'static str {
        match self {
            CloseReason::Finished => "closed normally",
            CloseReason::ClientAbort => "client aborted",
            CloseReason::ServerAbort => "server aborted",
            CloseReason::ClientTimeout => "client timeout",
            CloseReason::ServerTimeout => "server timeout",
            CloseReason::Idle => "idle timeout",
            CloseReason::ClientGone => "client aborted before it had a server",
            CloseReason::ConnectFailed => "connection to the server failed",
            CloseReason::QueueTimeout => "queue timeout",
            CloseReason::QueueFull => "queue full",
            CloseReason::NoServer => "no server available",
            CloseReason::NoFrontend => "frontend removed",
            CloseReason::NoProxyHeader => "missing PROXY header",
            CloseReason::TooManyOfClient => "client session limit reached",
            CloseReason::BadRequest => "invalid HTTP request",
            CloseReason::RequestTimeout => "HTTP request timeout",
            CloseReason::BadAnswer => "invalid HTTP response",
            CloseReason::ServerDown => "server went down",
            CloseReason::Maintenance => "server entered maintenance",
            CloseReason::Drained => "drain ended",
            CloseReason::Killed => "ended by a user",
            CloseReason::ActiveServerUp => "active server recovered",
            CloseReason::ServerInactive => "another server became active",
            CloseReason::LeaseEnded => "node released the VIP",
            CloseReason::Shutdown => "agent stopped",
            CloseReason::Resources => "node out of resources",
            CloseReason::Internal => "internal agent error",
            CloseReason::AgentsPort => "destination is an agent port",
        }
    }

    /// HAProxy's termination state for a session that ended in `phase`. One reason can occur in
    /// several phases.
    pub const fn state(self, phase: Phase) -> [u8; 2] {
        let [who, usual] = match self.code().as_bytes() {
            [who, usual] => [*who, *usual],
            _ => *b"--",
        };
        let place = match (usual, phase) {
            // The session ended normally, or the reason implies the phase.
            (b'-' | b'R' | b'Q', _) => usual,
            (_, Phase::Request) => b'R',
            (_, Phase::Queue) => b'Q',
            (_, Phase::Connect) => b'C',
            (_, Phase::Answer) => b'H',
            (_, Phase::Data) => b'D',
        };
        [who, place]
    }

    /// Whether the request was invalid or late: HAProxy's `ereq`.
    pub const fn is_request_error(self) -> bool {
        matches!(self, CloseReason::BadRequest | CloseReason::RequestTimeout)
    }

    /// The reason with that number; numbers start at 1.
    pub fn from_number(n: u8) -> Option<CloseReason> {
        ALL.get(usize::from(n).checked_sub(1)?).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_number_round_trips() {
        for reason in ALL {
            assert_eq!(CloseReason::from_number(reason as u8), Some(reason));
        }
        assert_eq!(
            (CloseReason::from_number(0), CloseReason::from_number(200)),
            (None, None)
        );
    }

    #[test]
    fn termination_state_depends_on_the_phase() {
        let state =
            |reason: CloseReason, phase| String::from_utf8(reason.state(phase).to_vec()).unwrap();
        for (reason, phase, wanted) in [
            (CloseReason::Finished, Phase::Data, "--"),
            (CloseReason::ClientAbort, Phase::Data, "CD"),
            (CloseReason::ClientAbort, Phase::Answer, "CH"),
            (CloseReason::ClientGone, Phase::Connect, "CC"),
            (CloseReason::ClientGone, Phase::Queue, "CQ"),
            (CloseReason::ServerTimeout, Phase::Answer, "sH"),
            (CloseReason::QueueTimeout, Phase::Connect, "sQ"),
            (CloseReason::Killed, Phase::Connect, "K-"),
            (CloseReason::ClientAbort, Phase::Request, "CR"),
        ] {
            assert_eq!(state(reason, phase), wanted, "{reason:?} {phase:?}");
        }
    }
}
