//! The labels that `ha-cli` and the web UI show for event kinds.

use super::filter::EVENT_NAMES;
use crate::base::text::printable;

/// The manual's terms for the event kinds whose names do not explain themselves.
const LABELS: [(&str, &str); 18] = [
    ("holder", "VIP owner"),
    ("health", "Server health"),
    ("admin", "Administration"),
    ("config", "Configuration"),
    ("member", "Membership"),
    ("trust", "Security"),
    ("claim", "IP address conflict"),
    ("dns", "DNS"),
    ("journal", "Connection history"),
    ("stall", "Machine paused"),
    ("stand-in", "Dead machine"),
    ("hook", "Managed file"),
    ("mesh", "Connectivity"),
    ("same", "Consistency"),
    ("label", "Node label"),
    ("notify-failed", "Alerts failed"),
    ("notify-recovered", "Alerts recovered"),
    ("trail", "Missing entries"),
];

pub fn label(kind: &str) -> String {
    if let Some((_, label)) = LABELS.iter().find(|(name, _)| *name == kind) {
        return (*label).to_owned();
    }
    let mut words = printable(kind).replace("vip-", "VIP ").replace('-', " ");
    if let Some(first) = words.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    words
}

/// Returns the text to search for: the event kind if the user has typed its label.
pub fn search_text(typed: &str) -> &str {
    let mut kinds = LABELS.iter().chain(EVENT_NAMES).map(|(kind, _)| *kind);
    kinds.find(|kind| label(kind) == typed).unwrap_or(typed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_found_by_its_label() {
        for (kind, shown) in [
            ("same", "Consistency"),
            ("vip-down", "VIP down"),
            ("node-up", "Node up"),
        ] {
            assert_eq!((label(kind).as_str(), search_text(shown)), (shown, kind));
        }
        assert_eq!(search_text("node-2"), "node-2");
    }
}
