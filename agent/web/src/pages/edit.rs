//! Edits the configuration in three steps: a form, a review of the difference, and `Apply`.

mod directory;
mod held;
mod state;
mod text;

use super::configuration;
use crate::form::{Form, encoded};
use crate::live::is_access_denied;
use crate::offload::offload;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::directory::{TEST_PASSWORD, test_result};
use crate::view::edit::{EditPage, ORIGIN, Review};
use crate::view::fields::FieldError;
use crate::view::{templates, timing};
use ha_config_edit::{
    EditError, EditForm, Edited, FILE, Input, Job, Members, Place, SECRET_FIELDS, Setting, Values,
    plan_directory_test,
};
use ha_proto::control::{
    ApplyReply, ApplyRequest, ConfigVersion, RemoveSecretRequest, SetSecretRequest, StatusRequest,
};
use http::StatusCode;
use maud::Html;
use std::sync::Arc;
use tonic::{Code, Status};

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    if request.parts[0] == "text" {
        return text::show(request).await;
    }
    if request.parts[0] == "service"
        && ["name", "profile"]
            .iter()
            .all(|key| request.form.get(key).is_empty())
    {
        let frame = request.caller.frame("Add a service", "/");
        return Ok(response::page(StatusCode::OK, templates::tiles(frame)));
    }
    let keys = ["backend", "name", "profile", "remove"].into_iter();
    let given = keys.filter(|key| !request.form.get(key).is_empty());
    let query =
        Vec::from_iter(given.map(|key| format!("{key}={}", encoded(request.form.get(key)))));
    let mut state = Form::default();
    state.set("target", query.join("&"));
    state.set(ORIGIN, request.form.get(ORIGIN));
    let mut edit = Edit::new(request, state)?;
    let base = edit.load().await?;
    state::rebase(&mut edit.state, &base.form, base.active.version);
    match base.form.fields.is_empty() {
        true => edit.proceed(base).await,
        false => Ok(edit.form(StatusCode::OK, &base, &[])),
    }
}

pub async fn submit(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    if request.parts[0] == "text" {
        return text::submit(request).await;
    }
    let mut edit = Edit::new(request, state::with_ticked(&held::conceal(request)?))?;
    match edit.submit().await {
        // Another attempt cannot help with these.
        Err(error) if is_access_denied(&error) || error.code() == Code::NotFound => Err(error),
        Err(error) => Ok(response::page(
            status_of(&error),
            edit.page().retry(error.message()),
        )),
        answer => answer,
    }
}

fn missing_target() -> Status {
    Status::not_found(
        "The service, server or channel does not exist. It may have been removed in the meantime.",
    )
}

/// The active configuration, and the job's form for it.
struct Base {
    active: ConfigVersion,
    members: Members,
    form: EditForm,
}

enum Failure {
    Input(Vec<EditError>),
    Request(Status),
}

impl From<Vec<EditError>> for Failure {
    fn from(errors: Vec<EditError>) -> Failure {
        Failure::Input(errors)
    }
}

struct Edit<'a> {
    request: &'a PageRequest<'a>,
    job: Job,
    /// The fields of the HTML form, without secrets.
    state: Form,
}

impl<'a> Edit<'a> {
    fn new(request: &'a PageRequest<'a>, mut state: Form) -> Result<Self, Status> {
        // A domain password serves one request, and is neither held nor sent back.
        state.remove(TEST_PASSWORD);
        let job = state::job(&request.parts[0], &Form::read(state.get("target")))?;
        // A label gives the server other names, so its page will no longer exist.
        if matches!(job, Job::ChangeServer { .. }) && !state.get("label").is_empty() {
            state.remove(ORIGIN);
        }
        Ok(Edit {
            request,
            job,
            state,
        })
    }

    fn page(&self) -> EditPage<'_> {
        let home = match self.job {
            Job::ChangeSetting(Setting::Backups) => "/tools",
            Job::ChangeSetting(_) => "/settings",
            _ if self.job.concerns_channel() => "/alerts",
            _ => "/",
        };
        EditPage {
            frame: self.request.caller.frame("Edit", home),
            action: format!("/edit/{}", self.request.parts[0]),
            state: &self.state,
        }
    }

    fn form(&self, status: StatusCode, base: &Base, errors: &[FieldError]) -> HttpResponse {
        let has_secret = |name: &str| !self.state.get(held::field(name)).is_empty();
        response::page(
            status,
            self.page().form(&self.job, &base.form, errors, has_secret),
        )
    }

    fn invalid(&mut self, base: &Base, errors: Vec<EditError>) -> HttpResponse {
        let located = |error: EditError| match error.place {
            Place::Field(name) => FieldError::new(name, error.message),
            Place::Target | Place::Form => FieldError::new("", error.message),
        };
        let errors: Vec<FieldError> = errors.into_iter().map(located).collect();
        for error in errors.iter().filter(|e| SECRET_FIELDS.contains(&&*e.field)) {
            self.state.set(held::field(&error.field), "");
        }
        self.form(StatusCode::BAD_REQUEST, base, &errors)
    }

    fn is_confirmed(&self) -> bool {
        self.state.get("step") == "apply"
    }

    async fn load(&self) -> Result<Arc<Base>, Status> {
        let status = self
            .request
            .caller
            .client()
            .status(StatusRequest {})
            .await?
            .into_inner();
        let active = configuration::stored(self.request, status.config_version).await?;
        let labels = status.nodes.iter().flat_map(|n| n.labels.clone()).collect();
        let members = Members::new(
            status.nodes.into_iter().map(|n| (n.name, n.role)),
            status
                .servers
                .into_iter()
                .map(|s| [s.backend, s.server, s.node]),
        )
        .with_labels(labels);
        let job = self.job.clone();
        let read = move || match job.form(&active.text, &members) {
            Ok(form) => Ok(Arc::new(Base {
                active,
                members,
                form,
            })),
            Err(error) if error.place == Place::Target => Err(missing_target()),
            Err(error) => Err(Status::failed_precondition(error.message)),
        };
        offload(read).await?
    }

    async fn submit(&mut self) -> Result<HttpResponse, Status> {
        let base = self.load().await?;
        if self.state.get("version").parse() != Ok(base.active.version) {
            return self.outdated(&base).await;
        }
        match self.state.get("step") {
            "back" => Ok(self.form(StatusCode::OK, &base, &[])),
            _ => self.proceed(base).await,
        }
    }

    /// Whether this repeats an Apply that has succeeded.
    async fn is_applied(&self, base: &Base) -> Result<bool, Status> {
        if !self.is_confirmed() {
            return Ok(false);
        }
        // The agent recalls the result of a repeated request before it reads the text. It refuses
        // the empty text of any other.
        let (mut client, recall) = (self.request.caller.client(), self.apply_request(base, "")?);
        match client.apply(recall).await {
            Ok(reply) => Ok(reply.get_ref().problems.is_empty()),
            Err(error) if error.code() == Code::FailedPrecondition => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Answers a form whose version is no longer active.
    async fn outdated(&mut self, base: &Base) -> Result<HttpResponse, Status> {
        if self.is_applied(base).await? {
            return Ok(self.done());
        }
        let ConfigVersion { version, by, .. } = &base.active;
        let mut errors = state::rebase(&mut self.state, &base.form, *version);
        let message = format!(
            "The configuration changed while this form was open: {by} applied version {version}. Your input is kept. Review the change again."
        );
        errors.push(FieldError::new("", message));
        Ok(self.form(StatusCode::CONFLICT, base, &errors))
    }

    fn values(&self, form: &EditForm) -> Result<Values, Vec<EditError>> {
        let (mut values, mut lost) = (Values::new(), Vec::new());
        for field in &form.fields {
            let value = match self.state.get(held::field(field.name)) {
                key if field.input == Input::Secret && !key.is_empty() => {
                    held::get(self.request, key)
                }
                _ => Some(self.state.get(field.name).to_owned()),
            };
            let Some(value) = value else {
                lost.push(EditError {
                    place: Place::Field(field.name),
                    message: "Enter this again: it is not kept through a failover or a long pause."
                        .to_owned(),
                });
                continue;
            };
            values.insert(field.name.to_owned(), value);
        }
        if lost.is_empty() {
            Ok(values)
        } else {
            Err(lost)
        }
    }

    async fn edit(&self, base: &Arc<Base>) -> Result<Edited, Failure> {
        let [a, b, c, d, ..] = self.request.host.digest(self.state.get("id").as_bytes());
        let random = u32::from_be_bytes([a, b, c, d]);
        let values = self.values(&base.form)?;
        let job = self.job.clone();
        let from = base.clone();
        let edit = move || job.edit(&from.active.text, &from.members, &values, random);
        Ok(offload(edit).await.map_err(Failure::Request)??)
    }

    /// Runs the test sign-in before a review, and requires its success before an Apply.
    async fn edit_directory(
        &mut self,
        base: &Arc<Base>,
    ) -> Result<(Edited, Option<Html>), Failure> {
        directory::clean_ca(&mut self.state)?;
        let mut result = None;
        if !self.is_confirmed() {
            let values = self.values(&base.form)?;
            let from = base.clone();
            let plan = move || plan_directory_test(&from.active.text, &from.members, &values);
            let (settings, groups) = offload(plan).await.map_err(Failure::Request)??;
            result = Some(directory::test(self.request, &mut self.state, settings, groups).await?);
        }
        self.job = Job::ChangeSetting(Setting::Directory(directory::found_sids(&self.state)));
        let edited = self.edit(base).await?;
        let Some(result) = result else {
            directory::require_tested(self.request, &edited)?;
            return Ok((edited, None));
        };
        let success = directory::accept(self.request, &mut self.state, &edited, &result)?;
        Ok((edited, Some(test_result(&success, &result.unusable))))
    }

    /// Makes the edit, and shows its review or, once that is confirmed, applies it.
    async fn proceed(&mut self, base: Arc<Base>) -> Result<HttpResponse, Status> {
        if !self.is_confirmed() {
            self.state.set("id", self.request.new_id()?);
        }
        // A concurrent Apply of the same review forgets the secret when it succeeds.
        if self.values(&base.form).is_err() && self.is_applied(&base).await? {
            return Ok(self.done());
        }
        let outcome = if matches!(self.job, Job::ChangeSetting(Setting::Directory(_))) {
            self.edit_directory(&base).await
        } else {
            self.edit(&base).await.map(|edited| (edited, None))
        };
        let (edited, test) = match outcome {
            Ok(outcome) => outcome,
            Err(Failure::Input(errors)) if errors.iter().any(|e| e.place == Place::Target) => {
                return Err(missing_target());
            }
            Err(Failure::Input(errors)) => return Ok(self.invalid(&base, errors)),
            Err(Failure::Request(error)) => return Err(error),
        };
        let reply = match self.send(&base, &edited).await {
            Err(error) if error.code() == Code::FailedPrecondition => {
                let now = self.load().await?;
                if now.active.version != base.active.version {
                    return self.outdated(&now).await;
                }
                return Ok(self.form(
                    status_of(&error),
                    &base,
                    &[FieldError::new("", error.message())],
                ));
            }
            reply => reply?,
        };
        if !reply.problems.is_empty() {
            let errors = reply
                .problems
                .iter()
                .map(|p| base.form.locate(&p.key, &p.found, &p.remedy));
            return Ok(self.invalid(&base, errors.collect()));
        }
        if self.is_confirmed() {
            return Ok(self.done());
        }
        let review = Review {
            title: &base.form.title,
            reply: &ApplyReply {
                notes: edited.notes_with(&reply.notes),
                ..reply
            },
            summary: &edited.summary,
            lines: &edited.lines,
            test,
            has_form: !base.form.fields.is_empty(),
        };
        Ok(response::page(StatusCode::OK, self.page().review(&review)))
    }

    fn apply_request(&self, base: &Base, text: &str) -> Result<ApplyRequest, Status> {
        Ok(ApplyRequest {
            text: text.to_owned(),
            file: FILE.to_owned(),
            expect_version: base.active.version,
            asked: Some(self.request.asked()?),
            ..ApplyRequest::default()
        })
    }

    async fn send(&self, base: &Base, edited: &Edited) -> Result<ApplyReply, Status> {
        let (mut client, change) = (
            self.request.caller.client(),
            self.apply_request(base, &edited.text)?,
        );
        if !self.is_confirmed() {
            return Ok(client.diff(change).await?.into_inner());
        }
        for secret in &edited.secrets {
            let (name, value) = (secret.name.clone(), secret.value.clone().into_bytes());
            client
                .set_secret(SetSecretRequest {
                    name,
                    value,
                    ..Default::default()
                })
                .await?;
        }
        let reply = client.apply(change).await.map(tonic::Response::into_inner);
        // After any other error, the change may still take effect and need its secret.
        let is_refused = match &reply {
            Ok(reply) => !reply.problems.is_empty(),
            Err(error) => error.code() == Code::FailedPrecondition,
        };
        for secret in edited.secrets.iter().filter(|_| is_refused) {
            // If this fails, the leader removes the secret later.
            let name = secret.name.clone();
            client
                .remove_secret(RemoveSecretRequest {
                    name,
                    ..Default::default()
                })
                .await
                .ok();
        }
        reply
    }

    fn done(&self) -> HttpResponse {
        for name in SECRET_FIELDS {
            held::forget(self.state.get(held::field(name)));
        }
        if self.job == Job::ChangeSetting(Setting::Timing) {
            return response::see_other(timing::URL);
        }
        response::see_other(&self.page().applied_url())
    }
}
