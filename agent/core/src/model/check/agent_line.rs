//! Parses the reply to an agent check (HAProxy's `check.c`; "agent-check" in its manual).
//!
//! The reply is one line of words separated by spaces, tabs or commas. Each word changes one
//! setting; the others keep their values.

use super::result::CheckResult;
use crate::model::AdminState;
use serde::Serialize;

/// The latest value of each setting that a server has reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AgentCheckState {
    /// In percent of the configured weight.
    pub weight: Option<u16>,
    pub maxconn: Option<u32>,
    pub admin: AdminState,
    /// The reason if the server reports that it is down.
    pub down: Option<String>,
}

/// The percentage that raises a weight of 1 to the highest weight. Larger ones count as this.
const PERCENT_MAX: u16 = 25_600;
/// The maximum number of bytes read from a reply.
pub const AGENT_LINE_MAX: usize = 1024;

impl AgentCheckState {
    /// Returns the state after `line`, or `None` if it has no known word. Unknown words are
    /// ignored, as in HAProxy.
    #[must_use]
    pub fn and(&self, line: &str) -> Option<AgentCheckState> {
        let line = line.split(['\r', '\n']).next().unwrap_or_default();
        let (words, why) = line.split_once('#').unwrap_or((line, ""));
        let mut state = self.clone();
        let mut understood = false;
        for word in words
            .split([' ', '\t', ',', '\x0c', '\x0b'])
            .filter(|w| !w.is_empty())
        {
            understood |= state.apply_word(&word.to_ascii_lowercase(), why.trim());
        }
        understood.then_some(state)
    }

    fn apply_word(&mut self, word: &str, why: &str) -> bool {
        match word {
            "up" => self.down = None,
            "down" | "fail" | "stopped" => {
                let why = if why.is_empty() { word } else { why };
                let plain = CheckResult::refused().with_text(why);
                self.down = Some(plain.text);
            }
            "ready" => self.admin = AdminState::Ready,
            "drain" => self.admin = AdminState::Drain,
            "maint" => self.admin = AdminState::Maintenance,
            other => return self.number(other),
        }
        true
    }

    fn number(&mut self, word: &str) -> bool {
        if let Some(n) = word.strip_prefix("maxconn:") {
            let reported = n.parse().ok();
            self.maxconn = reported.or(self.maxconn);
            return reported.is_some();
        }
        let word = word.strip_prefix("weight:").unwrap_or(word);
        let is_number = |n: &&str| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit());
        let digits = word.strip_suffix('%').filter(is_number);
        let reported = digits.map(|n| n.parse().unwrap_or(u16::MAX).min(PERCENT_MAX));
        self.weight = reported.or(self.weight);
        reported.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(lines: &[&str]) -> AgentCheckState {
        lines
            .iter()
            .fold(AgentCheckState::default(), |state, line| {
                state.and(line).unwrap_or(state)
            })
    }

    #[test]
    fn each_word_changes_one_thing_and_the_rest_stays() {
        let state = after(&["75%", "drain\t50%,maxconn:30\r\nup", "down #no paper\n"]);
        assert_eq!(
            state,
            AgentCheckState {
                weight: Some(50),
                maxconn: Some(30),
                admin: AdminState::Drain,
                down: Some("no paper".to_owned()),
            }
        );
        let state = after(&["maint stopped", "ready up"]);
        assert_eq!(state, AgentCheckState::default());
        assert_eq!(after(&["FAIL"]).down.as_deref(), Some("fail"));
        assert_eq!(after(&["weight:10%"]).weight, Some(10));
    }

    /// HAProxy 2.6 turns a weight of 10 into 30, 256 and 5.
    #[test]
    fn a_percentage_may_exceed_100() {
        for (line, percent) in [
            ("300%", 300),
            ("99999999999999999999%", 25_600),
            ("050%", 50),
        ] {
            assert_eq!(after(&[line]).weight, Some(percent), "{line}");
        }
    }

    #[test]
    fn unknown_words_are_ignored() {
        let before = after(&["75% drain"]);
        for line in [
            "",
            "hello",
            "+50%",
            "50.5%",
            "50%x",
            "-5%",
            "%",
            "maxconn:",
            "maxconn:-1",
            "50",
            "\nup",
            "# up",
            "ü%",
        ] {
            assert_eq!(before.and(line), None, "{line:?}");
        }
        let state = before.and("hello up 20%").unwrap();
        assert_eq!((state.weight, state.admin), (Some(20), AdminState::Drain));
        let state = before.and("down #\u{1b}[2J").unwrap();
        assert_eq!(state.down.as_deref(), Some(" [2J"));
    }
}
