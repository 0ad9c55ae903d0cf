//! Decides what keepalived runs for a script line, and builds the same command for an action.

use super::line::{Line, Refusal, refusal};
use super::passwords::{PLACEHOLDER, masked};
use super::script::owned;
use super::{Importer, words};
use crate::findings::LineId;
use crate::secrets::contains;

pub(super) const DISABLED: &str = "keepalived disables the script";
/// The builtins and opening keywords of bash that Debian does not also install as programs.
const SHELL_ONLY: &str = "! . : [[ alias bg bind break builtin caller case cd command compgen \
    complete compopt continue coproc declare dirs disown enable eval exec exit export fc fg for \
    function getopts hash help history if jobs let local logout mapfile popd pushd read readarray \
    readonly return select set shift shopt source suspend times trap type typeset ulimit umask \
    unalias unset until wait while";
const SHELL_REMEDY: &str =
    "if it needs a shell, as in keepalived 1, write \"/bin/bash -c 'COMMAND'\" and import again";
/// Runs `$0`. keepalived counts a command that the shell cannot find or execute as a success.
const SYSTEM: &str = "/bin/bash -c \"$0\"; s=$?; test $s = 126 || test $s = 127 || exit $s";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Check,
    Notify,
}

/// Whether the first word is a redirection such as `</dev/tcp/127.0.0.1/80`.
fn is_redirection(word: &str) -> bool {
    let path = word.strip_prefix('<');
    path.is_some_and(|path| path.trim_start_matches([' ', '\t']).starts_with('/'))
}

fn is_plain_path(word: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || "/._+-@".contains(c);
    !word.is_empty() && !word.starts_with('-') && word.chars().all(is_plain)
}

fn can_be_program(word: &str) -> bool {
    word.starts_with('/') || word == "[" || (is_plain_path(word) && !contains(SHELL_ONLY, word))
}

/// Whether the word looks as if it was written for a shell.
fn is_shell_syntax(word: &str) -> bool {
    let word = word.trim_start_matches(['1', '2']);
    word.starts_with(['|', '&', '<', '>', '$', '`'])
        || (word.contains(['|', ';', '>']) && !word.contains(' '))
}

/// keepalived puts each argument between single quotes, without escaping it.
fn in_shell(redirection: &str, arguments: &[String]) -> Vec<String> {
    if arguments.is_empty() && is_plain_path(&redirection[1..]) {
        return owned(&["/bin/bash", "-c", redirection]);
    }
    let append = |text: String, word: &String| format!("{text} '{word}'");
    let text = arguments.iter().fold(redirection.to_owned(), append);
    owned(&["/bin/sh", "-c", SYSTEM, &text])
}

fn arguments(text: &str) -> Result<Vec<String>, Refusal> {
    let remedy = "move the command to a script file, and name that file here";
    if text.contains(['\n', '\r']) {
        let message = "the versions of keepalived disagree on the escape for a line break";
        return Err(refusal(message, remedy));
    }
    words::split(text).map_err(|error| refusal(error.message(), remedy))
}

impl<'a> Importer<'a> {
    /// Reads a script and its arguments. Returns `None` if keepalived disables the script.
    pub(super) fn command(
        &mut self,
        line: &mut Line<'a>,
        purpose: Purpose,
    ) -> Result<Option<Vec<String>>, Refusal> {
        let (at, written) = (line.at, arguments(line.word()?)?);
        let program = written.first().map_or("", String::as_str);
        let needs_shell = purpose == Purpose::Check && is_redirection(program);
        if !needs_shell && !can_be_program(program) {
            // Any other word may contain a password, as in `PGPASSWORD=...`.
            let cause = match contains(SHELL_ONLY, program) {
                true => format!("`{program}` is built into the shell"),
                false => "its first word is not a program".to_owned(),
            };
            let message =
                format!("keepalived 2 disables this script, because {cause}, so it is left out");
            let remedy =
                format!("{SHELL_REMEDY}; if your hosts have such a program, write its full path");
            self.ledger.advise(at, message, remedy);
            return Ok(None);
        }
        if line.has_escapes {
            let message = "backslashes are resolved twice, as in keepalived 2.2; version 2.3.2 and later resolve them once";
            (self.ledger).advise(at, message, "check the arguments of the action");
        }
        let arguments = self.without_passwords(at, &written);
        if arguments.iter().any(|word| is_shell_syntax(word)) {
            let message = "shell syntax is passed on as arguments, as in keepalived 2";
            self.ledger.advise(at, message, SHELL_REMEDY);
        }
        if needs_shell {
            let message = "the redirection runs in bash; keepalived uses /bin/sh, which has no /dev/tcp on Debian";
            self.ledger.note(at, message);
            return Ok(Some(in_shell(program, &arguments)));
        }
        if purpose == Purpose::Check {
            let message = "the check fails if its program is missing or cannot be executed, whereas keepalived ignores such a script";
            let remedy = "make sure that it runs on every node";
            self.ledger.advise(at, message, remedy);
        }
        // An action needs an absolute path, and `env` searches `PATH` as keepalived does.
        let start = match program.starts_with('/') {
            true => owned(&[program]),
            false => owned(&["/usr/bin/env", program]),
        };
        Ok(Some([start, arguments].concat()))
    }

    /// Returns the arguments of a command, with placeholders for its passwords.
    pub(super) fn without_passwords(&mut self, at: LineId, command: &[String]) -> Vec<String> {
        let arguments: Vec<String> = masked(command).into_iter().skip(1).collect();
        if !command.ends_with(&arguments) {
            let message = "an argument looks like a password, so it is not imported";
            let remedy =
                format!("replace {PLACEHOLDER} in the action with the value from this line");
            self.ledger.advise(at, message, remedy);
            self.actions.expect_placeholders();
        }
        arguments
    }
}
