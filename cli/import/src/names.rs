//! Produces valid `cluster.toml` names: 1 to 63 letters, digits, `-`, `_` or `.`, not starting with
//! `-`.

use std::collections::BTreeSet;

const CHARS_MAX: usize = 63;

/// Returns the closest valid name.
pub(crate) fn clean(name: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let chars = name.chars().map(|c| if plain(c) { c } else { '-' });
    let text: String = chars.skip_while(|c| *c == '-').take(CHARS_MAX).collect();
    if text.is_empty() {
        "unnamed".to_owned()
    } else {
        text
    }
}

/// Hands out unique names.
#[derive(Debug, Default)]
pub(crate) struct NameAllocator(BTreeSet<String>);

impl NameAllocator {
    /// Returns the name, with a numeric suffix if it is already taken.
    pub(crate) fn allocate(&mut self, wanted: &str) -> String {
        let wanted = clean(wanted);
        if self.0.insert(wanted.clone()) {
            return wanted;
        }
        // There is one candidate per existing name, so one of them is free.
        for number in 2..=self.0.len() + 1 {
            let suffix = format!("-{number}");
            let chars = CHARS_MAX - suffix.len();
            let name: String = wanted.chars().take(chars).chain(suffix.chars()).collect();
            if self.0.insert(name.clone()) {
                return name;
            }
        }
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_valid_and_unique() {
        for (name, clean_name) in [
            ("paragon", "paragon"),
            ("a:b/c", "a-b-c"),
            ("--x", "x"),
            ("Drücker", "Dr-cker"),
            ("", "unnamed"),
        ] {
            assert_eq!(clean(name), clean_name);
        }
        assert_eq!(clean(&"x".repeat(100)).len(), 63);
        let mut names = NameAllocator::default();
        let long = "y".repeat(70);
        let given = [
            names.allocate("a"),
            names.allocate("a"),
            names.allocate("a"),
            names.allocate(&long),
            names.allocate(&long),
        ];
        assert_eq!(given[..3], ["a", "a-2", "a-3"]);
        assert!(given[4].len() == 63 && given[4].ends_with("y-2"));
    }
}
