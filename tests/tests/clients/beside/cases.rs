//! The ways in which a session or a request can end.

use super::Way;
use std::io::Write;

/// Client behaviour, and the number of log lines that it causes.
pub struct Case {
    pub name: &'static str,
    pub service: &'static str,
    pub lines: usize,
    pub client: fn(&Way),
    /// Where HAProxy deviates from its manual: what it writes, and what the manual says.
    pub manual: [&'static str; 2],
}

impl Case {
    /// After a reset, HAProxy logs state `D` regardless of the session's phase.
    const fn but(self, written: &'static str, meant: &'static str) -> Case {
        Case {
            manual: [written, meant],
            ..self
        }
    }
}

const fn case(service: &'static str, name: &'static str, client: fn(&Way)) -> Case {
    Case {
        name,
        service,
        lines: 1,
        client,
        manual: ["", ""],
    }
}

const fn cases(lines: usize, service: &'static str, name: &'static str, client: fn(&Way)) -> Case {
    Case {
        lines,
        ..case(service, name, client)
    }
}

/// Sends `text` and reads to the end. The proxy may close the connection first.
pub fn ask(way: &Way, text: &str) {
    let Ok(mut client) = way.connect() else {
        return;
    };
    let _ = client.0.write_all(text.as_bytes());
    client.hear_all();
}

fn get(path: &str) -> String {
    format!("GET /{path} HTTP/1.1\r\nHost: a\r\n\r\n")
}

fn get_and_close(path: &str) -> String {
    format!("GET /{path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
}

pub const CASES: &[Case] = &[
    case("plain", "the server ends it", |way| ask(way, "last\n")),
    case("plain", "the client ends it", |way| {
        let mut client = way.open();
        client.say("hold\n");
        client.hear("ok");
    }),
    case("plain", "the client says nothing and goes", |way| {
        let _client = way.open();
        way.until("scur", 1);
        // HAProxy counts the session before it has connected, and logs a close until then as `CC`.
        std::thread::sleep(std::time::Duration::from_millis(200));
    }),
    case("plain", "the client breaks off", |way| {
        let mut client = way.open();
        client.say("hold\n");
        client.hear("ok");
        client.reset();
    }),
    case("plain", "the server breaks off", |way| {
        let mut client = way.open();
        client.say("hold\n");
        client.hear("ok");
        client.say("reset\n");
        client.hear_all();
    }),
    case("plain", "somebody ends it by the socket", |way| {
        let mut client = way.open();
        client.say("hold\n");
        client.hear("ok");
        way.proxy
            .socket_command("shutdown sessions server plain/s1");
        client.hear_all();
    }),
    case("quiet-client", "the client is silent too long", |way| {
        ask(way, "silent\n")
    }),
    case("quiet-server", "the server is silent too long", |way| {
        ask(way, "silent\n")
    }),
    case("quiet", "both are silent too long", |way| {
        ask(way, "hold\n")
    }),
    case("nobody", "there is no server", |way| ask(way, "last\n")),
    case("refuses", "the server refuses", |way| ask(way, "last\n")),
    case("elsewhere", "another server takes it", |way| {
        ask(way, "last\n")
    }),
    case("dark", "the server does not answer", |way| {
        ask(way, "last\n")
    }),
    case(
        "far",
        "the client goes while a server is connected to",
        |way| {
            let client = way.open();
            way.until("scur", 1);
            client.reset();
        },
    )
    .but(" CD ", " CC "),
    cases(2, "narrow", "it waited too long in line", |way| {
        let mut first = way.open();
        first.say("hold\n");
        first.hear("ok");
        ask(way, "last\n");
    }),
    cases(
        2,
        "patient",
        "the client goes while it waits in line",
        |way| {
            let mut first = way.open();
            first.say("hold\n");
            first.hear("ok");
            let second = way.open();
            way.until("qcur", 1);
            second.reset();
            way.until("qcur", 0);
        },
    )
    .but(" CD ", " CQ "),
    cases(3, "patient", "two wait in line and are served", |way| {
        let mut first = way.open();
        first.say("hold\n");
        first.hear("ok");
        let [mut second, mut third] = [1, 2].map(|waiting| {
            let client = way.open();
            way.until("qcur", waiting);
            client
        });
        second.say("last\n");
        third.say("last\n");
        drop(first);
        second.hear_all();
        third.hear_all();
    }),
    case("web", "a request", |way| ask(way, &get_and_close("a"))),
    cases(2, "web", "two requests, and the client goes", |way| {
        let mut client = way.open();
        client.say(&get("a"));
        client.hear_ok();
        client.say("POST /b?c=%22 HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabc");
        client.hear_ok();
    }),
    case("web", "nothing is found", |way| {
        ask(way, &get_and_close("missing"))
    }),
    case("web", "only the head is wanted", |way| {
        ask(
            way,
            "HEAD /head HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n",
        );
    }),
    case("web", "an answer in chunks", |way| {
        ask(way, &get_and_close("chunks"))
    }),
    case("web", "an answer that ends with the connection", |way| {
        ask(way, &get_and_close("rest"))
    }),
    case("web", "the server closes instead of answering", |way| {
        ask(way, &get_and_close("close"))
    }),
    case("web", "the server answers nonsense", |way| {
        ask(way, &get_and_close("nonsense"))
    }),
    case("web", "the client says nonsense", |way| {
        ask(way, "nonsense\r\n\r\n")
    }),
    case("web", "the client goes within a head", |way| {
        let mut client = way.open();
        client.say("GET /a HTT");
        client
            .0
            .shutdown(std::net::Shutdown::Write)
            .expect("a connection");
        client.hear_all();
    }),
    // Both proxies notice only at the server timeout.
    case("web-quiet", "the client goes before the answer", |way| {
        let mut client = way.open();
        client.say(&get("silent"));
        way.reaches("silent");
        client.reset();
    }),
    case("web-quiet", "the client goes within the answer", |way| {
        let mut client = way.open();
        client.say(&get("half"));
        client.hear_ok();
        client.reset();
    }),
    case("web-quiet", "the server is too late", |way| {
        ask(way, &get_and_close("silent"))
    }),
    case("web-hasty", "the head is too late", |way| {
        ask(way, "GET /a HTT")
    }),
    case("web-nobody", "no server for a request", |way| {
        ask(way, &get_and_close("a"))
    }),
    case("web-refuses", "the server refuses a request", |way| {
        ask(way, &get_and_close("a"))
    }),
    // Must be last: the other session stays until the server timeout.
    case("web-narrow", "a request waited too long in line", |way| {
        let mut first = way.open();
        first.say(&get("half"));
        first.hear_ok();
        ask(way, &get_and_close("a"));
        first.reset();
    }),
];
