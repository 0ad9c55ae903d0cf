//! Tests that bad input and an outdated drill change nothing.

use super::*;
use crate::form::Form;
use crate::host::Host;
use crate::request::Caller;
use crate::testing::{MockAgent, cluster};
use ha_admin_client::drill::{Drill, Plan};
use ha_proto::control::{DrillNode, DrillSurveyReply};
use std::sync::Arc;
use std::time::Duration;

/// Returns the body or the error, and the RPCs that the handler called.
async fn post(
    handler: impl AsyncFn(&PageRequest<'_>) -> Result<HttpResponse, Status>,
    access: Access,
    form: &str,
) -> (String, Vec<String>) {
    post_to(MockAgent::new(), handler, access, form).await
}

async fn post_to(
    agent: Arc<MockAgent>,
    handler: impl AsyncFn(&PageRequest<'_>) -> Result<HttpResponse, Status>,
    access: Access,
    form: &str,
) -> (String, Vec<String>) {
    agent.status.lock().unwrap().answered_by = cluster().leader;
    let caller = Caller {
        visitor: agent.visitor("alice", access),
        from: None,
        token: "token".to_owned(),
        is_anonymous: false,
        cluster: String::new(),
        applied: None,
    };
    let host: Arc<dyn Host> = agent.clone();
    let request = PageRequest {
        caller: &caller,
        parts: &[],
        form: &Form::read(form),
        host: &host,
    };
    let text = match handler(&request).await {
        Ok(response) => {
            String::from_utf8(response.collect().await.unwrap().to_bytes().into()).unwrap()
        }
        Err(error) => error.message().to_owned(),
    };
    (text, agent.calls.lock().unwrap().clone())
}

#[tokio::test]
async fn a_bad_passphrase_creates_no_backup_and_is_not_sent_back() {
    for (form, error) in [
        ("passphrase=horse&repeat=horse", "too short"),
        (
            "passphrase=correct+horse+&repeat=correct+horse",
            "do not match",
        ),
    ] {
        let (page, calls) = post(backup, Access::Admin, form).await;
        assert!(page.contains(error) && !page.contains("horse"), "{page}");
        assert!(!calls.contains(&"Backup".to_owned()), "{calls:?}");
    }
}

#[tokio::test]
async fn a_viewer_gets_no_data_of_the_machine() {
    let (text, calls) = post(bundle, Access::Viewer, "").await;
    assert_eq!(calls[0], "AuditBundle");
    assert!(text.contains("===== ha-cli status") && text.contains("need the operator role"));
    assert!(
        !text.contains("uname") && !text.contains("agent.toml"),
        "{text}"
    );
}

#[tokio::test]
async fn a_drill_without_its_lock_or_with_a_broken_state_does_nothing() {
    let node = |name: &str| DrillNode {
        name: name.to_owned(),
        ..DrillNode::default()
    };
    let survey = DrillSurveyReply {
        nodes: vec![node("<b>"), node("node-1")],
        owner: "<b>".to_owned(),
        ..DrillSurveyReply::default()
    };
    let plan = Plan::new(&survey, &[], &[]).unwrap();
    let state = drill::encode(&Drill::new(plan, &cluster(), "1", Duration::ZERO));
    let (page, calls) = post(drill::advance, Access::Admin, &format!("state={state}")).await;
    assert!(
        page.contains("lost its maintenance lock") && !page.contains("<b>"),
        "{page}"
    );
    assert_eq!(calls, ["Status"]);
    let (error, calls) = post(
        drill::advance,
        Access::Admin,
        &format!("state={}", &state[..40]),
    )
    .await;
    assert!(
        error.contains("state is invalid") && calls.is_empty(),
        "{error}"
    );
}

#[tokio::test]
async fn a_user_whom_the_leader_refuses_gets_no_bundle() {
    let agent = MockAgent::new();
    agent.revoked.lock().unwrap().push("alice".to_owned());
    let (text, calls) = post_to(agent, bundle, Access::Operator, "").await;
    assert_eq!(text, "No support bundle was created: access revoked\n");
    assert_eq!(calls, ["AuditBundle"]);
}
