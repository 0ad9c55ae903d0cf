//! Handles the admin form of HAProxy's statistics page.

use super::server_command::{ServerCommand, apply};
use super::target::{self, Target};
use crate::Client;
use ha_proto::control as pb;
use http::header::{CACHE_CONTROL, LOCATION};
use http::{HeaderValue, Response, StatusCode};
use tonic::{Code, Status};

/// The maximum number of servers per submission.
const SERVERS_MAX: usize = 1000;

#[derive(Debug, Default, PartialEq, Eq)]
struct Form {
    /// The backend's name, or `#` and its id.
    backend: String,
    action: String,
    servers: Vec<String>,
}

impl Form {
    fn read(body: &str) -> Form {
        let mut form = Form::default();
        for (name, value) in form_urlencoded::parse(body.as_bytes()).into_owned() {
            match name.as_str() {
                "b" => form.backend = value,
                "action" => form.action = value,
                "s" => form.servers.push(value),
                _ => {}
            }
        }
        form
    }

    fn command(&self) -> Option<ServerCommand> {
        Some(match self.action.as_str() {
            "ready" | "enable" | "start" => ServerCommand::State("ready"),
            "drain" | "stop" => ServerCommand::State("drain"),
            "maint" | "disable" => ServerCommand::State("maint"),
            "hrunn" => ServerCommand::Forced(true),
            "hdown" => ServerCommand::Forced(false),
            "ehlth" => ServerCommand::Checked,
            "shutdown" => ServerCommand::EndSessions,
            _ => return None,
        })
    }
}

/// Executes the form and redirects back to the page. Returns `None` if `target` is not the
/// statistics page. The caller checks the CSRF token and the origin.
pub async fn submit(mut client: Client, target: &str, body: &str) -> Option<Response<String>> {
    let Target::Statistics(request) = target::read(target)? else {
        return None;
    };
    let form = Form::read(body);
    let outcome = match execute(&mut client, &form).await {
        Ok(outcome) => outcome,
        Err(status) if status.code() == Code::PermissionDenied => "DENY",
        Err(_) => "UNKN",
    };
    let location = format!("{};st={outcome}", request.base);
    let mut response = Response::new(String::new());
    *response.status_mut() = StatusCode::SEE_OTHER;
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(LOCATION, HeaderValue::from_str(&location).ok()?);
    Some(response)
}

/// Executes the form and returns HAProxy's result code.
async fn execute(client: &mut Client, form: &Form) -> Result<&'static str, Status> {
    if form.servers.is_empty() || form.action.is_empty() {
        return Ok("NONE");
    }
    if form.servers.len() > SERVERS_MAX {
        return Ok("EXCD");
    }
    let stats = client
        .stats(pb::StatsRequest::default())
        .await?
        .into_inner();
    let matches = |b: &&pb::Stats| b.name == form.backend || format!("#{}", b.id) == form.backend;
    let backend = stats
        .backends
        .iter()
        .filter_map(|b| b.backend.as_ref())
        .find(matches);
    let (Some(backend), Some(command)) = (backend, form.command()) else {
        return Ok("ERRP");
    };
    let mut done = 0;
    for server in &form.servers {
        let server = format!("{}/{server}", backend.name);
        match apply(client, &server, &command, "by the statistics page").await {
            Ok(()) => done += 1,
            Err(status) if status.code() == Code::PermissionDenied => return Err(status),
            // Continue with the other servers, as HAProxy does. The page reports partial success.
            Err(_) => {}
        }
    }
    Ok(match done {
        0 => "ERRP",
        n if n == form.servers.len() => "DONE",
        _ => "PART",
    })
}

#[cfg(test)]
mod tests {
    use super::super::testing::{client, reply};
    use super::*;
    use prost::Message as _;

    async fn sent(body: &str) -> (String, Vec<pb::SetStateRequest>) {
        let (client, requests) = client(vec![("Stats", reply().encode_to_vec())]);
        let response = submit(client, "/stats;up", body).await.unwrap();
        assert_eq!(response.status(), StatusCode::SEE_OTHER);
        let requests = requests.lock().unwrap();
        let commands = requests.iter().filter(|(method, _)| method == "SetState");
        let commands = commands.map(|(_, m)| pb::SetStateRequest::decode(m.as_slice()).unwrap());
        let location = response.headers()[LOCATION].to_str().unwrap().to_owned();
        (location, commands.collect())
    }

    #[tokio::test]
    async fn the_action_applies_to_the_selected_servers() {
        let (location, commands) = sent("s=primary-1&s=dead&action=drain&b=%233&token=x").await;
        assert_eq!(location, "/stats;st=DONE");
        let commands = commands
            .iter()
            .map(|o| (o.target.as_str(), o.state.as_str()));
        let wanted = [("best/primary-1", "drain"), ("best/dead", "drain")];
        assert_eq!(commands.collect::<Vec<_>>(), wanted);
    }

    #[tokio::test]
    async fn an_invalid_form_changes_nothing() {
        for (body, outcome) in [
            ("", "NONE"),
            ("s=primary-1&b=best", "NONE"),
            ("action=maint&b=best", "NONE"),
            ("s=primary-1&action=maint&b=%2377", "ERRP"),
            ("s=primary-1&action=explode&b=best", "ERRP"),
        ] {
            let (location, commands) = sent(body).await;
            assert_eq!(
                (location, commands.len()),
                (format!("/stats;st={outcome}"), 0),
                "{body}"
            );
        }
    }
}
