//! Replaces the passwords in the arguments of an imported action.
//!
//! An action needs its other arguments, so a password must be recognisable by its option, its name
//! or its place in a URL. A doubtful value is replaced.

use crate::secrets::contains;
use regex::{Captures, Regex};
use std::sync::LazyLock;

pub(super) const PLACEHOLDER: &str = "PASSWORD";

/// How the names of programs begin, and their options that take a password.
const OPTIONS: [(&str, &str); 11] = [
    ("mysql mariadb mongo sshpass cqlsh rabbitmqadmin", "-p"),
    ("check_mysql check_pgsql check_radius", "-p"),
    ("ldap", "-w"),
    ("redis valkey keydb", "-a AUTH auth"),
    ("sqlcmd tsql isql mosquitto ipmitool check_ldap", "-P"),
    ("curl", "-u -U -b --user --proxy-user --oauth2-bearer"),
    ("check_http check_curl", "-a -b"),
    ("snmp", "-c -A -X"),
    ("check_snmp", "-C -A -X"),
    ("nsupdate", "-y"),
    ("echo printf", "AUTH PASS"),
];
/// These take a password in any program, unless the value has another evident meaning.
const USUAL_OPTIONS: [&str; 4] = ["-p", "-P", "-w", "-a"];
/// Programs in which the usual options mean something else.
const SYSTEM_TOOLS: &str = "[ arping check_disk check_dns check_load check_ping check_procs cp \
    egrep grep ip ip6tables iptables ipvsadm killall logger ls lsof mkdir nc ncat netstat nmap \
    pgrep ping pkill ps rsync ss sysctl systemctl tee test wget";
/// Common values of the usual options. The names of databases are also common as passwords.
const USUAL_VALUES: &str = "apache2 backup dnsmasq envoy fault haproxy http httpd https keepalived \
    kube-apiserver localhost mysqld named nginx reload restart squid sshd start status stop tcp udp";
const SWITCHES: &str = "false no none off on true yes";
/// Words that can precede the program.
const WRAPPERS: &str = "! do else env exec if nice nohup sudo then timeout until while";
const NAME: &str = r"(?:pass(?:word|wd|phrase)?|pwd|\bpw|secret|token|(?:api|access|secret)[-_]?key|(?:\b|_)auth|authorization|cookie|community|credentials?)\d*";

/// The first group of each pattern is a password.
static PATTERNS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let patterns = [
        // `--password=X`, `PGPASSWORD=X`, `Authorization: X`
        &format!(r"^[\w.-]*{NAME}(?:=|: +)(.+)"),
        &format!(r"^[\w-]*{NAME}: *(.*\D.*)"),
        // Queries, connection strings and JSON
        &format!(r#"{NAME}(?:=|": *)("[^"]*"|'[^']*'|[^&;\s]+)"#),
        r"://[^/:@\s]*:([^/\s]+)@",
        // `user:X@host`, and Oracle's `user/X@database`
        r"^\w+[:/]([^/\s]+)@",
        r"^(?:AUTH|PASS|Bearer|Basic) (.+)",
    ];
    let compiled = patterns.map(|pattern| Regex::new(&format!("(?is){pattern}")));
    compiled.into_iter().flatten().collect()
});
static NAMED_OPTION: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(&format!(r"(?i)^-[\w.-]*{NAME}$")).ok());

/// A word whose value the shell takes from a variable or a command. An unquoted `(` ends a word.
static REFERENCE: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r#"^(-\w|[\w-]+=)?"?\$([A-Z_]+|\(cat [\w/.-]+\))?"?$"#).ok());

/// Whether a value is evidently an option, path, address, port, threshold or well-known word.
fn is_harmless(value: &str) -> bool {
    let is_number = |part: &str| part.is_empty() || part.parse::<u16>().is_ok();
    value.starts_with(['-', '/'])
        || value.starts_with("%{")
        || value.split([',', '.', ':', '%']).all(is_number)
        || value.parse::<std::net::IpAddr>().is_ok()
        || contains(USUAL_VALUES, &value.to_ascii_lowercase())
}

/// Reads the words of one command in order.
#[derive(Default)]
struct Scanner<'a> {
    /// The password options of the known programs that the command has named.
    options: Vec<&'static str>,
    /// The program is one of [`SYSTEM_TOOLS`].
    is_tool: bool,
    /// `options` is a guess from the name of a script such as `mysql_check.sh`.
    is_guess: bool,
    /// The program has been read, and not only a wrapper.
    has_program: bool,
    previous: &'a str,
}

pub(super) fn masked(command: &[String]) -> Vec<String> {
    let mut scanner = Scanner::default();
    command.iter().map(|word| scanner.word(word)).collect()
}

/// Masks a line for a shell, and keeps its quotes and operators.
fn masked_line(text: &str) -> String {
    let (mut scanner, mut result) = (Scanner::default(), String::new());
    let (mut start, mut quote, mut is_escaped) = (0, None, false);
    for (at, symbol) in text.char_indices() {
        match symbol {
            _ if is_escaped => is_escaped = false,
            '\\' if quote != Some('\'') => is_escaped = true,
            _ if quote == Some(symbol) => quote = None,
            '"' | '\'' if quote.is_none() => quote = Some(symbol),
            _ if quote.is_none() && " \t\n;|&()`".contains(symbol) => {
                result += &scanner.quoted_word(&text[start..at]);
                result.push(symbol);
                start = at + 1;
                if !matches!(symbol, ' ' | '\t') {
                    scanner = Scanner::default();
                }
            }
            _ => {}
        }
    }
    match start {
        0 => by_pattern(text),
        _ => result + &scanner.quoted_word(&text[start..]),
    }
}

fn by_pattern(word: &str) -> String {
    PATTERNS.iter().fold(word.to_owned(), |word, pattern| {
        let replace = |found: &Captures<'_>| {
            if contains(SWITCHES, &found[1]) || found[0].starts_with("mailto:") {
                return found[0].to_owned();
            }
            let (before, after) = found[0].rsplit_once(&found[1]).unwrap_or_default();
            format!("{before}{PLACEHOLDER}{after}")
        };
        pattern.replace_all(&word, replace).into_owned()
    })
}

/// Whether `word` is `option`, or a group of short options that ends with it, as `-xw` does.
fn ends_with_option(word: &str, option: &str) -> bool {
    let group = word.strip_prefix('-').zip(option.strip_prefix('-'));
    let before = group.and_then(|(group, letter)| group.strip_suffix(letter));
    // Other letters may be an option with its value, as in `-uapp`.
    word == option || before.is_some_and(|flags| flags.chars().all(|c| "efklLsSvxZ".contains(c)))
}

impl<'a> Scanner<'a> {
    fn recognise(&mut self, word: &str) {
        let name = word.rsplit('/').next().unwrap_or_default();
        let is_in = |list: &str| contains(list, name);
        let is_operand = name.starts_with(|c: char| c == '-' || c.is_ascii_digit());
        if !self.has_program && !is_in(WRAPPERS) && !is_operand {
            (self.has_program, self.is_tool) = (true, is_in(SYSTEM_TOOLS));
        }
        // Any word may be a program, as in `docker exec db mysqladmin`.
        let is_named = |names: &str| names.split(' ').any(|start| name.starts_with(start));
        let known = OPTIONS
            .iter()
            .find(|(names, _)| !self.is_tool && is_named(names));
        if known.is_some() {
            let is_script = [".sh", ".py", ".pl", "chk", "_check"]
                .iter()
                .any(|end| name.ends_with(end));
            self.is_guess = is_script && self.options.is_empty();
        }
        for option in known.iter().flat_map(|(_, options)| options.split(' ')) {
            if !self.options.contains(&option) {
                self.options.push(option);
            }
        }
    }

    fn quoted_word(&mut self, word: &'a str) -> String {
        if REFERENCE.iter().any(|pattern| pattern.is_match(word)) {
            self.previous = word;
            return word.to_owned();
        }
        let inside = |quote| Some((quote, word.strip_prefix(quote)?.strip_suffix(quote)?));
        match ['"', '\''].into_iter().find_map(inside) {
            Some((quote, word)) => format!("{quote}{}{quote}", self.word(word)),
            None if word.is_empty() => String::new(),
            None => self.word(word),
        }
    }

    fn word(&mut self, word: &'a str) -> String {
        let previous = std::mem::replace(&mut self.previous, word);
        if let Some(start) = self.password_start(previous, word) {
            return format!("{}{PLACEHOLDER}", &word[..start]);
        }
        self.recognise(word);
        if ends_with_option(previous, "-c") {
            return masked_line(word);
        }
        match by_pattern(word) {
            word if word.contains(' ') => masked_line(&word),
            word => word,
        }
    }

    /// Where the password begins, if an option introduces one that extends to the end of `word`.
    fn password_start(&self, previous: &str, word: &str) -> Option<usize> {
        let is_password = |value| !self.is_guess || !is_harmless(value);
        for option in &self.options {
            if ends_with_option(previous, option) && is_password(word) {
                return Some(0);
            }
            if option.len() == 2
                && word.len() > 2
                && word.starts_with(option)
                && is_password(&word[2..])
            {
                return Some(2);
            }
        }
        let is_named = NAMED_OPTION.iter().any(|name| name.is_match(previous));
        let is_usual = !self.is_tool && USUAL_OPTIONS.contains(&previous);
        let is_switch =
            previous.starts_with("--no-") || word.starts_with("--") || contains(SWITCHES, word);
        if (is_named && !is_switch) || (is_usual && !is_harmless(word)) {
            return Some(0);
        }
        // `user:password`, and Samba's `user%password`
        let mut users = ["-u", "-U", "--user"].into_iter();
        let is_user = users.any(|option| previous == option || word.starts_with(option));
        let separator = word.find([':', '%']);
        separator
            .filter(|_| {
                is_user && !word.contains("://") && (word.starts_with('-') || !is_harmless(word))
            })
            .map(|at| at + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_masked_and_paths_are_not() {
        for text in [
            "mysqladmin -uroot -px1 ping",
            "sh -c 'mysqladmin -px1'",
            "/bin/c --password=x1 -v",
            "/bin/c --token x1",
            "redis-cli -a x1 ping",
            "/etc/check_passwd.sh -p80",
            "sh -c 'PGPASSWORD=x1 psql -p 5432; ps ax | grep -w nginx'",
            "psql --no-password 'host=db password=x1 user=a'",
            "curl -sf 'http://a:x1@auth:80/?token=x1&b=2'",
            "curl -H 'Authorization: x1' -w %{http_code} auth:80",
            "/bin/c --password-file /etc/a -w 5 --passive yes",
        ] {
            assert_eq!(masked_line(text), text.replace("x1", PLACEHOLDER));
        }
    }
}
