//! Shortens configuration lines for the report, so that they contain no password.
//!
//! Any argument could be one. A line is therefore shown only as far as its words are known to be
//! keywords, names or addresses.

use ha_core::base::text::abbreviated;
use std::net::IpAddr;

/// Maximum characters shown of a line.
pub(crate) const SHOWN_MAX: usize = 100;
/// How many words after these keywords are names, addresses, numbers or further keywords.
const OPERANDS: [(usize, &str); 2] = [
    (
        1,
        "backend balance bind cache cookie default_backend defaults email-alert external-check \
         filter frontend hash-type http-after-response http-check http-request http-response \
         listen log mailers maxconn mode option peers program redirect resolvers retries ring \
         source stats tcp-check use-server use_backend userlist \
         include interface lb_algo lb_kind lvs_method lvs_sched misc_path notify notify_backup \
         notify_fault notify_master notify_stop priority protocol script state track_file \
         virtual_server_group vrrp_instance vrrp_script vrrp_sync_group vrrp_track_process weight",
    ),
    (
        2,
        "acl no server server-template stick stick-table tcp-request tcp-response timeout \
         real_server sorry_server virtual_server",
    ),
];
/// Words that are shown after the operands.
const SYNTAX: &str = "if unless or || ! { } src dst check backup ssl crt";

/// Whether a list of words, separated by spaces, has `word`.
pub(crate) fn contains(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}

fn is_network(word: &str) -> bool {
    let (address, prefix) = word.split_once('/').unwrap_or((word, "0"));
    address.parse::<IpAddr>().is_ok() && prefix.parse::<u8>().is_ok()
}

/// Returns a line for display, with `...` in place of everything that could be a password.
pub(crate) fn redacted(words: &[String]) -> String {
    let keyword = words.first().map_or("", String::as_str);
    let operands = OPERANDS.iter().find(|(_, list)| contains(list, keyword));
    let operands = operands.map_or(0, |(count, _)| *count);
    let mut shown = Vec::new();
    for (at, word) in words.iter().enumerate() {
        // One word can be a whole command, or a line that could not be split.
        let is_plain = |c: char| c.is_alphanumeric() || "-_./:*,@#$[]".contains(c);
        let safe = match at <= operands {
            true => word.split(|c| !is_plain(c)).next().unwrap_or_default(),
            false if contains(SYNTAX, word) || is_network(word) => word,
            false => "",
        };
        let safe = safe.split("://").next().unwrap_or_default();
        shown.extend(Some(safe).filter(|safe| !safe.is_empty()));
        if safe != word {
            shown.push("...");
            break;
        }
    }
    abbreviated(&shown.join(" "), SHOWN_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split('|').map(str::to_owned).collect()
    }

    #[test]
    fn no_secret_is_shown() {
        for line in [
            "stats|auth|admin:geheim",
            "user|bob|insecure-password|geheim",
            "tcp-check|send|AUTH geheim\r\n",
            "http-check|send|hdr|Authorization|Basic geheim",
            "auth_pass|geheim",
            "option|httpchk|GET|/|HTTP/1.0\r\nAuthorization: Basic geheim",
            "server|s|10.0.0.1|password=geheim",
        ] {
            assert!(!redacted(&words(line)).contains("geheim"), "{line}");
        }
        let plain = "use_backend|auth|if|{|src|10.0.0.0/8|}";
        assert_eq!(redacted(&words(plain)), plain.replace('|', " "));
    }
}
