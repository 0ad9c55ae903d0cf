//! The HTTP side of the demo's controls, which appear below each page of the web UI.

use http::header::{HOST, ORIGIN};
use http::request::Parts;
use http::{Method, StatusCode};
use serde_json::Value;
use tokio::sync::{mpsc, watch};

use crate::demo::topology::NODES;
use crate::tunnel::{self, Reply};

/// What the user can do to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Switch {
    PowerOff,
    PowerOn,
    Reboot,
    StopSpooler,
    StartSpooler,
    HangSignIn,
    RestartSignIn,
}

impl Switch {
    const ALL: [Switch; 7] = [
        Switch::PowerOff,
        Switch::PowerOn,
        Switch::Reboot,
        Switch::StopSpooler,
        Switch::StartSpooler,
        Switch::HangSignIn,
        Switch::RestartSignIn,
    ];

    pub(super) const fn word(self) -> &'static str {
        match self {
            Switch::PowerOff => "power-off",
            Switch::PowerOn => "power-on",
            Switch::Reboot => "reboot",
            Switch::StopSpooler => "stop-spooler",
            Switch::StartSpooler => "start-spooler",
            Switch::HangSignIn => "hang-sign-in",
            Switch::RestartSignIn => "restart-sign-in",
        }
    }
}

pub(super) struct Panel {
    pub(super) state: watch::Receiver<Value>,
    /// Each switch comes with the index of its server.
    pub(super) switches: mpsc::Sender<(usize, Switch)>,
}

impl Panel {
    /// Handles `POST /demo/NODE/SWITCH`.
    fn switch(&self, head: &Parts, path: &str) -> Option<StatusCode> {
        let (node, word) = path.split_once('/')?;
        let index = NODES.iter().position(|name| *name == node)?;
        let switch = Switch::ALL.into_iter().find(|s| s.word() == word)?;
        // The cookie also goes with requests from pages on other ports of this address.
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        if header(ORIGIN).and_then(|origin| origin.strip_prefix("http://")) != header(HOST) {
            return Some(StatusCode::FORBIDDEN);
        }
        Some(match self.switches.try_send((index, switch)) {
            Ok(()) => StatusCode::ACCEPTED,
            Err(_) => StatusCode::TOO_MANY_REQUESTS,
        })
    }
}

impl tunnel::Panel for Panel {
    fn html(&self) -> &'static str {
        r#"<link rel="stylesheet" href="/demo/panel.css"><script src="/demo/panel.js" defer></script>"#
    }

    fn answer(&self, head: &Parts) -> Option<Reply> {
        let path = head.uri.path().strip_prefix("/demo/")?;
        let (status, content_type, body) = match path {
            _ if head.method == Method::POST => {
                (self.switch(head, path)?, "text/plain", String::new())
            }
            "panel.css" => (
                StatusCode::OK,
                "text/css",
                include_str!("panel.css").to_owned(),
            ),
            "panel.js" => (
                StatusCode::OK,
                "text/javascript",
                include_str!("panel.js").to_owned(),
            ),
            "state" => (
                StatusCode::OK,
                "application/json",
                self.state.borrow().to_string(),
            ),
            _ => return None,
        };
        Some(Reply {
            status,
            content_type,
            body,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tunnel::Panel as _;

    #[test]
    fn only_the_demos_own_pages_can_switch_a_server() {
        let (switches, mut switched) = mpsc::channel(4);
        let state = watch::channel(Value::Null).1;
        let panel = Panel { state, switches };
        let post = |origin: Option<&str>| {
            let mut request =
                http::Request::post("/demo/node-2/power-off").header(HOST, "127.0.0.1:8404");
            if let Some(origin) = origin {
                request = request.header(ORIGIN, origin);
            }
            let (head, ()) = request.body(()).unwrap().into_parts();
            panel.answer(&head).unwrap().status
        };
        assert_eq!(post(None), StatusCode::FORBIDDEN);
        assert_eq!(post(Some("http://127.0.0.1:8080")), StatusCode::FORBIDDEN);
        assert!(switched.is_empty());
        assert_eq!(post(Some("http://127.0.0.1:8404")), StatusCode::ACCEPTED);
        assert_eq!(switched.try_recv(), Ok((1, Switch::PowerOff)));
    }
}
