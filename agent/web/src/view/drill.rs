//! The plan, the progress and the report of a failover drill.

use super::edit::sentence;
use super::fields::{Fields, hidden};
use super::tools::script;
use super::{Frame, page, prose, time};
use crate::form::Form;
use ha_admin_client::drill::{COLUMNS, Drill, Outcome, Plan, Report, StoredReport, Verdict};
use ha_core::control::drill::Fault;
use ha_proto::control::StatusReply;
use maud::{Html, html};

/// A plan, and the state of the cluster for which it was made.
pub struct Proposal {
    pub plan: Plan,
    pub status: StatusReply,
    pub epoch: u64,
}

fn framed(frame: Frame<'_>, content: Html) -> Html {
    page(
        frame,
        html! { h1 { (frame.title) } div.drill { (content) } (script()) },
    )
}

pub fn refused(frame: Frame<'_>, why: &str) -> Html {
    let content = html! {
        p.note.bad role="alert" { (prose(&sentence(why))) }
        p.buttons { a.button href="/tools/drill" { "Plan again" } a.button href="/" { "Show services" } }
    };
    framed(frame, content)
}

pub fn plan(frame: Frame<'_>, proposal: &Proposal, values: &Form, id: &str) -> Html {
    let (plan, fields) = (
        &proposal.plan,
        Fields {
            values,
            errors: &[],
        },
    );
    let (mut nodes, mut faults) = (vec![("", "All nodes")], vec![("", "All steps")]);
    nodes.extend(
        plan.owners
            .iter()
            .map(|node| (node.as_str(), node.as_str())),
    );
    faults.extend(Fault::ALL.map(|fault| (fault.word(), fault.word())));
    let content = html! {
        form.ask #scope method="get" action="/tools/drill" {
            div.row {
                (fields.select("node", "Take the VIP from", "", &nodes))
                (fields.select("step", "Step", "", &faults))
            }
            p.buttons { button { "Update the plan" } }
        }
        section.card {
            h2 { (plan.heading()) }
            ol.steps { @for step in plan.possible_steps() { li { (prose(&plan.describe_step(step))) } } }
            @for step in plan.steps.iter().filter(|step| step.skip.is_some()) {
                p.quiet { (prose(&plan.describe_step(step))) }
            }
        }
        @for line in plan.effects(&proposal.status) { p.note { (prose(&line)) } }
        noscript { p.note.bad { "A drill in the browser needs JavaScript. Without it, run " code { "ha-cli drill" } "." } }
        form #start method="post" action="/tools/drill" {
            (hidden("token", frame.token))
            (hidden("id", id))
            (hidden("epoch", &proposal.epoch.to_string()))
            @for name in ["node", "step"] { (hidden(name, values.get(name))) }
            p.buttons {
                button.danger disabled { "Run the drill and interrupt clients" }
                a.button href="/tools" { "Cancel" }
            }
        }
    };
    framed(frame, content)
}

pub fn running(frame: Frame<'_>, progress: Html) -> Html {
    let content = html! {
        div #controls data-token=(frame.token) {
            p { "Keep this page open. If you close it, the drill stops and the cluster moves the VIP back to its initial owner within a minute." }
            p.buttons { button.danger #stop type="button" { "Stop the drill" } }
        }
        (progress)
        p.note #contact role="status" hidden {}
    };
    framed(frame, content)
}

/// `state` is the encoded `drill`, which the script posts next.
pub fn progress(drill: &Drill, state: &str) -> Html {
    let total = drill.plan.possible_steps().count();
    let activity = html! {
        p.quiet { (prose(&drill.activity())) @if let Some(why) = &drill.obstacle { ": " (prose(why)) } }
    };
    html! {
        section.card #progress data-state=(state) {
            h2 { "Steps done: " (drill.done.len()) " of " (total) }
            progress value=(drill.done.len()) max=(total) aria-label="Steps done" {}
            ol.steps {
                @for done in &drill.done {
                    li.done[done.result == Verdict::Passed].failed[done.result == Verdict::Failed] { (prose(&done.summary())) }
                }
                @for step in drill.plan.possible_steps().skip(drill.done.len()) {
                    @let is_current = drill.current_step() == Some(step);
                    li.current[is_current] { (prose(&drill.plan.describe_step(step))) @if is_current { (activity) } }
                }
            }
            @if drill.current_step().is_none() { (activity) }
        }
    }
}

/// The table of the stored reports.
pub fn list(all: &[StoredReport]) -> Html {
    let tone = |outcome| match outcome {
        Outcome::Passed => "badge good",
        Outcome::Failed => "badge bad",
        Outcome::Incomplete | Outcome::Interrupted => "badge warning",
    };
    html! {
        section #drills {
            h2 { "Drill reports" }
            table.plain.stack {
                thead { tr { @for name in ["Report", "Ended", "Result", "Steps", "Longest downtime", "Run by"] { th scope="col" { (name) } } } }
                tbody { @for stored in all { tr {
                    th scope="row" { a href={ "/tools/drills/" (stored.number) } { "Drill " (stored.number) } }
                    td data-label="Ended" { (time(stored.at_ms)) }
                    td data-label="Result" { span class=(tone(stored.report.outcome())) { (stored.result) } }
                    td data-label="Steps" { (stored.report.tally()) }
                    td data-label="Longest downtime" { (stored.report.longest_downtime()) }
                    td data-label="Run by" { (stored.by) }
                } } }
            }
        }
    }
}

pub fn stored(frame: Frame<'_>, stored: &StoredReport) -> Html {
    let content = html! {
        p.quiet { strong { (stored.by) } " ran this drill, which ended at " (time(stored.at_ms)) "." }
        (results(&stored.report, None, html! {}))
    };
    framed(frame, content)
}

/// The report of a drill that has just ended.
pub fn report(drill: &Drill, store_error: Option<String>) -> Html {
    let footnote = html! {
        @if let Some(why) = store_error {
            p.note { "The cluster could not store this report, so print the page to keep it. " (prose(&sentence(&why))) }
        } @else {
            p.quiet { "The cluster has stored this report, and Tools lists it." }
        }
    };
    results(&drill.report(), drill.obstacle.as_deref(), footnote)
}

fn results(report: &Report, obstacle: Option<&str>, footnote: Html) -> Html {
    let outcome = report.outcome();
    let tone = |verdict| match verdict {
        Verdict::Passed => "badge good",
        Verdict::Failed => "badge bad",
        Verdict::Skipped => "badge warning",
    };
    html! {
        div #progress data-result=(outcome.word()) {
            div.note.good[outcome == Outcome::Passed].bad[outcome == Outcome::Failed] role="alert" {
                @for line in report.conclusion() { p { (prose(&line)) } }
                @if let Some(why) = obstacle { p { (prose(&sentence(why))) } }
            }
            div.scroll tabindex="0" role="region" aria-label="Steps" {
                table.plain.stack {
                    thead { tr { @for name in ["Step", "Result"].iter().chain(&COLUMNS) { th scope="col" { (name) } } } }
                    tbody {
                        @for step in &report.steps {
                            tr {
                                th scope="row" { (step.node) " " (step.step.word()) }
                                td data-label="Result" { span class=(tone(step.result)) { (step.verdict()) } }
                                @for (name, figure) in COLUMNS.iter().zip(step.figures()) {
                                    td data-label=(name) { @if figure != "-" { (figure) } }
                                }
                            }
                        }
                    }
                }
            }
            @for line in report.remarks() { p { (prose(&line)) } }
            (footnote)
            p.buttons { a.button href="/tools" { "Back to Tools" } button.print type="button" { "Print" } }
        }
    }
}
