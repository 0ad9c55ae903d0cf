//! Test fixtures: statistics captured from HAProxy, and a mock Control service.

use crate::Client;
use ha_proto::control as pb;
use http_body_util::{BodyExt as _, Full};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use tonic::body::Body;
use tower::util::BoxCloneSyncService;

/// Returns one frontend, and a backend with a server of each kind.
pub(super) fn reply() -> pb::StatsReply {
    let front = pb::Stats {
        name: "auth".into(),
        id: 2,
        status: "OPEN".into(),
        mode: "tcp".into(),
        sessions: 3,
        sessions_max: 3,
        sessions_limit: 2000,
        sessions_total: 3,
        rate: 3,
        rate_max: 3,
        ..pb::Stats::default()
    };
    let back = pb::Stats {
        name: "best".into(),
        id: 3,
        status: "UP".into(),
        mode: "tcp".into(),
        balance: "roundrobin".into(),
        sessions: 3,
        sessions_max: 3,
        sessions_total: 3,
        weight: 3,
        weight_configured: 3,
        active: 2,
        backup: 1,
        changed_s: 3,
        balanced: 1,
        rate: 3,
        rate_max: 3,
        last_session_s: Some(0),
        connects: 3,
        ..pb::Stats::default()
    };
    let primary_2 = pb::Stats {
        sessions: 3,
        sessions_max: 3,
        sessions_total: 3,
        weight: 2,
        weight_configured: 2,
        check_failures: 0,
        check_downs: 0,
        changed_s: 3,
        downtime_s: 0,
        balanced: 1,
        rate: 3,
        rate_max: 3,
        last_session_s: Some(0),
        connects: 3,
        ..server(2, "primary-2", "UP")
    };
    let dead = pb::Stats {
        active: 0,
        backup: 1,
        check_status: "L4CON".into(),
        check_text: "Connection refused".into(),
        check_fall: 2,
        check_health: 0,
        downtime_s: 2,
        ..server(3, "dead", "DOWN")
    };
    let plain = pb::Stats {
        active: 0,
        backup: 1,
        check_status: String::new(),
        check_rise: 0,
        check_fall: 0,
        changed_s: 3,
        ..server(4, "plain", "no check")
    };
    pb::StatsReply {
        answered_by: "node-1".into(),
        at_ms: 1_797_606_691_500,
        frontends: vec![front],
        backends: vec![pb::BackendStats {
            backend: Some(back),
            servers: vec![server(1, "primary-1", "UP"), primary_2, dead, plain],
        }],
        process: Some(pb::ProcessStats {
            version: "0.2.0".into(),
            node: "node-1".into(),
            pid: 6994,
            started_ms: 1_797_606_680_000,
            threads: 2,
            files_max: 4032,
            sessions: 3,
            sessions_max: 2000,
            sessions_total: 20,
            rate: 3,
            rate_max: 3,
            ..pb::ProcessStats::default()
        }),
        ..pb::StatsReply::default()
    }
}

fn server(id: u32, name: &str, status: &str) -> pb::Stats {
    pb::Stats {
        name: name.into(),
        id,
        status: status.into(),
        mode: "tcp".into(),
        address: format!("127.0.0.1:{}", 25100 + id),
        weight: 1,
        weight_configured: 1,
        active: 1,
        check_failures: 1,
        check_downs: 1,
        changed_s: 2,
        downtime_s: 1,
        check_status: "L4OK".into(),
        check_rise: 2,
        check_fall: 3,
        check_health: 4,
        admin: "ready".into(),
        ..pb::Stats::default()
    }
}

/// Joins strings with spaces.
pub(super) fn words<S: AsRef<str>>(all: impl Iterator<Item = S>) -> String {
    let all: Vec<String> = all.map(|w| w.as_ref().to_owned()).collect();
    all.join(" ")
}

/// The requests that a mock received, as method name and encoded message.
pub(super) type Requests = Arc<Mutex<Vec<(String, Vec<u8>)>>>;

/// Returns a client that gets these replies, and an empty message for any other method.
pub(super) fn client(answers: Vec<(&'static str, Vec<u8>)>) -> (Client, Requests) {
    let log = Requests::default();
    let (answers, received) = (Arc::new(answers), log.clone());
    let service = tower::service_fn(move |incoming: http::Request<Body>| {
        let (answers, received) = (answers.clone(), received.clone());
        async move {
            let path = incoming.uri().path().to_owned();
            let method = path.rsplit('/').next().unwrap_or("").to_owned();
            let message = incoming.into_body().collect().await.unwrap().to_bytes();
            let found = answers.iter().find(|(name, _)| *name == method);
            let answer = found.map(|(_, answer)| answer.clone()).unwrap_or_default();
            received
                .lock()
                .unwrap()
                .push((method, message[5..].to_vec()));
            let head = [&[0][..], &(answer.len() as u32).to_be_bytes()].concat();
            let trailers = http::HeaderMap::from_iter([(
                http::HeaderName::from_static("grpc-status"),
                http::HeaderValue::from_static("0"),
            )]);
            let body = Full::new([head, answer].concat().into());
            let body = body.with_trailers(std::future::ready(Some(Ok(trailers))));
            let body = Body::new(body.map_err(|e: Infallible| match e {}));
            let answer = http::Response::builder().header("content-type", "application/grpc");
            Ok::<_, Infallible>(answer.body(body).unwrap())
        }
    });
    (Client::new(BoxCloneSyncService::new(service)), log)
}

/// The statistics of one checked server, in a state from `tests/support/states`.
pub(super) fn reply_of(row: &ha_test_support::states::Row) -> pb::StatsReply {
    let mut reply = reply();
    reply.frontends.clear();
    reply.backends[0].servers = vec![pb::Stats {
        status: row["state"].clone(),
        admin: row["admin"].clone(),
        weight: u32::from(!row["state"].starts_with("DRAIN")),
        check_fall: 3,
        address: "10.0.0.1:80".into(),
        ..pb::Stats::default()
    }];
    reply
}
