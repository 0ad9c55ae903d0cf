//! The audit log page. A reworded entry keeps its stored text, which other copies of the log have.

use super::message::with_original;
use super::{Frame, page, prose};
use crate::form::encoded;
use ha_admin_client::names::Names;
use ha_admin_client::vip_moves;
use ha_core::base::text::printable;
use ha_core::state::events::EventKind;
use ha_core::state::events::label::label;
use maud::{Html, html};
use serde::Deserialize;

/// The fields of an audit log line that the page shows.
#[derive(Deserialize)]
pub struct Entry {
    pub n: u64,
    at: String,
    kind: String,
    by: String,
    text: String,
}

impl Entry {
    pub fn in_plain_words(&self, names: &Names) -> String {
        // The log stores a condition as a note with a tag, such as `[was crit]`.
        let note = EventKind::Note {
            kind: self.kind.clone(),
            text: self.text.clone(),
        };
        names.in_text(&vip_moves::event(&note.to_string()))
    }
}

pub fn audit(
    frame: Frame<'_>,
    node: &str,
    names: &Names,
    grep: &str,
    entries: &[Entry],
    has_older: bool,
) -> Html {
    let main = html! {
        h1 { (frame.title) }
        p.lead { "Each node records changes and sign-ins. This is the log of " (node) ", with the newest entry first." }
        form.options role="search" {
            label { "Contains" input type="search" name="grep" value=(grep) placeholder="alice, node-2, backup"; }
            button { "Search" }
        }
        @if entries.is_empty() { p.card.empty { "No entry was found." } } @else {
            table #audit .plain.stack {
                thead { tr { @for name in ["Time", "User", "Type", "Entry"] { th scope="col" { (name) } } } }
                tbody { @for entry in entries { tr {
                    td data-label="Time" { span.when { (prose(&entry.at)) } }
                    td data-label="User" { (printable(&entry.by)) }
                    td data-label="Type" { (label(&entry.kind)) }
                    td.wide data-label="Entry" { (with_original(&entry.in_plain_words(names), "Stored text", &entry.text)) }
                } } }
            }
        }
        @if let Some(last) = entries.last().filter(|_| has_older) {
            p.buttons { a.button href={ "/audit?before=" (last.n) "&grep=" (encoded(grep)) } { "Older entries" } }
        }
    };
    page(frame, main)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_shown_without_its_tag() {
        let entry = Entry {
            n: 1,
            at: String::new(),
            kind: "node-up".into(),
            by: String::new(),
            text: "[was warning n2] n2 is reachable again".into(),
        };
        let page = audit(
            Frame::default(),
            "n1",
            &Names::default(),
            "",
            &[entry],
            false,
        )
        .into_string();
        assert!(page.contains(">n2 is reachable again<details"), "{page}");
        assert!(page.contains("</summary>[was warning n2]"), "{page}");
    }
}
