//! Resolves the DNS names of servers on the leader. `ha_core::control::dns` decides when.
//!
//! The system resolver is used, so `/etc/hosts` and search domains apply. It can block for a long
//! time, so each lookup has its own thread.

use crate::context::{Context, internal_command};
use ha_core::control::dns::{CONCURRENT_LOOKUPS_MAX, Lookups, Trial, TrialStep};
use ha_core::state::command::{Command, DnsAnswer};
use ha_os::dns::resolve;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// How often to poll for due lookups.
const EVERY: Duration = Duration::from_millis(500);
/// Commit timeout. After it, the name is looked up again.
const PROPOSED_WITHIN: Duration = Duration::from_secs(5);

/// A name with its addresses or the resolver's error.
type LookupResult = (String, io::Result<Vec<IpAddr>>);
/// A name, and the better address that its trial has found.
type TrialResult = (String, Option<IpAddr>);

/// Keeps the addresses of named servers up to date while this node is the leader.
pub(crate) async fn resolve_server_names(cx: Arc<Context>) {
    let mut lookups = Lookups::default();
    let (results_tx, mut sender) = mpsc::channel::<LookupResult>(CONCURRENT_LOOKUPS_MAX);
    let (trials_tx, mut trials) = mpsc::channel::<TrialResult>(CONCURRENT_LOOKUPS_MAX);
    loop {
        let mut found = tokio::select! {
            biased;
            found = sender.recv() => found,
            () = cx.env.clock.rest(EVERY) => None,
        };
        let (facts, now) = (cx.consensus.facts(), cx.env.clock.now());
        let mut answers = Vec::new();
        while let Some((name, addresses)) = found {
            answers.extend(lookups.answered(now, &name, addresses, &facts));
            found = sender.try_recv().ok();
        }
        while let Ok((name, working)) = trials.try_recv() {
            // The result would be out of date when this node leads again.
            lookups.tried(now, &name, working.filter(|_| cx.is_leader()));
        }
        if !cx.is_leader() {
            continue;
        }
        if !answers.is_empty() {
            commit_answers(&cx, answers).await;
        }
        for name in lookups.due(now, &facts) {
            look_up(name, results_tx.clone());
        }
        // The answers above may have changed an address.
        while let Some((name, trial)) = lookups.due_trial(now, &cx.consensus.facts()) {
            let task = run_trial(cx.clone(), name, trial, trials_tx.clone());
            cx.env.tasks.spawn_background("dns-trial", Box::pin(task));
        }
    }
}

async fn run_trial(
    cx: Arc<Context>,
    name: String,
    mut trial: Trial,
    results_tx: mpsc::Sender<TrialResult>,
) {
    let mut last = None;
    let working = loop {
        match trial.step(last.as_ref()) {
            TrialStep::Probe(probe) => last = Some(cx.env.prober.probe(*probe).await),
            TrialStep::Done(working) => break working,
        }
    };
    // The receiver is gone when the agent stops.
    results_tx.send((name, working)).await.ok();
}

async fn commit_answers(cx: &Context, answers: Vec<DnsAnswer>) {
    let stamped = internal_command(cx.env.clock.wall(), Command::Resolve(answers));
    let written = tokio::time::timeout(PROPOSED_WITHIN, cx.consensus.propose(stamped)).await;
    if !matches!(written, Ok(Ok(Ok(_)))) {
        tracing::debug!(?written, "DNS results not committed yet");
    }
}

fn look_up(name: String, results_tx: mpsc::Sender<LookupResult>) {
    let (asked, sender) = (name.clone(), results_tx.clone());
    let thread = std::thread::Builder::new().name("ha-names".to_owned());
    let started = thread.spawn(move || {
        let found = resolve(&asked);
        // The receiver is gone when the agent stops.
        sender.blocking_send((asked, found)).ok();
    });
    if let Err(error) = started {
        // The channel has room for one result per lookup in flight.
        results_tx.try_send((name, Err(error))).ok();
    }
}
