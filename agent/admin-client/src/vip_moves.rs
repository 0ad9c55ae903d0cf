//! Leaves the terms and epochs out of the stored texts about a move of the VIP, for display only.

/// Occurs in the text of every change of the VIP owner, and in that of no other event.
const EPOCH: &str = ", epoch ";

/// Whether the text of a `holder` event records a change of the VIP owner.
pub fn is_owner_change(text: &str) -> bool {
    text.contains(EPOCH)
}

/// Rewords the text of an owner change. Any other text is returned unchanged.
pub fn event(text: &str) -> String {
    let Some((change, rest)) = text.split_once(EPOCH) else {
        return text.to_owned();
    };
    match without_number(rest).strip_prefix(": ") {
        Some(stored) => format!("{change}: {}", reason(stored)),
        None => text.to_owned(),
    }
}

/// Why a node took the VIP. The past tense keeps that from reading as a present fault.
pub fn reason(stored: &str) -> String {
    let Some(rest) = stored.strip_prefix("elected in term ") else {
        return stored.to_owned();
    };
    let rest = without_number(rest);
    match rest.strip_prefix(", ") {
        Some(cause) => cause.replacen(" is ", " was ", 1),
        None => format!("elected{rest}"),
    }
}

fn without_number(text: &str) -> &str {
    text.trim_start_matches(|c: char| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::id::Epoch;
    use ha_core::state::events::EventKind;

    #[test]
    fn an_owner_change_has_no_term_or_epoch() {
        for (stored, shown) in [
            (
                "elected in term 13, n3 is unreachable",
                "n3 was unreachable",
            ),
            ("elected in term 13", "elected"),
            ("handed over by n3", "handed over by n3"),
        ] {
            let change = EventKind::OwnerChanged {
                node: "n1".into(),
                epoch: Epoch(13),
                reason: stored.into(),
            };
            let expected = format!("n1 acquired the virtual IP: {shown}");
            assert_eq!(event(&change.to_string()), expected);
        }
        let flapping = EventKind::OwnerFlapping { node: "n1".into() };
        assert!(!flapping.to_string().contains(EPOCH));
    }
}
