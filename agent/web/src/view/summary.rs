//! The cluster's status in the header. The script copies it to the tab's title and icon.

use super::states::{State, Tone};
use super::verdict::summary;
use ha_proto::control::StatusReply;
use maud::{Output, ToHtml, html};

/// Renders as a link to the first page. The default stands in until the script has fetched the
/// status, so that a form loads without waiting for the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary(Option<State>);

impl Summary {
    /// The id of the element.
    pub const ID: &str = "top-status";

    pub fn of(status: &StatusReply, now_ms: u64) -> Summary {
        let (tone, words) = summary(status, now_ms);
        Summary(Some(State(tone, words)))
    }

    pub(super) fn words(self) -> Option<&'static str> {
        self.0.map(|state| state.1)
    }
}

impl ToHtml for Summary {
    fn append_html_to(&self, output: &mut Output) {
        let State(tone, words) = self.0.unwrap_or(State(Tone::Unknown, "Status"));
        output.push(html! {
            a id=(Summary::ID) class={ "badge " (tone.class()) } href="/" title="Cluster status" aria-live="polite"
                data-tone=[self.0.map(|state| state.0.class())] { (words) }
        });
    }
}
