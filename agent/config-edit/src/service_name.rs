//! Derives the identifier and the display names of a new service from the name that a user typed.

use crate::draft::Draft;
use crate::form::{Place, Result};
use ha_config::cluster_file::DISPLAY_NAME_MAX;
use ha_config::is_name;

/// Leaves room for the suffixes that a template with several backends adds.
const DERIVED_MAX: usize = 40;

/// A name that is a valid identifier stays as it is, because scripts rely on that.
pub fn identifier(draft: &Draft, typed: &str) -> Result<String> {
    if is_name(typed) {
        return Ok(typed.to_owned());
    }
    if typed.chars().count() > DISPLAY_NAME_MAX || !typed.contains(char::is_alphanumeric) {
        return Err(Place::Field("name").error(format!(
            "enter up to {DISPLAY_NAME_MAX} characters, with at least one letter or digit"
        )));
    }
    let words = typed.split(|c: char| !c.is_ascii_alphanumeric());
    let mut derived = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
    derived.truncate(DERIVED_MAX);
    if !derived.is_empty() {
        return Ok(derived.trim_end_matches('-').to_ascii_lowercase());
    }
    // The name has no Latin letter.
    let taken = &draft.config.frontends;
    let mut numbered = (1..=taken.len() + 1).map(|n| format!("service-{n}"));
    let free = numbered.find(|name| taken.iter().all(|f| !f.name.starts_with(name.as_str())));
    Ok(free.unwrap_or_default())
}

/// The display name of one of several frontends, which the template calls `part`.
pub fn of_part(typed: &str, part: &str) -> String {
    let room = DISPLAY_NAME_MAX.saturating_sub(part.chars().count() + 2);
    format!("{typed:.room$}: {part}")
}
