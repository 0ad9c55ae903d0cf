//! Reduces the spellings of an account's name to one, under which its failures are counted.

use ha_core::base::text::is_control;
use icu_normalizer::DecomposingNormalizerBorrowed;

const NAME_MAX: usize = 256;
/// A logon name has none of these. A bind also accepts forms that do, such as a distinguished name,
/// and each form would get a count of its own.
const FORBIDDEN: &str = "\"/\\[]:;|=,*?<>@";

/// Returns `None` unless `typed` is `user@domain` or `DOMAIN\user`.
///
/// The result omits the domain, which has several names. Active Directory ignores case, accents
/// and character width. In doubt, two accounts share a count rather than one account having two.
pub fn counted_name(typed: &str) -> Option<String> {
    let (user, domain) = match typed.split_once('\\') {
        Some((domain, user)) => (user, domain),
        None => typed.split_once('@')?,
    };
    if typed.len() > NAME_MAX || !is_plain(user) || !is_plain(domain) {
        return None;
    }
    let decomposed = DecomposingNormalizerBorrowed::new_nfkd().normalize(user);
    let mut name = String::new();
    // Lower case comes first, so that both forms of the sharp s become "SS".
    for c in decomposed.to_lowercase().to_uppercase().chars() {
        // Unicode does not decompose these letters.
        match c {
            'Æ' => name.push_str("AE"),
            'Œ' => name.push_str("OE"),
            'Þ' => name.push_str("TH"),
            'Ð' | 'Đ' => name.push('D'),
            'Ħ' => name.push('H'),
            'Ł' => name.push('L'),
            'Ø' => name.push('O'),
            'Ŧ' => name.push('T'),
            // The Arabic tatweel counts as a letter, but only stretches a word.
            '\u{640}' => {}
            _ if c.is_alphanumeric() => name.push(c),
            _ => {}
        }
    }
    // Windows also skips the letters that it does not know, so they must not vary a Latin name.
    if name.contains(|c: char| c.is_ascii_alphanumeric()) {
        name.retain(|c| c.is_ascii());
    }
    Some(name)
}

fn is_plain(part: &str) -> bool {
    !part.trim().is_empty() && !part.contains(|c| is_control(c) || FORBIDDEN.contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spellings_of_a_name_share_one_count() {
        for typed in [
            "jörg.weiß@example.org",
            "EXAMPLE\\JORG.WEISS",
            "example.org\\ jo\u{308}rg.weiss ",
            "\u{ff4a}ørg\u{200b}.wei\u{640}ẞ@EXAMPLE",
        ] {
            assert_eq!(counted_name(typed).as_deref(), Some("JORGWEISS"), "{typed}");
        }
        assert_eq!(counted_name("ив\u{640}ан@x"), counted_name("иван@x"));
        assert_eq!(counted_name("12\u{1e900}3@x"), counted_name("123@x"));
        assert_ne!(counted_name("иван@x"), counted_name("олег@x"));
    }

    #[test]
    fn other_forms_are_refused() {
        for typed in [
            "al",
            "@x",
            "al@",
            "X\\al@x",
            "al\0@x",
            "CN=\\61l,DC=x",
            "x/Users/\\al",
        ] {
            assert_eq!(counted_name(typed), None, "{typed}");
        }
    }
}
