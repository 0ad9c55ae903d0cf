//! Lists, adds, changes and removes users.

use super::account::check_new_password;
use crate::form::Form;
use crate::request::PageRequest;
use crate::response::{self, HttpResponse, status_of};
use crate::view::fields::{FieldError, Fields};
use crate::view::users::{self as view, Job};
use ha_core::state::trust::Access;
use ha_proto::control::{RemoveUserRequest, SetUserRequest, UsersRequest};
use ha_proto::{FORCE, HINT};
use http::StatusCode;
use tonic::{Code, Status};

pub async fn list(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let reply = request.caller.client().users(UsersRequest {}).await?;
    let (frame, done) = (
        request.caller.frame("Users", "/users"),
        job(request.form.get("done")).ok(),
    );
    Ok(response::page(
        StatusCode::OK,
        view::list(frame, reply.get_ref(), done),
    ))
}

pub async fn show(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (job, mut values) = (job(&request.parts.concat())?, Form::default());
    if job == Job::Password && is_own(request) {
        return Ok(response::see_other("/account"));
    }
    if job != Job::Add {
        values.set("name", request.form.get("name"));
        for (field, value) in permissions(request).await? {
            values.set(field, &value);
            values.set(&format!("old_{field}"), value);
        }
    }
    page(
        request,
        job,
        StatusCode::OK,
        Fields {
            values: &values,
            errors: &[],
        },
    )
}

/// The user's current values for the fields of the role form.
async fn permissions(request: &PageRequest<'_>) -> Result<[(&'static str, String); 2], Status> {
    let reply = request.caller.client().users(UsersRequest {}).await?;
    let mut users = reply.into_inner().users.into_iter();
    let user = users.find(|user| user.name == request.form.get("name"));
    let user = user.ok_or_else(|| Status::not_found("This user does not exist."))?;
    let history = if user.journal { "1" } else { "" };
    Ok([("role", user.role), ("history", history.to_owned())])
}

/// An untouched field is not saved, so a form in which one is out of date would report a success
/// that differs from what it shows. Refuses such a form, and bases it on the current values.
async fn rebase(request: &PageRequest<'_>, form: &mut Form) -> Result<(), Status> {
    let mut changes = Vec::new();
    for (field, now) in permissions(request).await? {
        let old = format!("old_{field}");
        if form.get(field) == form.get(&old) && form.get(field) != now {
            changes.push(match (field, now.as_str()) {
                ("role", role) => format!("now has the role {role}"),
                (_, "") => "can no longer read the connection history".to_owned(),
                _ => "can now read the connection history".to_owned(),
            });
            form.set(&old, now);
        }
    }
    if changes.is_empty() {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "Nothing was saved, because this form was out of date: the user {}. Check the values below, and send the form again to save them.",
        changes.join(" and ")
    )))
}

pub async fn submit(request: &PageRequest<'_>) -> Result<HttpResponse, Status> {
    let (job, mut values) = (job(&request.parts.concat())?, request.form.clone());
    let (mut status, mut errors) = (StatusCode::BAD_REQUEST, validate(request, job));
    if errors.is_empty() {
        let Err(error) = execute(request, job, &mut values).await else {
            return Ok(match is_own(request) {
                true => response::see_other("/sign-in?changed=1"),
                false => response::see_other(&format!("/users?done={}", job.word())),
            });
        };
        if error.code() == Code::Unauthenticated {
            return Err(error);
        }
        status = status_of(&error);
        errors.push(explain(&error));
    }
    page(
        request,
        job,
        status,
        Fields {
            values: &values,
            errors: &errors,
        },
    )
}

/// Replaces the refusals whose remedy is an option of the command line.
fn explain(error: &Status) -> FieldError {
    let needs_force = error.metadata().get(HINT).is_some_and(|hint| hint == FORCE);
    match error.code() {
        Code::AlreadyExists => FieldError::new(
            "name",
            "A user already has this name, perhaps with other capital letters. Choose another name.",
        ),
        Code::NotFound => FieldError::new("", "This user no longer exists."),
        _ if needs_force => FieldError::new(
            "",
            "This is the last local admin, and nobody else can sign in as an admin while the domain controllers are down. Add another local admin first.",
        ),
        _ => FieldError::new("", error.message()),
    }
}

/// Admins cannot demote or remove themselves, so the last one cannot lose access by accident.
fn validate(request: &PageRequest<'_>, job: Job) -> Vec<FieldError> {
    let (form, is_own) = (request.form, is_own(request));
    let refusal = match job {
        Job::Add if !ha_config::agent_file::is_name(form.get("name")) => Some((
            "name",
            "Use 1 to 63 letters (A-Z, a-z), digits, hyphens, underscores or dots.",
        )),
        Job::Role if is_own && form.get("role") != Access::Admin.word() => Some((
            "role",
            "You cannot give up your own admin role. Another admin can change it.",
        )),
        // The request would remove a local user, whose name never has a domain.
        Job::SignOut if !form.get("name").contains('@') => {
            Some(("", "This is not a domain account."))
        }
        Job::Password if is_own => Some(("", "Change your own password on your account page.")),
        Job::Remove | Job::SignOut if is_own => Some((
            "",
            "You cannot remove yourself. Another admin can remove you.",
        )),
        _ => None,
    };
    let mut errors = Vec::from_iter(refusal.map(|(field, why)| FieldError::new(field, why)));
    if matches!(job, Job::Add | Job::Password) {
        errors.extend(check_new_password(request, request.form.get("name")));
    }
    errors
}

async fn execute(request: &PageRequest<'_>, job: Job, form: &mut Form) -> Result<(), Status> {
    if job == Job::Role {
        rebase(request, form).await?;
        // Saving would sign the user out.
        if changed(form, "role").is_none() && changed(form, "history").is_none() {
            return Err(Status::invalid_argument(
                "Nothing was saved, because the user already has these permissions.",
            ));
        }
    }
    let (form, mut client) = (&*form, request.caller.client());
    let (name, asked) = (form.get("name").to_owned(), Some(request.asked()?));
    if matches!(job, Job::Remove | Job::SignOut) {
        let remove = RemoveUserRequest {
            name,
            asked,
            ..Default::default()
        };
        return client.remove_user(remove).await.map(drop);
    }
    let mut set = SetUserRequest {
        name,
        asked,
        create: job == Job::Add,
        ..Default::default()
    };
    if job != Job::Password {
        // An untouched field is not sent, so that it cannot undo another admin's change.
        set.role = changed(form, "role").unwrap_or_default().to_owned();
        set.journal = changed(form, "history").map(|new| !new.is_empty());
    }
    if job != Job::Role {
        set.password = form.exact("password").to_owned();
    }
    client.set_user(set).await.map(drop)
}

/// The value of a field, unless it is the one that the form began with.
fn changed<'a>(form: &'a Form, field: &str) -> Option<&'a str> {
    Some(form.get(field)).filter(|new| *new != form.get(&format!("old_{field}")))
}

fn job(word: &str) -> Result<Job, Status> {
    let found = Job::ALL.into_iter().find(|job| job.word() == word);
    found.ok_or_else(|| Status::not_found("This page does not exist."))
}

fn is_own(request: &PageRequest<'_>) -> bool {
    request.caller.visitor.is_user(request.form.get("name"))
}

fn page(
    request: &PageRequest<'_>,
    job: Job,
    status: StatusCode,
    fields: Fields<'_>,
) -> Result<HttpResponse, Status> {
    // Another attempt needs a new id, because the cluster remembers a refusal too.
    let id = request.new_id()?;
    let frame = request.caller.frame(job.label(), "/users");
    Ok(response::page(status, view::form(frame, job, fields, &id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_no_option_of_the_command_line() {
        let mut last_admin = Status::failed_precondition("add --force");
        last_admin
            .metadata_mut()
            .insert(HINT, FORCE.parse().unwrap());
        for (error, field, words) in [
            (
                Status::already_exists("add --replace"),
                "name",
                "another name",
            ),
            (Status::not_found("add --web"), "", "no longer exists"),
            (last_admin, "", "last local admin"),
        ] {
            let shown = explain(&error);
            assert_eq!(shown.field, field);
            assert!(
                shown.message.contains(words) && !shown.message.contains("--"),
                "{shown:?}"
            );
        }
    }
}
