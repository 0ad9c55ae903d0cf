//! Edits `cluster.toml` as text. A draft can hold credentials, so it exists only in the page and in
//! the body of a POST.

use crate::form::Form;
use crate::live::is_access_denied;
use crate::offload::offload;
use crate::pages::configuration::{active, stored};
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::edit::{EditPage, ORIGIN, Review, allows};
use crate::view::editor::{Feedback, TEXT, TITLE, TOO_LARGE, URL, editor, fits};
use ha_config_edit::{FILE, changed_lines, with_endings_of};
use ha_core::state::trust::Access;
use ha_proto::control::{ApplyRequest, ConfigVersion};
use http::StatusCode;
use tonic::{Code, Status};

/// The field with the version that somebody else applied while the draft was open.
const OVERTAKEN_BY: &str = "overtaken_by";

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    if !allows(request.caller.frame(TITLE, ""), Access::Admin) {
        return Err(Status::permission_denied(
            "Your access is read-only. Sign in to make changes.",
        ));
    }
    let active = active(request).await?;
    if !fits(&active.text) {
        return Err(Status::failed_precondition(TOO_LARGE));
    }
    let mut state = Form::default();
    state.set("version", active.version.to_string());
    state.set(TEXT, active.text);
    // The navigation marks the editor itself, which would hide that the change is complete.
    let origin = match request.form.get(ORIGIN) {
        "" => "/settings",
        named => named,
    };
    state.set(ORIGIN, origin);
    Ok(Draft { request, state }.editor(StatusCode::OK, Feedback::None))
}

pub async fn submit(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let state = request.form.clone();
    let mut draft = Draft { request, state };
    match draft.submit().await {
        Ok(answer) => Ok(answer),
        Err(error) if is_access_denied(&error) => Err(error),
        // The change may have taken effect, which only the same request can find out.
        Err(error) if draft.is_confirmed() && error.code() != Code::FailedPrecondition => {
            let retry = draft.page().retry(error.message());
            Ok(response::page(status_of(&error), retry))
        }
        Err(error) => Ok(draft.editor(status_of(&error), Feedback::Failure(error.message()))),
    }
}

struct Draft<'a> {
    request: &'a PageRequest<'a>,
    state: Form,
}

impl Draft<'_> {
    fn page(&self) -> EditPage<'_> {
        EditPage {
            frame: self.request.caller.frame(TITLE, URL),
            action: URL.to_owned(),
            state: &self.state,
        }
    }

    fn editor(&self, status: StatusCode, feedback: Feedback<'_>) -> HttpResponse {
        response::page(status, editor(&self.page(), feedback))
    }

    fn is_confirmed(&self) -> bool {
        self.state.get("step") == "apply"
    }

    async fn submit(&mut self) -> Result<HttpResponse, Status> {
        if self.state.get("step") == "back" {
            return Ok(self.editor(StatusCode::OK, Feedback::None));
        }
        let typed = self.state.exact(TEXT).to_owned();
        if !fits(&typed) {
            return Ok(self.editor(StatusCode::PAYLOAD_TOO_LARGE, Feedback::Failure(TOO_LARGE)));
        }
        let base = active(self.request).await?;
        let version = self.state.get("version").parse().unwrap_or(0);
        // The agent judges the version of an Apply, because it recalls one that has succeeded. It
        // takes 0 for any version.
        let is_judged_by_agent = self.is_confirmed() && version > 0;
        if version != base.version && !is_judged_by_agent {
            return self.outdated(version, base).await;
        }
        let (lines, text) = offload(move || {
            // A browser replaces every line ending.
            let text = with_endings_of(&base.text, &typed);
            (changed_lines(&base.text, &text), text)
        })
        .await?;
        let change = ApplyRequest {
            text,
            file: FILE.to_owned(),
            expect_version: version,
            asked: Some(self.request.asked()?),
            ..ApplyRequest::default()
        };
        let mut client = self.request.caller.client();
        let answer = if self.is_confirmed() {
            client.apply(change).await
        } else {
            client.diff(change).await
        };
        if matches!(&answer, Err(error) if error.code() == Code::FailedPrecondition) {
            let now = active(self.request).await?;
            if now.version != version {
                return self.outdated(version, now).await;
            }
        }
        let mut reply = answer?.into_inner();
        if !reply.problems.is_empty() {
            return Ok(self.editor(StatusCode::BAD_REQUEST, Feedback::Problems(&reply.problems)));
        }
        if self.is_confirmed() {
            return Ok(response::see_other(&self.page().applied_url()));
        }
        if reply.changes.is_empty() && !lines.is_empty() {
            let why = "Comments and layout are stored only together with a changed setting.";
            reply.warnings.push(why.to_owned());
        }
        if let Ok(other) = self.state.get(OVERTAKEN_BY).parse::<u64>() {
            reply.warnings.push(format!(
                "Version {other} was applied while you were editing. Check that the changes below do not undo it."
            ));
        }
        self.state.set("id", self.request.new_id()?);
        let review = Review {
            title: TITLE,
            reply: &reply,
            summary: &[],
            lines: &lines,
            test: None,
            has_form: true,
        };
        Ok(response::page(StatusCode::OK, self.page().review(&review)))
    }

    /// Shows what has changed since the draft's `version`, and bases the draft on the active one.
    async fn outdated(&mut self, version: u64, now: ConfigVersion) -> Result<HttpResponse, Status> {
        // The draft's version may no longer be retained.
        let before = stored(self.request, version).await.ok();
        let text = now.text.clone();
        let lines = offload(move || before.map(|old| changed_lines(&old.text, &text))).await?;
        self.state.set("version", now.version.to_string());
        self.state.set(OVERTAKEN_BY, now.version.to_string());
        let feedback = Feedback::Outdated(&now, lines.as_deref());
        Ok(self.editor(StatusCode::CONFLICT, feedback))
    }
}
