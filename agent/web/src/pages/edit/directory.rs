//! The test sign-in between the form for Active Directory and its review.
//!
//! The review carries the test's result in hidden fields. Any node can therefore apply it after a
//! failover, and no node keeps the password.

use crate::form::Form;
use crate::host::{DirectoryTest, DirectoryTestError, DirectoryTestResult};
use crate::request::PageRequest;
use crate::view::directory::{TEST_NAME, TEST_PASSWORD};
use ha_config_edit::{EditError, Edited, GroupSids, Place};
use ha_core::model::directory::{Directory, Sid};

/// The hidden field with the SIDs that the test has found.
const SIDS: &str = "sids";
/// The hidden field with a keyed digest of the configuration that has passed the test.
const TESTED: &str = "tested";

fn error(place: Place, message: impl Into<String>) -> Vec<EditError> {
    vec![EditError {
        place,
        message: message.into(),
    }]
}

/// Keeps only the certificates of an uploaded file, because it may also contain a private key.
pub fn clean_ca(state: &mut Form) -> Result<(), Vec<EditError>> {
    if state.get("ca").is_empty() {
        return Ok(());
    }
    let cleaned = ha_certificates::chain(state.get("ca").as_bytes());
    let former = state.get("was.ca").to_owned();
    state.set("ca", cleaned.clone().unwrap_or(former));
    cleaned
        .map(drop)
        .map_err(|why| error(Place::Field("ca"), why.to_string()))
}

/// Signs in with the test account, and notes the SIDs of `groups` in `state`.
pub async fn test(
    request: &PageRequest<'_>,
    state: &mut Form,
    settings: Directory,
    groups: Vec<String>,
) -> Result<DirectoryTestResult, Vec<EditError>> {
    let name = request.form.get(TEST_NAME).to_owned();
    if !name.contains(['@', '\\']) {
        let message = format!(
            "enter a domain account, such as j.smith@{}",
            settings.domain
        );
        return Err(error(Place::Field(TEST_NAME), message));
    }
    let password = request.form.exact(TEST_PASSWORD).to_owned();
    if password.is_empty() {
        return Err(error(
            Place::Field(TEST_PASSWORD),
            "enter the password for each test",
        ));
    }
    let test = DirectoryTest {
        settings,
        name,
        password,
        groups: groups.clone(),
    };
    let caller = request.caller;
    let result = request
        .host
        .test_directory(caller.from, &caller.visitor, test)
        .await;
    let result = result.map_err(|why| explain(request.host.node(), why))?;
    let pairs = groups.iter().zip(&result.groups);
    let found = Vec::from_iter(pairs.filter_map(|(name, sid)| Some((name, &sid.as_ref()?.0))));
    state.set(SIDS, serde_json::json!(found).to_string());
    Ok(result)
}

fn explain(node: &str, why: DirectoryTestError) -> Vec<EditError> {
    match why {
        DirectoryTestError::Untrusted(reasons) => error(
            Place::Field("ca"),
            format!(
                "The password was not sent, because {node} does not trust the controller's certificate ({reasons}). On a domain controller, open `certlm.msc`, and export the CA that issued the controller's certificate, from Intermediate or Trusted Root Certification Authorities. Then choose that file here."
            ),
        ),
        DirectoryTestError::InvalidName => error(
            Place::Field(TEST_NAME),
            "enter a valid account name, such as j.smith@example.org or EXAMPLE\\j.smith",
        ),
        DirectoryTestError::Throttled => error(
            Place::Field(TEST_PASSWORD),
            "too many failed sign-ins, so the password was not checked: wait about 30 minutes, or test with another account",
        ),
        DirectoryTestError::Refused(reason) => error(Place::Field(TEST_PASSWORD), reason),
        DirectoryTestError::Other(status) => error(Place::Form, status.message()),
    }
}

pub fn found_sids(state: &Form) -> GroupSids {
    let pairs: Vec<(String, String)> = serde_json::from_str(state.get(SIDS)).unwrap_or_default();
    pairs
        .into_iter()
        .filter_map(|(name, sid)| Some((name, Sid::parse(&sid)?)))
        .collect()
}

/// Marks the edit as tested if it gives the test account a role. Returns the text for the review.
pub fn accept(
    request: &PageRequest<'_>,
    state: &mut Form,
    edited: &Edited,
    result: &DirectoryTestResult,
) -> Result<String, Vec<EditError>> {
    let account = &result.account;
    let role = edited
        .directory
        .as_ref()
        .and_then(|d| d.role_of(&result.member_of));
    let Some((access, _)) = role else {
        let message = format!(
            "the password is correct, but {account} is in none of these groups: check the groups, or test with one of their members"
        );
        return Err(error(Place::Field(TEST_NAME), message));
    };
    state.set(TESTED, digest(request, edited));
    Ok(format!(
        "The test sign-in succeeded: {account} gets the {} role.",
        access.word()
    ))
}

pub fn require_tested(request: &PageRequest<'_>, edited: &Edited) -> Result<(), Vec<EditError>> {
    if request.form.get(TESTED) == digest(request, edited) {
        return Ok(());
    }
    Err(error(
        Place::Field(TEST_PASSWORD),
        "these settings need a test sign-in before you can apply them",
    ))
}

fn digest(request: &PageRequest<'_>, edited: &Edited) -> String {
    request.host.submission_id(TESTED, &edited.text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_test_has_its_remedy_at_the_right_field() {
        for (why, field, words) in [
            (DirectoryTestError::InvalidName, TEST_NAME, "such as"),
            (DirectoryTestError::Throttled, TEST_PASSWORD, "30 minutes"),
        ] {
            let error = explain("node-1", why).remove(0);
            assert_eq!(error.place, Place::Field(field));
            assert!(error.message.contains(words), "{}", error.message);
        }
    }
}
