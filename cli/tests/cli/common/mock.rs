//! A mock `Control` service on a Unix socket. It replies from a [`MockState`], which a test may change
//! while a command is waiting.

use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use ha_proto::HINT;
use ha_proto::control::*;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::service::Service;
use super::{CliOutput, run};

/// The mock's replies and the requests it received.
#[derive(Default)]
pub struct MockState {
    pub status: StatusReply,
    /// Each status call replaces `status` with the next of these.
    pub next_statuses: Vec<StatusReply>,
    /// Each accepted state change replaces `next_statuses` with the next of these.
    pub after_changes: Vec<Vec<StatusReply>>,
    /// Refuses one state change, which is not recorded.
    pub refuse_next_change: Option<Status>,
    /// The result of `PrepareShutdown`.
    pub shutdown_result: &'static str,
    pub refuse: Option<Status>,
    /// How many requests to refuse first because there is no leader.
    pub no_leader: u32,
    /// How many replies to state or configuration changes to lose first.
    pub lost: u32,
    /// The confirmation message required before servers are taken out of service.
    pub confirm: Option<String>,
    pub refuse_lock: Option<Status>,
    pub set_state: SetStateReply,
    pub apply: ApplyReply,
    pub history: Vec<ConfigVersion>,
    pub moved: MoveLeaderReply,
    /// The errors with which the next moves fail.
    pub move_failures: Vec<Status>,
    pub sessions: SessionsReply,
    pub bindings: Vec<BindingInfo>,
    pub pins: Vec<PinInfo>,
    pub direct: Vec<DirectChoice>,
    pub journal: JournalReply,
    pub offers: Vec<NodeOffers>,
    pub events: Vec<EventRecord>,
    pub explain: ExplainVipReply,
    /// Added to every reply that has this field.
    pub may_be_old: Option<MayBeOld>,
    pub failovers: Vec<Failover>,
    pub tested: NotifyTestReply,
    /// The node's audit log.
    pub audit_head: Vec<AuditPiece>,
    /// Nodes that have not completed a CA rotation. Each call removes one.
    pub waiting_for: Vec<String>,
    /// Each request in its `Debug` format.
    pub requests: Vec<String>,
}

/// A running mock. It ends with the test process.
pub struct Mock {
    pub address: String,
    state: Arc<Mutex<MockState>>,
    _dir: Option<tempfile::TempDir>,
}

impl Mock {
    pub fn new() -> Mock {
        Mock::start(MockState::default())
    }

    /// Starts a mock in a new temporary directory.
    pub fn start(state: MockState) -> Mock {
        let dir = tempfile::tempdir().expect("a directory");
        let mock = Mock::serve(&dir.path().join("control.sock"), state);
        Mock {
            _dir: Some(dir),
            ..mock
        }
    }

    /// Starts a mock whose state differs from the default by `change`.
    pub fn with(change: impl FnOnce(&mut MockState)) -> Mock {
        let mock = Mock::new();
        change(&mut mock.state());
        mock
    }

    /// Serves on the socket `path`.
    pub fn serve(path: &Path, state: MockState) -> Mock {
        let state = Arc::new(Mutex::new(state));
        let listener = UnixListener::bind(path).unwrap();
        let address = format!("unix:{}", path.display());
        listener.set_nonblocking(true).unwrap();
        let service = Service(state.clone());
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime");
            runtime.block_on(async move {
                let listener = tokio::net::UnixListener::from_std(listener).unwrap();
                let incoming = UnixListenerStream::new(listener);
                tonic::transport::Server::builder()
                    .add_service(service)
                    .serve_with_incoming(incoming)
                    .await
            })
        });
        Mock {
            address,
            state,
            _dir: None,
        }
    }

    /// Runs the real binary against the mock.
    pub fn run(&self, args: &[&str]) -> CliOutput {
        run(&self.address, args)
    }

    /// Runs it with `--output json` and reads what it printed.
    pub fn json(&self, args: &[&str]) -> (i32, serde_json::Value) {
        let ran = self.run(&[args, &["--output", "json"]].concat());
        let value = serde_json::from_str(&ran.out).unwrap_or_else(|why| panic!("{why}: {ran:?}"));
        (ran.code, value)
    }

    /// The last request in its `Debug` format.
    pub fn last_request(&self) -> String {
        self.state().requests.last().cloned().unwrap_or_default()
    }

    #[track_caller]
    pub fn assert_last_request(&self, parts: &[&str]) {
        let request = self.last_request();
        for part in parts {
            assert!(request.contains(part), "{part}: {request}");
        }
    }

    /// The number of requests that contain `text`.
    pub fn count(&self, text: &str) -> usize {
        let state = self.state();
        state.requests.iter().filter(|r| r.contains(text)).count()
    }

    pub fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock().unwrap()
    }
}

/// Attaches a hint to a refusal, as the agent does.
pub fn hint(mut status: Status, hint: &'static str) -> Status {
    let hint = MetadataValue::from_static(hint);
    status.metadata_mut().insert(HINT, hint);
    status
}
