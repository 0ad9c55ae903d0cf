//! The list of the jobs that were cut, and the link to it from their event.

use super::{Frame, page, time};
use crate::form::encoded;
use ha_admin_client::names::Names;
use ha_core::base::units::bytes;
use ha_core::state::events::filter::JOBS_CUT;
use ha_proto::control::{CutJob, EventRecord, StatusReply};
use maud::{Html, html};

/// Renders nothing for any other event.
pub(super) fn link(event: &EventRecord) -> Html {
    html! { @if event.kind == JOBS_CUT { a.line href="/clients?cut=1" { "Show whose jobs were cut" } } }
}

/// `jobs` is the list, or the reason why the user may not read it.
pub fn cut_jobs(frame: Frame<'_>, status: &StatusReply, jobs: Result<&[CutJob], &str>) -> Html {
    let names = Names::of(status);
    let main = html! {
        h1 { "Cut jobs" }
        @match jobs {
            Err(why) => p.note.bad { (super::prose(why)) },
            Ok([]) => p { "No job has been cut." },
            Ok(jobs) => section {
                p { "These jobs did not arrive whole. Ask their users to send them again." }
                div.scroll { table {
                    thead { tr { th { "Time" } th { "Client" } th { "Service" } th { "Server" } th { "Size" } th { "Cause" } } }
                    tbody { @for job in jobs { tr {
                        td { (time(job.at_ms)) }
                        td {
                            @if job.client.is_empty() { span.quiet { "not recorded" } }
                            @else { a href={ "/clients?client=" (encoded(&job.client)) } { (job.client) } }
                        }
                        td { (names.service(&job.frontend)) ", port " (job.port) }
                        td { (names.server(&job.server)) }
                        td { (bytes(job.bytes)) }
                        td { (names.in_text(&job.why)) }
                    } } }
                } }
            },
        }
    };
    page(frame, main)
}
