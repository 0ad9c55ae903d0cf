//! The help page. It links to nothing outside the agent, because a server may have no internet.

use super::states::State;
use super::states::Tone::{Bad, Good, Planned, Unknown, Warning};
use super::{Frame, page};
use maud::{Markup, Render, html};

const SERVERS: [(State, &str); 9] = [
    (
        State(Good, "Up"),
        "The server passes its health check and gets clients.",
    ),
    (
        State(Warning, "Failing"),
        "The server has failed a check, but still gets clients.",
    ),
    (
        State(Bad, "Down"),
        "The server fails its check, so clients go to other servers.",
    ),
    (
        State(Warning, "Recovering"),
        "The server passes its check again, but not yet often enough.",
    ),
    (
        State(Planned, "Warming up"),
        "The application is starting. It gets clients only if no other server is usable.",
    ),
    (
        State(Planned, "Draining"),
        "The server gets no new clients. Open sessions continue.",
    ),
    (
        State(Planned, "Maintenance"),
        "A user has taken the server out of service.",
    ),
    (
        State(Planned, "Passive"),
        "Another server runs the active application.",
    ),
    (
        State(Unknown, "Unknown"),
        "The node that serves this page has no current data.",
    ),
];
const NODES: [(State, &str); 4] = [
    (
        State(Good, "Online"),
        "The agent is running and takes part in the cluster.",
    ),
    (
        State(Bad, "Unreachable"),
        "The machine is off, its agent has stopped, or the network has failed.",
    ),
    (
        State(Bad, "Must rejoin"),
        "The node's data is outdated. Press Rejoin on the Nodes page.",
    ),
    (
        State(Bad, "Detached"),
        "A join or a removal was interrupted. Remove the node.",
    ),
];
const BUTTONS: [(&str, &str); 4] = [
    (
        "Patch",
        "Empties a machine, and shows when you can restart it.",
    ),
    ("Return", "Puts the machine back into service."),
    (
        "Replace",
        "Gives the name and the servers of a lost node to a new machine.",
    ),
    (
        "Rejoin",
        "Brings a machine with outdated data back into the cluster.",
    ),
];
const TERMS: [(&str, &str); 6] = [
    (
        "Virtual IP (VIP)",
        "The address to which devices connect. One node, the VIP owner, answers for it.",
    ),
    ("Node", "A machine that runs ha-agent."),
    (
        "Service",
        "Ports of a virtual IP, and the servers behind them.",
    ),
    (
        "Server",
        "An instance of your application to which clients are sent.",
    ),
    (
        "Quorum",
        "A majority of the voting nodes. The cluster needs it for changes and, by default, for serving.",
    ),
    (
        "Sticky session",
        "The record that keeps a device on the same server.",
    ),
];

pub fn help(frame: Frame<'_>) -> Markup {
    let main = html! {
        h1 { (frame.title) }
        div.two.settings {
            section.card {
                h2 { "If users cannot print" }
                ol.steps {
                    li { a href="/" { "Services" } " lists the current problems and what to do." }
                    li { a href="/clients" { "Clients" } " shows which server a device uses." }
                    li { a href="/events" { "Events" } " shows what has changed." }
                    li { a href="/tools" { "Tools" } " collects a support bundle." }
                }
            }
            section.card {
                h2 { "The manual" }
                p { "The package installs the manual on each node, as text files. Begin with " code { "README.md" } ", or in an outage with " code { "docs/troubleshooting.md" } "." }
                dl.glossary {
                    dt { "Windows" } dd { code { "C:\\Program Files\\ha-agent" } " or where you unpacked the zip" }
                    dt { "Linux" } dd { code { "/usr/share/doc/ha-agent" } }
                }
            }
            section #recovery .card {
                h2 { "If the quorum is lost for good" }
                p { "Start the missing nodes if you can, because that loses nothing. Otherwise, recover the cluster from one node:" }
                ol.steps {
                    li { "Power off or disconnect all other nodes. One that still runs could answer for the virtual IP too. If several have survived, " code { "docs/recovery.md" } " says which to keep." }
                    li { "On the remaining node, as an administrator, run " code { "ha-cli recover --switched-off NAME" } ", with that option for each other node." }
                    li { "Rejoin or remove each lost node on the " a href="/nodes" { "Nodes" } " page." }
                }
            }
            (glossary("Server states", &SERVERS))
            (glossary("Buttons", &BUTTONS))
            (glossary("Node states", &NODES))
            (glossary("Terms", &TERMS))
        }
    };
    page(frame, main)
}

fn glossary(heading: &str, rows: &[(impl Render, &str)]) -> Markup {
    html! {
        section.card {
            h2 { (heading) }
            dl.glossary { @for (term, meaning) in rows { dt { (term) } dd { (meaning) } } }
        }
    }
}
