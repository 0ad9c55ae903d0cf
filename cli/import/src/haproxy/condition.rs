//! Evaluates `.if` conditions: predicates with `!`, `&&`, `||` and parentheses.
//!
//! The HAProxy binary is not available, so the newest version with every feature is assumed.

use std::cell::Cell;

/// Maximum nesting of parentheses and `!`.
const DEPTH_MAX: usize = 32;

/// The value of a condition, and whether it depends on HAProxy's assumed version or features.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Evaluation {
    pub is_true: bool,
    pub assumed: bool,
}

struct ConditionParser<'a> {
    rest: &'a str,
    is_set: &'a dyn Fn(&str) -> bool,
    assumed: &'a Cell<bool>,
}

/// Returns `None` if the condition is invalid. `is_set` tests whether a variable is defined.
pub(crate) fn evaluate(text: &str, is_set: &dyn Fn(&str) -> bool) -> Option<Evaluation> {
    let assumed = Cell::new(false);
    let mut parser = ConditionParser {
        rest: text.trim(),
        is_set,
        assumed: &assumed,
    };
    if parser.rest.is_empty() {
        return Some(Evaluation {
            is_true: false,
            assumed: false,
        });
    }
    let is_true = parser.any(0)?;
    parser.rest.trim().is_empty().then_some(Evaluation {
        is_true,
        assumed: assumed.get(),
    })
}

impl ConditionParser<'_> {
    fn skip(&mut self, symbol: &str) -> bool {
        let rest = self.rest.trim_start().strip_prefix(symbol);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn any(&mut self, depth: usize) -> Option<bool> {
        let mut is_true = self.all(depth)?;
        while self.skip("||") {
            is_true |= self.all(depth)?;
        }
        Some(is_true)
    }

    fn all(&mut self, depth: usize) -> Option<bool> {
        let mut is_true = self.one(depth)?;
        while self.skip("&&") {
            is_true &= self.one(depth)?;
        }
        Some(is_true)
    }

    fn one(&mut self, depth: usize) -> Option<bool> {
        if depth > DEPTH_MAX {
            return None;
        }
        if self.skip("!") {
            return self.one(depth + 1).map(|is_true| !is_true);
        }
        if self.skip("(") {
            let is_true = self.any(depth + 1)?;
            return self.skip(")").then_some(is_true);
        }
        let rest = self.rest.trim_start();
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let end = rest.find(|c| !plain(c)).unwrap_or(rest.len());
        let (name, tail) = rest.split_at(end);
        self.rest = tail;
        if let Ok(number) = name.parse::<u64>() {
            return Some(number != 0);
        }
        let (arguments, tail) = tail.strip_prefix('(')?.split_once(')')?;
        self.rest = tail;
        let mut arguments = arguments.split(',').map(|a| a.trim().trim_matches('"'));
        let (first, second) = (arguments.next()?, arguments.next());
        let assume = |is_true| {
            self.assumed.set(true);
            Some(is_true)
        };
        match (name, second) {
            ("defined", None) => Some((self.is_set)(first)),
            ("streq", Some(second)) => Some(first == second),
            ("strneq", Some(second)) => Some(first != second),
            ("strstr", Some(second)) => Some(first.contains(second)),
            ("feature" | "enabled" | "version_atleast" | "openssl_version_atleast", None) => {
                assume(true)
            }
            ("version_before" | "openssl_version_before", None) => assume(false),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_follow_the_haproxy_manual() {
        let is_set = |name: &str| name == "A";
        for (text, is_true, assumed) in [
            ("", Some(false), false),
            ("0", Some(false), false),
            ("12", Some(true), false),
            ("!0", Some(true), false),
            ("defined(A)", Some(true), false),
            ("defined(B)", Some(false), false),
            ("streq(yes,yes) && !streq(a,b)", Some(true), false),
            ("strneq(,yes)", Some(true), false),
            // && binds more tightly than ||.
            ("1 || 0 && 0", Some(true), false),
            ("(1 || 0) && 0", Some(false), false),
            (
                "feature(OPENSSL) && (streq(a,yes) || streq(yes,yes))",
                Some(true),
                true,
            ),
            ("version_before(2.4-dev19)", Some(false), true),
            ("nonsense", None, false),
            ("nonsense(1)", None, false),
            ("(1", None, false),
            ("1 1", None, false),
        ] {
            let result = evaluate(text, &is_set);
            assert_eq!(result.map(|j| j.is_true), is_true, "{text}");
            assert!(result.is_none_or(|j| j.assumed == assumed), "{text}");
        }
        assert_eq!(evaluate(&"(".repeat(100_000), &is_set), None);
        assert_eq!(evaluate(&"!".repeat(100_000), &is_set), None);
    }
}
