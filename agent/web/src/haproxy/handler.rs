//! The HTTP handlers for statistics, metrics, `/check`, `/health`, `/leader` and `/holder`.

use super::agent_metrics;
use super::formats::{self, Format};
use super::info::Process;
use super::metrics::{Filter, Metrics, aggregates};
use super::page::{self, REFRESH_S};
use super::target::{self, Statistics, Target};
use crate::Client;
use crate::health::Health;
use ha_proto::control as pb;
use ha_proto::{HANDOVER_POLL, HANDOVER_WAIT, Service, Verdict, plugin_line, said};
use http::header::{ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, REFRESH};
use http::{Method, Response, StatusCode};
use tonic::{Code, Status};

#[derive(Clone, Copy, Debug)]
pub struct RequestContext<'a> {
    pub node: &'a str,
    /// The CSRF token. `None` for read-only users, who get no form.
    pub token: Option<&'a str>,
}

type TextResponse = Response<String>;

/// Handles a request, or returns `None` for an unknown URL. The caller authenticates it.
pub async fn handle(
    client: Client,
    context: RequestContext<'_>,
    method: &Method,
    target: &str,
) -> Option<TextResponse> {
    let request = target::read(target)?;
    let by_status = matches!(
        request,
        Target::Check | Target::Health | Target::Leader | Target::Owner
    );
    // Load balancers probe with whichever method they are configured to use.
    let allowed =
        [Method::GET, Method::HEAD].contains(method) || by_status && *method == Method::OPTIONS;
    if !allowed {
        let mut refused = text(StatusCode::METHOD_NOT_ALLOWED, "use GET\n".to_owned());
        let methods = http::HeaderValue::from_static("GET, HEAD");
        refused.headers_mut().insert(ALLOW, methods);
        return Some(refused);
    }
    let result = match request {
        Target::Style => Ok(kind("text/css", page::STYLE.to_owned())),
        Target::Statistics(request) => statistics(client, context, &request).await,
        Target::Metrics(filter) => metrics(client, &filter).await,
        Target::Check => Ok(check(client).await),
        Target::Health | Target::Leader | Target::Owner => {
            by_status_code(client, context.node, &request).await
        }
    };
    let result = result.unwrap_or_else(|status| refused(&status));
    Some(if *method == Method::GET {
        result
    } else {
        let length = result.body().len();
        let mut head = result.map(|_| String::new());
        head.headers_mut().insert(CONTENT_LENGTH, length.into());
        head
    })
}

async fn statistics(
    mut client: Client,
    context: RequestContext<'_>,
    request: &Statistics,
) -> Result<TextResponse, Status> {
    if request.format == Some(Format::Schema) {
        return Ok(kind(
            "application/json",
            formats::table(&[], Format::Schema, false),
        ));
    }
    let node = request.node.clone();
    let stats = client.stats(pb::StatsRequest { node }).await?.into_inner();
    let rows = request.selection.of(&stats);
    Ok(match request.format {
        Some(Format::Json) => kind(
            "application/json",
            formats::table(&rows, Format::Json, false),
        ),
        Some(format) => kind("text/plain", formats::table(&rows, format, false)),
        None => {
            let text = page::page(&Process::of(&stats), &rows, request, &context);
            let mut page = kind("text/html; charset=utf-8", text);
            if !request.no_refresh {
                page.headers_mut().insert(REFRESH, REFRESH_S.into());
            }
            page
        }
    })
}

async fn metrics(mut client: Client, filter: &Filter) -> Result<TextResponse, Status> {
    let status = client.status(pb::StatusRequest {}).await?.into_inner();
    let mut metrics = Metrics::new(filter);
    // Without quorum there are no statistics, but the scrape must still report the quorum loss.
    if let Ok(stats) = client.stats(pb::StatsRequest::default()).await {
        let stats = stats.into_inner();
        metrics.statistics(&stats);
        aggregates(&mut metrics, &stats);
        if let Some(process) = &stats.process {
            agent_metrics::rejections(&mut metrics, process);
        }
    }
    if let Ok(tables) = client.tables(pb::TablesRequest::default()).await {
        metrics.tables(tables.get_ref());
    }
    agent_metrics::cluster(&mut metrics, &status);
    Ok(kind("text/plain; version=0.0.4", metrics.finish()))
}

/// Returns the line of `ha-cli status --check`. WARNING gets 200, because clients are still served.
async fn check(client: Client) -> TextResponse {
    let (service, line) = match status_after_handover(client).await {
        Ok(status) => (Verdict::of(&status).service, plugin_line(&status)),
        Err(error) => (Service::Unknown, said(Service::Unknown, error.message())),
    };
    let mut response = kind("text/plain; charset=utf-8", line + "\n");
    if matches!(Health::of(service), Health::Critical | Health::Unknown) {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response
}

async fn status_after_handover(mut client: Client) -> Result<pb::StatusReply, Status> {
    let began = tokio::time::Instant::now();
    loop {
        let status = client.status(pb::StatusRequest {}).await?.into_inner();
        if status.vacant_since_ms().is_none() || began.elapsed() > HANDOVER_WAIT {
            return Ok(status);
        }
        tokio::time::sleep(HANDOVER_POLL).await;
    }
}

/// Returns 200 or 503 with a short explanation.
async fn by_status_code(
    mut client: Client,
    node: &str,
    request: &Target,
) -> Result<TextResponse, Status> {
    let status = client.status(pb::StatusRequest {}).await?.into_inner();
    let (yes, message) = match request {
        Target::Leader => (status.leader == node, format!("leader: {}", status.leader)),
        Target::Owner => (status.holder == node, format!("holder: {}", status.holder)),
        _ if status.cut_off.is_empty() => (true, format!("{node} is healthy")),
        _ => (false, status.cut_off.clone()),
    };
    let is_current = match request {
        Target::Owner => status.knows_owner(),
        _ => status.cut_off.is_empty(),
    };
    let code = if yes && is_current {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    Ok(text(code, message + "\n"))
}

fn refused(status: &Status) -> TextResponse {
    let code = match status.code() {
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::NotFound => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    text(code, format!("{}\n", status.message()))
}

fn text(code: StatusCode, body: String) -> TextResponse {
    let mut response = kind("text/plain", body);
    *response.status_mut() = code;
    response
}

fn kind(content_type: &'static str, body: String) -> TextResponse {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, http::HeaderValue::from_static("no-cache"));
    response
}

/// Tests the responses to browsers, scrapers and load balancers.
#[cfg(test)]
mod tests {
    use super::super::testing::{client, reply};
    use super::*;
    use prost::Message as _;

    const CONTEXT: RequestContext<'static> = RequestContext {
        node: "node-1",
        token: None,
    };

    async fn send(method: Method, target: &str, status: pb::StatusReply) -> Option<TextResponse> {
        let answers = vec![
            ("Stats", reply().encode_to_vec()),
            ("Status", status.encode_to_vec()),
        ];
        handle(client(answers).0, CONTEXT, &method, target).await
    }

    async fn get(target: &str) -> TextResponse {
        send(Method::GET, target, pb::StatusReply::default())
            .await
            .unwrap()
    }

    fn header<'a>(response: &'a TextResponse, name: &str) -> &'a str {
        response
            .headers()
            .get(name)
            .map_or("", |v| v.to_str().unwrap())
    }

    #[tokio::test]
    async fn each_format_has_its_content_type() {
        for (target, kind, begins) in [
            ("/stats", "text/html; charset=utf-8", "<!DOCTYPE html>"),
            ("/stats;csv", "text/plain", "# pxname,svname,"),
            ("/haproxy?stats;csv;norefresh", "text/plain", "# pxname"),
            ("/stats;typed", "text/plain", "F.2.0.0.pxname"),
            ("/stats;json", "application/json", "[[{\"objType\""),
            ("/stats;json-schema", "application/json", "{\"$schema\""),
            (
                "/metrics",
                "text/plain; version=0.0.4",
                "# HELP haproxy_process_",
            ),
            ("/haproxy.css", "text/css", "/* "),
        ] {
            let response = get(target).await;
            assert_eq!(response.status(), StatusCode::OK, "{target}");
            assert_eq!(header(&response, "content-type"), kind, "{target}");
            assert_eq!(header(&response, "cache-control"), "no-cache");
            assert!(
                response.body().starts_with(begins),
                "{target}: {}",
                response.body()
            );
        }
        assert_eq!(header(&get("/stats").await, "refresh"), "10");
        assert_eq!(header(&get("/stats;norefresh").await, "refresh"), "");
        assert!(
            send(Method::GET, "/", pb::StatusReply::default())
                .await
                .is_none()
        );
    }

    #[tokio::test]
    async fn probes_report_the_leader_and_vip_owner_by_status_code() {
        let status = |leader: &str, owner: &str, cut_off: &str| pb::StatusReply {
            leader: leader.into(),
            holder: owner.into(),
            cut_off: cut_off.into(),
            ..pb::StatusReply::default()
        };
        let rows = [
            ("/leader", status("node-1", "node-2", ""), 200),
            ("/leader", status("node-2", "node-1", ""), 503),
            ("/holder", status("node-2", "node-1", ""), 200),
            ("/holder", status("node-1", "", ""), 503),
            ("/health", status("node-2", "", ""), 200),
            ("/health", status("", "", "no leader"), 503),
            ("/leader", status("node-1", "node-1", "no quorum"), 503),
        ];
        for (target, status, code) in rows {
            for method in [Method::GET, Method::HEAD, Method::OPTIONS] {
                let response = send(method.clone(), target, status.clone()).await.unwrap();
                assert_eq!(response.status().as_u16(), code, "{method} {target}");
                assert_eq!(response.body().is_empty(), method != Method::GET);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn check_answers_200_only_for_ok_and_warning() {
        let status = |frontend: &str, cut_off: &str| {
            let status = pb::StatusReply {
                frontends: vec![pb::FrontendStatus {
                    status: frontend.into(),
                    ..Default::default()
                }],
                cut_off: cut_off.into(),
                ..Default::default()
            };
            status.encode_to_vec()
        };
        let undecodable = vec![0xff];
        for (answer, code, word, waits) in [
            (status("OPEN", ""), 200, "OK: ", false),
            (status("FULL", ""), 200, "WARNING: ", false),
            (status("NO SERVER", ""), 503, "CRITICAL: ", false),
            (status("OPEN", "no quorum"), 503, "CRITICAL: ", true),
            (undecodable, 503, "UNKNOWN: ", false),
        ] {
            for method in [Method::GET, Method::HEAD, Method::OPTIONS] {
                let (agent, requests) = client(vec![("Status", answer.clone())]);
                let response = handle(agent, CONTEXT, &method, "/check").await.unwrap();
                assert_eq!(response.status().as_u16(), code, "{method} {word}");
                assert_eq!(response.body().starts_with(word), method == Method::GET);
                assert_eq!(requests.lock().unwrap().len() > 1, waits, "{word}");
            }
        }
    }

    #[tokio::test]
    async fn head_reports_the_length_and_other_methods_are_refused() {
        let status = pb::StatusReply::default;
        let whole = get("/stats;csv").await.body().len().to_string();
        let head = send(Method::HEAD, "/stats;csv", status()).await.unwrap();
        assert_eq!(
            (head.body().as_str(), header(&head, "content-length")),
            ("", whole.as_str())
        );
        for method in [Method::POST, Method::DELETE, Method::OPTIONS] {
            let response = send(method, "/stats", status()).await.unwrap();
            assert_eq!(response.status(), StatusCode::METHOD_NOT_ALLOWED);
            assert_eq!(header(&response, "allow"), "GET, HEAD");
        }
    }
}
