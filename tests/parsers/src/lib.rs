//! One fuzz target for each parser of untrusted input, used by `tests/fuzz` and by the regression
//! tests. Each must return without panicking for any input.

#![cfg(feature = "targets")]

mod imported;
mod journal;
pub mod listeners;
mod rpc;
mod servers;

use ha_config::{AgentConfig, parse_cluster};
use ha_core::base::time::Timestamp;
use ha_core::base::version::CURRENT;
use ha_core::control::carry_over::{CarriedList, ListReply};
use ha_core::control::lease::Lease;
use ha_core::model::SendProxy;
use ha_core::state::ClusterState;
use ha_core::state::command::{Command, StampedCommand};
use ha_format::backup::Backup;
use ha_format::lease::LeaseAnswer;
use ha_format::{decode, decode_message, encode, sender_versions};
use ha_node::consensus::convert::{AppendResponse, RecordConvert};
use ha_node::consensus::types::{LogId, SnapshotMeta, Types, Vote};
use ha_trust::identity::{CertificateClaims, key_id};
use ha_trust::passphrase;
use ha_trust::token::Token;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft_rt_tokio::TokioRuntime;

type T = Types<TokioRuntime>;
type Entry = <T as openraft::RaftTypeConfig>::Entry;

/// A fuzz target.
pub type Reader = fn(&[u8]);

/// All targets, by name.
pub const READERS: &[(&str, Reader)] = &[
    ("agent_file", agent_file),
    ("cluster_file", cluster_file),
    ("join_token", join_token),
    ("certificate", certificate),
    ("peer_message", peer_message),
    ("stored_record", stored_record),
    ("command", command),
    ("backup_file", backup_file),
    ("rpc", rpc::rpc),
    ("proxy_header", proxy_header),
    ("runtime_command", runtime_command),
    ("web_target", web_target),
    ("agent_line", servers::agent_line),
    ("exchange", servers::exchange),
    ("http_requests", servers::http_requests),
    ("journal_file", journal::journal_file),
    ("frames", ha_vip_packet::testing::frames),
    ("haproxy_file", imported::haproxy_file),
    ("keepalived_file", imported::keepalived_file),
];

fn agent_file(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        let _ = AgentConfig::parse("agent.toml", text).map_err(|problems| problems.to_string());
    }
}

/// A configuration that parses can be applied twice.
fn cluster_file(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    match parse_cluster("cluster.toml", text) {
        Err(problems) => drop(problems.to_string()),
        Ok(file) => {
            let mut state = ClusterState::default();
            for at in 1..=2 {
                let command = Command::Configure {
                    config: file.config.clone(),
                    text: text.to_owned(),
                    expect: None,
                };
                let _ = state.apply(&StampedCommand {
                    at: Timestamp(at),
                    by: String::new(),
                    command,
                    request: None,
                });
            }
        }
    }
}

/// A token that parses survives a round trip.
fn join_token(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if let Ok(token) = text.parse::<Token>() {
        assert_eq!(
            token.to_string().parse::<Token>().ok().as_ref(),
            Some(&token)
        );
    }
}

fn certificate(bytes: &[u8]) {
    let _ = (
        CertificateClaims::of(bytes),
        key_id(bytes),
        ha_certificates::chain(bytes),
        ha_certificates::key(bytes),
        ha_trust::authority::requested_key(bytes),
    );
}

/// Decodes and converts every message type of the peer protocol.
fn peer_message(bytes: &[u8]) {
    message::<AppendEntriesRequest<T>>(bytes);
    message::<AppendResponse>(bytes);
    message::<VoteRequest<T>>(bytes);
    message::<VoteResponse<T>>(bytes);
    message::<TransferLeaderRequest<T>>(bytes);
    message::<TransferLeaderResponse<T>>(bytes);
    message::<(Vote<TokioRuntime>, SnapshotMeta<TokioRuntime>, Vec<u8>)>(bytes);
    message::<SnapshotResponse<T>>(bytes);
    let _ = decode_message::<Lease>(CURRENT, bytes);
    let _ = decode_message::<LeaseAnswer>(CURRENT, bytes);
    let _ = decode::<CarriedList>(CURRENT, bytes);
    let _ = decode::<ListReply>(CURRENT, bytes);
    let _ = sender_versions(bytes);
}

fn message<M: RecordConvert>(bytes: &[u8]) {
    if let Ok(record) = decode_message::<M::Record>(CURRENT, bytes) {
        let _ = M::from_record(record);
    }
}

/// Decodes every record type in the store.
fn stored_record(bytes: &[u8]) {
    stored::<Entry>(bytes);
    stored::<Vote<TokioRuntime>>(bytes);
    stored::<Option<LogId<TokioRuntime>>>(bytes);
    stored::<SnapshotMeta<TokioRuntime>>(bytes);
    if let Ok(state) = decode::<ClusterState>(CURRENT, bytes) {
        let _ = encode(CURRENT.max, &state);
    }
}

fn stored<M: RecordConvert>(bytes: &[u8]) {
    if let Ok(record) = decode::<M::Record>(CURRENT, bytes) {
        let _ = M::from_record(record);
    }
}

/// A command that decodes can be applied twice to an empty state.
fn command(bytes: &[u8]) {
    let Ok(stamped) = decode::<StampedCommand>(CURRENT, bytes) else {
        return;
    };
    let mut state = ClusterState::default();
    let _ = (state.apply(&stamped), state.apply(&stamped));
}

/// Parses the bytes as an encrypted file and as its decrypted content.
fn backup_file(bytes: &[u8]) {
    // Skip headers that request an expensive key derivation.
    let number = |at: usize| {
        let four = bytes.get(at..at + 4)?;
        Some(u32::from_be_bytes([four[0], four[1], four[2], four[3]]))
    };
    if let (Some(0..64), Some(0..4)) = (number(10), number(14)) {
        let _ = passphrase::decrypt("a passphrase", bytes);
    }
    let _ = ha_setup_migrate::decode_backup(bytes);
}

/// A header survives a round trip, and its length does not depend on the bytes after it.
fn proxy_header(bytes: &[u8]) {
    use ha_core::model::proxy_header::{HeaderParse, for_client, read};
    let HeaderParse::Complete { length, ends } = read(bytes) else {
        return;
    };
    assert_eq!(
        read(&bytes[..length]),
        HeaderParse::Complete { length, ends }
    );
    assert_eq!(read(&bytes[..length - 1]), HeaderParse::Incomplete);
    let Some(reported) = ends else { return };
    for version in [SendProxy::V1, SendProxy::V2] {
        let header = for_client(version, reported);
        let length = header.len();
        assert_eq!(read(&header), HeaderParse::Complete { length, ends });
    }
}

/// A line of HAProxy's runtime socket.
fn runtime_command(bytes: &[u8]) {
    let line = String::from_utf8_lossy(bytes);
    let commands = ha_web::haproxy::socket::commands_in(&line);
    assert!(commands <= 1 + line.matches(';').count());
}

/// The path and query of a URL.
fn web_target(bytes: &[u8]) {
    let _ = ha_web::haproxy::serves(&String::from_utf8_lossy(bytes));
}

/// PROXY headers of both versions and address families, and ones without a client address.
fn proxy_headers() -> Vec<Vec<u8>> {
    use ha_core::model::proxy_header::{ProxiedAddresses, for_client, for_local};
    let four = ProxiedAddresses {
        source: ([192, 0, 2, 7], 56324).into(),
        destination: ([10, 0, 0, 100], 443).into(),
    };
    let six = ProxiedAddresses {
        source: ([0x2001, 0xdb8, 0, 0, 0, 0, 0, 7], 1).into(),
        destination: ([0x2001, 0xdb8, 0, 0, 0, 0, 0, 100], 65535).into(),
    };
    [SendProxy::V1, SendProxy::V2]
        .into_iter()
        .flat_map(|v| [for_client(v, four), for_client(v, six), for_local(v)])
        .collect()
}

/// Valid inputs for each target: the seed corpus.
pub fn samples() -> Result<Vec<(&'static str, Vec<u8>)>, tower::BoxError> {
    use ha_core::base::id::NodeId;
    use ha_core::model::check::CheckKind;
    use ha_core::model::{CERTIFICATE_LIFETIME, Member, Role, Timing};
    use ha_core::state::trust::{Access, Digest, JoinTicket, TrustCommand};
    use ha_trust::authority::{Authority, SealKey, request};
    use ha_trust::identity::Subject;
    let (node, now) = (NodeId::from_random(1), Timestamp(1_800_000_000_000));
    let agent = "name = \"node-1\"\ndata_dir = \"/var/lib/ha-agent\"\nlisten = \"10.0.0.1:7400\"\nvip = \"bind\"\nrole = \"server\"\nsocket = \"/run/s\"\n";
    let cluster = include_str!("../../../packaging/examples/cluster.toml");
    let config = parse_cluster("cluster.toml", cluster)?.config;
    let authority = Authority::generate(NodeId::from_random(9), now)?;
    let (_, asked) = request()?;
    let subject = Subject::User {
        name: "alice".to_owned(),
        access: Access::Viewer,
    };
    let member = Member {
        id: node,
        name: "node-1".into(),
        listen: ([10, 0, 0, 1], 7400).into(),
        address: [10, 0, 0, 1].into(),
        role: Role::Server,
        version: "1".into(),
        record_versions: CURRENT,
        checks: CheckKind::known_set(),
    };
    let first = Member {
        id: NodeId::from_random(3),
        ..member.clone()
    };
    let introduce = TrustCommand::Introduce {
        fingerprint: authority.fingerprint(),
        certificate: authority.certificate().to_vec(),
        cross: Vec::new(),
        sealed_key: authority.sealed_key(&SealKey([7; 32]))?,
    };
    let ticket = JoinTicket {
        token: "0a".into(),
        secret: Digest([1; 32]),
        key: Digest([2; 32]),
    };
    let commands = [
        Command::Found {
            cluster_id: node,
            timing: Timing::Lan,
            version: CURRENT.max,
        },
        Command::Trust(introduce),
        Command::AddMember(member.clone()),
        Command::Admit {
            member,
            ticket,
            replaces: None,
        },
        Command::Configure {
            config,
            text: cluster.to_owned(),
            expect: Some(1),
        },
        Command::Rollback {
            version: None,
            expect: None,
        },
        Command::Lock {
            owner: "a".into(),
            purpose: "b".into(),
            expires: now,
        },
    ];
    let mut state = ClusterState::default();
    let mut samples = vec![
        ("agent_file", agent.as_bytes().to_vec()),
        ("cluster_file", cluster.as_bytes().to_vec()),
        (
            "join_token",
            Token::generate(authority.fingerprint())?
                .to_string()
                .into_bytes(),
        ),
        ("certificate", authority.certificate().to_vec()),
        (
            "certificate",
            authority.sign(&asked, &subject, node, now, CERTIFICATE_LIFETIME)?,
        ),
        ("certificate", asked),
        (
            "backup_file",
            passphrase::encrypt("a passphrase", b"content")?,
        ),
    ];
    for sample in ha_format::samples::all(CURRENT.max)? {
        samples.push(match sample.record {
            "backup" => ("backup_file", sample.bytes),
            "carried-list" | "list-reply" => ("peer_message", sample.bytes),
            _ if sample.is_message => ("peer_message", sample.bytes),
            _ => ("stored_record", sample.bytes),
        });
    }
    for command in commands {
        let stamped = StampedCommand {
            at: now,
            by: "me".into(),
            command,
            request: None,
        };
        let _ = state.apply(&stamped);
        samples.push(("command", encode(CURRENT.max, &stamped)?));
    }
    let headers = proxy_headers().into_iter();
    samples.extend(headers.map(|header| ("proxy_header", header)));
    let lines = [
        "set severity-output number;set server best/x weight 50%",
        "show stat -1 7 -1 typed desc;show sess 0x200000000001;set timeout cli 60s",
        "clear table best key 10.0.0.1;disable server best/primary\\-1",
    ];
    let targets = [
        "/haproxy?stats;csv;norefresh;st=DONE?scope=terminal&node=node-1",
        "/metrics?scope=server&metrics=a,-b&no-maint",
    ];
    let lines = lines.map(|line| ("runtime_command", line.as_bytes().to_vec()));
    samples.extend(lines);
    samples.extend(targets.map(|target| ("web_target", target.as_bytes().to_vec())));
    samples.extend(rpc::samples().into_iter().map(|asked| ("rpc", asked)));
    samples.extend(servers::samples());
    samples.extend(journal::samples());
    let frames = ha_vip_packet::testing::samples().into_iter();
    samples.extend(frames.map(|input| ("frames", input)));
    samples.extend(imported::samples());
    samples.push(("stored_record", encode(CURRENT.max, &state)?));
    let backup = Backup {
        made: now,
        version: "1".into(),
        failover_timeout_ms: 300,
        seal: [7; 32],
        facts: (*state.facts).clone(),
        bindings: state.stick.clone(),
    };
    samples.push(("backup_file", backup.to_bytes()?));
    samples.push((
        "command",
        encode(
            CURRENT.max,
            &StampedCommand {
                at: now,
                by: String::new(),
                command: Command::Restore {
                    facts: Box::new((*state.facts).clone()),
                    member: first,
                },
                request: None,
            },
        )?,
    ));
    Ok(samples)
}
