//! A mock agent for tests, which answers from a fixed status and enforces roles.

use crate::Client;
use crate::host::{DirectoryTest, DirectoryTestError, DirectoryTestResult, Host, WebUser};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::state::request::RequestId;
use ha_core::state::trust::Access;
use ha_os::dns::{HostName, ReverseDns};
use ha_proto::control::*;
use http_body_util::{BodyExt as _, Full};
use prost::Message;
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hasher as _};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::body::Body;
use tower::util::BoxCloneSyncService;

/// The mock's initial Unix time, in milliseconds.
pub const NOW: u64 = 1_800_000_000_000;

/// A mock agent with a manual clock.
pub struct MockAgent {
    elapsed: Mutex<Duration>,
    random_counter: Mutex<u64>,
    reverse_dns: ReverseDns,
    /// The names of the methods called, in order.
    pub calls: Arc<Mutex<Vec<String>>>,
    pub status: Arc<Mutex<StatusReply>>,
    /// The users whose access has been revoked.
    pub revoked: Arc<Mutex<Vec<String>>>,
}

pub fn here(n: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, n])
}

/// Returns [`cluster`] with a direct frontend. `primary-2` has a problem and no count.
pub fn direct_cluster() -> StatusReply {
    let mut status = cluster();
    (status.sessions, status.direct_sessions) = (3, 2);
    status.frontends = vec![ha_proto::control::FrontendStatus {
        name: "lpd".into(),
        forward: "direct".into(),
        ..Default::default()
    }];
    for (server, connections) in status.servers.iter_mut().zip([Some(2), None]) {
        server.sessions = connections.unwrap_or(0);
        server.direct = Some(ha_proto::control::DirectStatus {
            connections,
            problem: connections.map_or("it answers <ARP>", |_| "").into(),
            ..Default::default()
        });
    }
    status
}

/// Returns a cluster of two nodes with one server each. node-1 owns the VIP.
pub fn cluster() -> StatusReply {
    let node = |n: u8, state: &str| NodeStatus {
        name: format!("node-{n}"),
        state: state.into(),
        admin: "ready".into(),
        role: "server".into(),
        voter: true,
        ..NodeStatus::default()
    };
    let server = |n: u8, sessions| ServerStatus {
        backend: "ts".into(),
        server: format!("primary-{n}"),
        status: "UP".into(),
        admin: "ready".into(),
        node: format!("node-{n}"),
        weight: 1,
        sessions,
        id: n.into(),
        ..ServerStatus::default()
    };
    StatusReply {
        cluster: "site".into(),
        config_version: 1,
        leader: "node-1".into(),
        holder: "node-1".into(),
        holder_since_ms: NOW - 60_000,
        hooks: vec![HookStatus {
            name: "spoc-knows-management".into(),
            file: "spoc".into(),
            named: vec!["node-1".into(), "node-2".into()],
            nodes: vec![HookNode {
                node: "node-2".into(),
                heard: true,
                ..HookNode::default()
            }],
            ..HookStatus::default()
        }],
        nodes: vec![node(1, "leader"), node(2, "follower")],
        servers: vec![server(1, 2), server(2, 0)],
        virtual_ips: vec![VirtualIpStatus {
            routed: false,
            local_ports: String::new(),
            name: "print".into(),
            address: "10.0.0.100/24".into(),
            holder: "node-1".into(),
        }],
        ..StatusReply::default()
    }
}

/// Turns a status into that of node-2 after node-1, the only voter, has failed.
pub fn lose_quorum(status: &mut StatusReply) {
    status.cut_off = "no quorum for 12 s: node-2 cannot reach node-1, the only voter. Start node-1 or repair the network; if it is permanently lost, see `ha-agent recover --help`".into();
    status.nodes[0].state = "unreachable".into();
    status.endures = None;
    status.conditions = vec![Condition {
        kind: "quorum-lost".into(),
        severity: "crit".into(),
        text: status.cut_off.clone(),
        ..Condition::default()
    }];
    status.problems = vec![Problem::of(status.conditions[0].clone())];
}

/// Adds a witness and `servers` servers in backends of fifty, covering every state.
pub fn add_servers(agent: &MockAgent, servers: u32) {
    const STATES: [(&str, &str); 8] = [
        ("UP", "L4OK"),
        ("UP 2/3", "L4TOUT"),
        ("DRAIN", "L4OK"),
        ("DOWN", "L4CON"),
        ("MAINT", ""),
        ("DOWN 1/2", "L4OK"),
        ("no check", ""),
        ("UP", "L4OK"),
    ];
    let mut status = agent.status.lock().unwrap();
    let witness = NodeStatus {
        name: "witness-1".into(),
        role: "witness".into(),
        ..status.nodes[1].clone()
    };
    status.nodes.push(witness);
    status.endures = Some(Endurance {
        deaths: 1,
        text: "Fault tolerance: 1".into(),
        ..Endurance::default()
    });
    status.holder_reason = "elected in term 7".into();
    (status.sessions, status.sessions_total, status.bindings) =
        (4 * u64::from(servers), 1_362_274, 918);
    status.servers = (0..servers)
        .map(|n| {
            // Most servers are healthy.
            let (state, check) = STATES[if n % 9 < 3 || servers < 9 {
                n as usize % 8
            } else {
                0
            }];
            ServerStatus {
                backend: ["terminal-servers", "collectors", "imagenow"][n as usize / 50 % 3]
                    .to_owned()
                    + &(n / 150).to_string().replace('0', ""),
                server: format!("primary-{n}"),
                status: state.into(),
                check: check.into(),
                admin: "ready".into(),
                address: format!("10.0.{}.{}:5022", n / 250, n % 250 + 1),
                node: format!("node-{}", n % 2 + 1),
                weight: u32::from(state != "DRAIN"),
                backup: n % 7 == 6,
                sessions: u64::from(n * 7 % 13),
                sessions_total: u64::from(n * 7919 % 262_116),
                bytes_in: u64::from(n) * 81_723_419,
                bytes_out: u64::from(n) * 903_441_077,
                since_ms: NOW - 1000 * u64::from(n * n + 5),
                id: n + 10,
                ..ServerStatus::default()
            }
        })
        .collect();
}

impl MockAgent {
    pub fn new() -> Arc<MockAgent> {
        Arc::new(MockAgent {
            elapsed: Mutex::default(),
            random_counter: Mutex::default(),
            reverse_dns: ReverseDns::with(|_| HostName::Found("=<b>printer".into())),
            calls: Arc::default(),
            status: Arc::new(Mutex::new(cluster())),
            revoked: Arc::default(),
        })
    }

    pub fn pass(&self, time: Duration) {
        *self.elapsed.lock().unwrap() += time;
    }

    pub fn visitor(&self, name: &str, access: Access) -> WebUser {
        let (calls, status, revoked) = (
            self.calls.clone(),
            self.status.clone(),
            self.revoked.clone(),
        );
        let user = name.to_owned();
        let asks = move |_| {
            let (calls, status, revoked, user) =
                (calls.clone(), status.clone(), revoked.clone(), user.clone());
            let answer = move |request: http::Request<Body>| {
                let path = request.uri().path();
                let method = path.rsplit('/').next().unwrap_or_default().to_owned();
                let body = if revoked.lock().unwrap().contains(&user) {
                    Err((16, "access revoked"))
                } else if access < needed(&method) {
                    Err((7, "permission denied"))
                } else if method == "Maintain" {
                    // As the previous release, so that the tests see each change.
                    Err((12, "unimplemented"))
                } else {
                    Ok(reply(&method, &status.lock().unwrap()))
                };
                let previewed = (method == "PreviewMaintenance" && body.is_ok())
                    .then(|| status.lock().unwrap().clone());
                calls.lock().unwrap().push(method);
                async move {
                    let Some(status) = previewed else {
                        return Ok::<_, Infallible>(framed(body));
                    };
                    let frame = request.into_body().collect().await.unwrap().to_bytes();
                    let asked = MaintainRequest::decode(&frame[5..]).unwrap();
                    let operation = ha_admin_client::maintenance::Operation::new(&status, &asked);
                    let preview = operation.map(|o| o.preview().encode_to_vec());
                    Ok(framed(preview.map_err(|_| (5, "unknown target"))))
                }
            };
            Client::new(BoxCloneSyncService::new(tower::service_fn(answer)))
        };
        let (revoked, user) = (self.revoked.clone(), name.to_owned());
        WebUser {
            name: name.to_owned(),
            access,
            is_local: false,
            is_directory: false,
            has_sign_in_password: false,
            is_valid: Arc::new(move || !revoked.lock().unwrap().contains(&user)),
            connect: Arc::new(asks),
        }
    }
}

fn needed(method: &str) -> Access {
    match method {
        "Maintain" | "SetState" | "Adjust" | "MoveLeader" | "WebUiStatus" => Access::Operator,
        "Users" | "Tokens" | "Journal" => Access::Admin,
        _ => Access::Viewer,
    }
}

fn offers() -> OffersReply {
    let offer = |action: &str, service: &str, ports| Offer {
        action: action.into(),
        service: service.into(),
        ports,
        ..Offer::default()
    };
    let node = NodeOffers {
        node: "node-1".into(),
        offers: vec![
            offer("spoc", "<Spooler>", vec![5555]),
            offer("proxy", "Proxy", vec![]),
            offer("script", "", vec![]),
        ],
        ..NodeOffers::default()
    };
    OffersReply { nodes: vec![node] }
}

fn devices(last_contact_ms: u64, previous: &[&str]) -> DevicesReply {
    let device = Device {
        client: "10.0.7.21".into(),
        servers: vec!["ts/primary-1".into()],
        open: 0,
        last_contact_ms,
        previous_servers: previous.iter().map(|path| path.to_string()).collect(),
        previous_unknown: false,
    };
    DevicesReply {
        complete_since_ms: NOW - 86_400_000,
        devices: vec![device],
        total: 1,
        ..DevicesReply::default()
    }
}

fn reply(method: &str, status: &StatusReply) -> Vec<u8> {
    match method {
        "Status" => status.encode_to_vec(),
        "Stats" => {
            let row = |s: &ServerStatus| Stats {
                name: s.server.clone(),
                id: s.id,
                status: s.status.clone(),
                address: s.address.clone(),
                sessions: s.sessions as u32,
                sessions_max: s.sessions as u32 * 3,
                sessions_total: s.sessions_total,
                bytes_in: s.bytes_in,
                bytes_out: s.bytes_out,
                rate: s.sessions as u32 / 3,
                weight: s.weight,
                weight_configured: 1,
                active: u32::from(!s.backup),
                backup: u32::from(s.backup),
                check_status: s.check.clone(),
                check_ms: 1,
                changed_s: NOW.saturating_sub(s.since_ms) / 1000,
                ..Stats::default()
            };
            let mut names: Vec<&str> = status.servers.iter().map(|s| s.backend.as_str()).collect();
            names.dedup();
            let backend = |name: &str| BackendStats {
                backend: Some(Stats {
                    name: name.into(),
                    status: "UP".into(),
                    ..Stats::default()
                }),
                servers: status
                    .servers
                    .iter()
                    .filter(|s| s.backend == name)
                    .map(row)
                    .collect(),
            };
            StatsReply {
                frontends: vec![Stats {
                    name: "paragon".into(),
                    status: "OPEN".into(),
                    address: "5012,5014-5019,5022".into(),
                    sessions: status.sessions as u32,
                    sessions_total: status.sessions_total,
                    ..Stats::default()
                }],
                backends: names.into_iter().map(backend).collect(),
                ..StatsReply::default()
            }
            .encode_to_vec()
        }
        "Events" => EventRecord {
            seq: 7,
            severity: "warning".into(),
            by: "=alice".into(),
            at_ms: NOW - 5000,
            kind: "holder".into(),
            text: "node-1 owns the virtual IP, epoch 3: <b>elected</b>".into(),
            ..EventRecord::default()
        }
        .encode_to_vec(),
        "Offers" => offers().encode_to_vec(),
        "Failovers" => FailoversReply {
            failovers: vec![Failover {
                number: 2,
                at_ms: NOW - 5000,
                kind: "holder".into(),
                told: true,
                gap_ms: Some(310),
                sessions_lost: Some(12),
                lines: vec![FailoverLine {
                    after_ms: -15,
                    node: "node-1".into(),
                    text: "last contact with <b>node-2</b>".into(),
                }],
                ..Failover::default()
            }],
            may_be_old: None,
        }
        .encode_to_vec(),
        "DrillReports" => DrillReportsReply {
            reports: vec![DrillReport {
                number: 1,
                at_ms: NOW,
                by: "alice".into(),
                json: br#"{"initial_owner":"a","restored":true,"interrupted":true,"excluded":[],"steps":[]}"#.into(),
            }],
        }
        .encode_to_vec(),
        "Notifies" => NotifiesReply {
            notifies: vec![NotifyInfo {
                name: "on-call".into(),
                to: "webhook https://hooks.example.org/T0/xoxb-1".into(),
                ..NotifyInfo::default()
            }],
            may_be_old: None,
        }
        .encode_to_vec(),
        "ConfigHistory" => ConfigHistoryReply {
            versions: vec![ConfigVersion {
                version: 1,
                text: "[cluster]\n".into(),
                ..ConfigVersion::default()
            }],
            may_be_old: None,
        }
        .encode_to_vec(),
"WebUiStatus" => WebUiStatusReply { enabled: true, ca_certificate: "-----BEGIN CERTIFICATE-----".into(), ..WebUiStatusReply::default() }.encode_to_vec(),
        "Devices" => devices(0, &[]).encode_to_vec(),
        "Journal" => JournalReply {
            devices: Some(devices(NOW - 60_000, &["ts/primary-2"])),
            sessions: vec![JournalSession {
                client: "10.0.7.21".into(),
                server: "ts/primary-2".into(),
                node: "node-2".into(),
                began_ms: NOW - 90_000,
                ended_ms: NOW - 60_000,
                why: "server aborted".into(),
                ..JournalSession::default()
            }],
            ..JournalReply::default()
        }
        .encode_to_vec(),
        // An empty message is a valid reply to every other method.
        _ => Vec::new(),
    }
}

/// Frames a gRPC response: length, message and status trailer.
fn framed(body: Result<Vec<u8>, (u8, &str)>) -> http::Response<Body> {
    let (bytes, code, message) = match body {
        Ok(message) => {
            let length = (message.len() as u32).to_be_bytes();
            ([&[0], &length[..], &message].concat(), 0, "")
        }
        Err((code, message)) => (Vec::new(), code, message),
    };
    let mut trailers = http::HeaderMap::new();
    trailers.insert("grpc-status", u16::from(code).into());
    trailers.insert("grpc-message", message.replace(' ', "%20").parse().unwrap());
    let body = Full::new(Bytes::from(bytes)).with_trailers(async { Some(Ok(trailers)) });
    let mut response = http::Response::new(Body::new(body));
    let kind = http::HeaderValue::from_static("application/grpc");
    response.headers_mut().insert("content-type", kind);
    response
}

impl Host for MockAgent {
    // The tests of `ha-api` cover sign-in passwords, with a real cluster.
    fn sign_in<'a>(
        &'a self,
        _: [u8; 32],
        _: IpAddr,
        _: &'a str,
        _: &'a str,
    ) -> BoxFuture<'a, Result<(), tonic::Status>> {
        Box::pin(async { Err(tonic::Status::unauthenticated("unknown user")) })
    }
    fn directory_domain(&self) -> Option<String> {
        None
    }
    fn test_directory<'a>(
        &'a self,
        _: Option<IpAddr>,
        _: &'a WebUser,
        _: DirectoryTest,
    ) -> BoxFuture<'a, Result<DirectoryTestResult, DirectoryTestError>> {
        Box::pin(async { Err(DirectoryTestError::Untrusted("dc1: unknown issuer".into())) })
    }
    fn session(&self, _: [u8; 32], _: IpAddr) -> Option<WebUser> {
        None
    }
    fn sign_out(&self, _: [u8; 32], _: IpAddr) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }
    fn note_link(&self, _: IpAddr, _: &WebUser) {}
    fn note_failure(&self, _: IpAddr, _: &str) {}
    fn check_password(&self, _: &str, _: &str) -> Result<(), tonic::Status> {
        Ok(())
    }

    fn by_password(&self, name: &str, password: &str) -> Option<WebUser> {
        (password == "right").then(|| self.visitor(name, Access::Viewer))
    }
    fn anonymous_user(&self) -> WebUser {
        self.visitor("reader", Access::Viewer)
    }
    fn check_passphrase(&self, passphrase: &str) -> Result<(), tonic::Status> {
        (passphrase.len() >= 12)
            .then_some(())
            .ok_or_else(|| tonic::Status::invalid_argument("it is too short"))
    }
    fn encrypt_backup(
        &self,
        _: String,
        content: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, tonic::Status>> {
        Box::pin(async { Ok(content) })
    }
    fn latest_backup(&self) -> Option<Timestamp> {
        Some(Timestamp(NOW - 3_600_000))
    }
    fn reverse_dns(&self) -> &ReverseDns {
        &self.reverse_dns
    }
    fn cluster_name(&self) -> String {
        self.status.lock().unwrap().cluster.clone()
    }
    fn node_urls(&self) -> Vec<(String, String)> {
        vec![("node-1".into(), "https://10.0.0.1:8404".into())]
    }
    fn node(&self) -> &str {
        "node-1"
    }
    fn random(&self) -> Option<[u8; 32]> {
        let mut random_counter = self.random_counter.lock().unwrap();
        *random_counter += 1;
        Some(self.digest(&random_counter.to_be_bytes()))
    }
    fn digest(&self, bytes: &[u8]) -> [u8; 32] {
        let mut digest = [0; 32];
        for (n, part) in digest.chunks_mut(8).enumerate() {
            let mut hasher = DefaultHasher::new();
            hasher.write_usize(n);
            hasher.write(bytes);
            part.copy_from_slice(&hasher.finish().to_be_bytes());
        }
        digest
    }
    fn submission_id(&self, _: &str, _: &str) -> RequestId {
        RequestId([0; 16])
    }
    fn now(&self) -> Instant {
        Instant::ZERO + *self.elapsed.lock().unwrap()
    }
    fn wall(&self) -> Timestamp {
        Timestamp(NOW) + *self.elapsed.lock().unwrap()
    }
}
