//! Lists names in a sentence.

use std::collections::BTreeSet;

/// The names that a sentence lists.
pub(crate) const NAMES_MAX: usize = 4;

/// Sorts and joins distinct names: `node-1, node-2 and node-3`.
pub(crate) fn listed<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> String {
    let names: BTreeSet<String> = names.into_iter().map(|n| n.as_ref().to_owned()).collect();
    let mut names = Vec::from_iter(names);
    if names.len() > NAMES_MAX {
        let others = names.split_off(NAMES_MAX - 1).len();
        names.push(format!("{others} others"));
    }
    match names.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => names.concat(),
    }
}
