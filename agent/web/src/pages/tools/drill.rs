//! The failover drill in the browser.
//!
//! The drill suspends and kills the agent that serves it, so no agent keeps its state. The page
//! does: its script posts the state to whichever node answers, and receives the next one. The state
//! needs no signature, because it only leads to requests that the same admin may make directly.

use super::agent::{Agent, within};
use super::streamed;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse};
use crate::view::drill::{self as view, Proposal};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use futures_util::{Stream, stream};
use ha_admin_client::drill::{
    Cluster as _, Drill, LOCK_RENEWAL, LOCK_TTL, Plan, REQUEST_TIMEOUT, Refusal, StoredReport,
    check_cluster,
};
use ha_core::control::conditions::ConditionKind;
use ha_core::control::drill::Fault;
use ha_proto::control::{Condition, DrillReportsRequest, DrillSurveyRequest, StatusReply};
use http::StatusCode;
use maud::Html;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

const TITLE: &str = "Failover drill";
/// The default of `ha-cli drill --healthy-within`.
const HEALTHY_WITHIN: Duration = Duration::from_secs(300);
/// Leaves room in a request body for the reports of all steps.
const INITIAL_STATE_MAX: usize = 8 << 10;
/// Each request renews the lock, which is a write to the Raft log.
const WAIT_PER_REQUEST: Duration = Duration::from_secs(2);
const HEARTBEAT: Duration = Duration::from_millis(300);

pub(super) async fn reports(request: &PageRequest<'_>) -> Result<Vec<StoredReport>, Status> {
    let mut client = request.caller.client();
    let reply = client.drill_reports(DrillReportsRequest {}).await?;
    Ok(StoredReport::all(reply.get_ref()))
}

/// Shows the stored report whose number is in the path.
pub async fn stored(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let number = request.parts.first().and_then(|n| n.parse::<u64>().ok());
    let all = reports(request).await?;
    let found = all
        .iter()
        .find(|r| Some(r.number) == number)
        .ok_or_else(|| {
            Status::not_found("This drill report is not stored. Tools lists the latest reports.")
        })?;
    let title = format!("{TITLE} {}", found.number);
    let frame = request.caller.frame(&title, "/tools");
    Ok(response::page(StatusCode::OK, view::stored(frame, found)))
}

/// Shows the plan, and asks for confirmation.
pub async fn plan(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let frame = request.caller.frame(TITLE, "/tools");
    let page = match propose(request).await {
        Ok(proposal) => match lock_of(&proposal.status) {
            Some(lock) => view::refused(frame, &format!("cannot start the drill: {}", lock.text)),
            None => view::plan(frame, &proposal, request.form, &request.id()?),
        },
        Err(why) => view::refused(frame, &why),
    };
    Ok(response::page(StatusCode::OK, page))
}

async fn propose(request: &PageRequest<'_>) -> Result<Proposal, String> {
    let chosen = |field| Some(request.form.get(field)).filter(|value| !value.is_empty());
    let fault = |word| Fault::from_word(word).ok_or("unknown step: use handover, suspend or kill");
    let (node, fault) = (
        chosen("node").map(str::to_owned),
        chosen("step").map(fault).transpose()?,
    );
    let worded = |refusal: Refusal| match refusal.remedy {
        "" => refusal.message,
        remedy => format!("{}; {remedy}", refusal.message),
    };
    let mut agent = Agent(request.caller.client());
    let status = agent.status().await.map_err(|error| error.message)?;
    check_cluster(&status).map_err(worded)?;
    let survey = agent
        .0
        .drill_survey(DrillSurveyRequest { quick: false })
        .await;
    let survey = survey
        .map_err(|error| error.message().to_owned())?
        .into_inner();
    let plan = Plan::new(&survey, node.as_slice(), fault.as_slice()).map_err(worded)?;
    Ok(Proposal {
        plan,
        status,
        epoch: survey.epoch,
    })
}

fn lock_of(status: &StatusReply) -> Option<&Condition> {
    let kind = ConditionKind::MaintenanceLock.word();
    status.conditions.iter().find(|c| c.kind == kind)
}

/// Takes the lock and causes no fault, so that the page and its script can load.
pub async fn start(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let frame = request.caller.frame(TITLE, "/tools");
    Ok(match begin(request, &request.id()?).await {
        Ok(progress) => response::page(StatusCode::OK, view::running(frame, progress)),
        Err(why) => response::page(StatusCode::CONFLICT, view::refused(frame, &why)),
    })
}

async fn begin(request: &PageRequest<'_>, id: &str) -> Result<Html, String> {
    if !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err("the form has an invalid ID: review the plan again".to_owned());
    }
    let Proposal {
        plan,
        status,
        epoch,
    } = propose(request).await?;
    // This also refuses the form of a drill that has already run.
    if request.form.get("epoch") != epoch.to_string() {
        return Err(
            "the VIP has moved since this plan was shown: review the plan again".to_owned(),
        );
    }
    let drill = Drill::new(plan, &status, id, HEALTHY_WITHIN);
    let state = encode(&drill);
    if state.len() > INITIAL_STATE_MAX {
        return Err(
            "too many servers are out of service for a drill in the browser: run `ha-cli drill`"
                .to_owned(),
        );
    }
    let locked = Agent(request.caller.client())
        .lock(&drill.lock, LOCK_TTL)
        .await;
    locked.map_err(|error| error.message)?;
    Ok(view::progress(&drill, &state))
}

/// Advances the posted state, and returns the new `#progress`.
pub async fn advance(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let mut drill = decode(request.form.get("state")).ok_or_else(|| {
        Status::invalid_argument(
            "the drill's state is invalid: check that all nodes run the same release",
        )
    })?;
    let mut agent = Agent(request.caller.client());
    drill.interrupted |= !request.form.get("stop").is_empty() && drill.current_step().is_some();
    let next = async move {
        // The release has a request of its own. If its reply is lost, the report is not.
        if drill.is_over() {
            if drill.is_restored()
                && let Err(error) = agent.lock(&drill.lock, Duration::ZERO).await
            {
                drill.obstacle = Some(format!(
                    "cannot release the maintenance lock, which expires within {LOCK_TTL:?}: {}",
                    error.message
                ));
            }
            let storing = agent.0.store_drill_report(drill.store_request());
            let error = within(REQUEST_TIMEOUT, storing).await.err();
            return view::report(&drill, error.map(|error| error.message));
        }
        advance_locked(&mut drill, agent).await;
        drill.condense();
        view::progress(&drill, &encode(&drill))
    };
    let body = streamed(with_heartbeat(next));
    Ok(response::build(
        StatusCode::OK,
        "text/html; charset=utf-8",
        body,
    ))
}

async fn advance_locked(drill: &mut Drill, mut agent: Agent) {
    let (lock, mut renewer) = (drill.lock.clone(), agent.clone());
    if let Err(why) = renew(&mut renewer, &lock).await {
        return drill.abandon(&why);
    }
    let renewing = async {
        loop {
            tokio::time::sleep(LOCK_RENEWAL).await;
            // The next request notices a lost lock.
            renew(&mut renewer, &lock).await.ok();
        }
    };
    let working = async {
        let began = tokio::time::Instant::now();
        drill.advance(&mut agent).await;
        while drill.is_waiting() && began.elapsed() < WAIT_PER_REQUEST {
            drill.advance(&mut agent).await;
        }
    };
    tokio::select! {
        () = working => {}
        () = renewing => {}
    }
}

/// Fails if the lock is known to be lost. An expired lock is not taken again, because a laptop that
/// wakes up hours later must not resume its drill.
async fn renew(agent: &mut Agent, lock: &str) -> Result<(), String> {
    let is_current = |s: &StatusReply| s.answered_by == s.leader && s.holder == s.leader;
    let Some(status) = agent.status().await.ok().filter(is_current) else {
        return Ok(());
    };
    if lock_of(&status).is_none() {
        return Err(format!(
            "the drill has lost its maintenance lock, which expires after {LOCK_TTL:?} without this page"
        ));
    }
    match agent.lock(lock, LOCK_TTL).await {
        Err(error) if !error.is_transient => Err(error.message),
        _ => Ok(()),
    }
}

/// Sends blanks until `work` is done. A connection to a former VIP owner just falls silent, so this
/// is how the script tells it from a slow step.
fn with_heartbeat(work: impl Future<Output = Html>) -> impl Stream<Item = Bytes> {
    stream::unfold(Some(Box::pin(work)), |work| async move {
        let mut work = work?;
        Some(match timeout(HEARTBEAT, &mut work).await {
            Ok(markup) => (Bytes::from(markup.into_string()), None),
            Err(_) => (Bytes::from_static(b" "), Some(work)),
        })
    })
}

pub(super) fn encode(drill: &Drill) -> String {
    URL_SAFE_NO_PAD.encode(serde_json::to_vec(drill).unwrap_or_default())
}

fn decode(state: &str) -> Option<Drill> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(state).ok()?).ok()
}
