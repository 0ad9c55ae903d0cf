//! Questions and progress. Both go to standard error, because standard output carries the result.

use super::error::SetupError;
use ha_core::base::text::printable_lines;
use std::convert::Infallible;
use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};

/// Prints a line and ignores write errors, so that a closed terminal cannot stop an undo.
pub(super) fn note(line: &str) {
    writeln!(io::stderr(), "{}", printable_lines(line)).ok();
}

/// The user, if there is one to ask.
#[derive(Clone, Copy)]
pub(super) struct Terminal {
    interactive: bool,
}

impl Terminal {
    pub(super) fn new(json: bool) -> Terminal {
        Terminal {
            interactive: !json && io::stdin().is_terminal(),
        }
    }

    pub(super) fn is_interactive(self) -> bool {
        self.interactive
    }

    /// Asks until `parse` accepts the answer. Returns `None` without a terminal, or at its end.
    pub(super) fn ask<T, E: Display>(
        self,
        question: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Option<T> {
        if !self.interactive {
            return None;
        }
        loop {
            write!(io::stderr(), "{question}: ").ok();
            let mut line = String::new();
            io::stdin().read_line(&mut line).ok().filter(|n| *n > 0)?;
            // Explorer's "Copy as path" adds quotation marks.
            match parse(line.trim().trim_matches('"')) {
                Ok(answer) => return Some(answer),
                Err(why) => note(&why.to_string()),
            }
        }
    }

    /// Like [`Terminal::ask`], after showing the choices once.
    pub(super) fn choose<T, E: Display>(
        self,
        choices: &str,
        question: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Option<T> {
        if self.interactive {
            note(choices);
        }
        self.ask(question, parse)
    }

    /// Asks a question whose default answer is no.
    pub(super) fn agrees(self, question: &str) -> bool {
        self.ask(question, |answer| is_yes(answer, false)) == Some(true)
    }

    /// Explains a choice, and asks for yes or no. The Enter key gives the `proposed` answer.
    pub(super) fn decide(self, explanation: &str, question: &str, proposed: bool) -> Option<bool> {
        self.choose(explanation, question, |answer| is_yes(answer, proposed))
    }

    pub(super) fn confirm(self) -> Result<(), SetupError> {
        let is_yes = |answer: &str| {
            Ok::<_, Infallible>(["y", "yes"].contains(&answer.to_lowercase().as_str()))
        };
        match self.ask("Continue? [y/N]", is_yes) {
            Some(true) => Ok(()),
            Some(false) => Err(SetupError::Cancelled),
            None => Err(SetupError::Unconfirmed),
        }
    }
}

fn is_yes(answer: &str, proposed: bool) -> Result<bool, &'static str> {
    match answer.to_lowercase().as_str() {
        "" => Ok(proposed),
        "y" | "yes" => Ok(true),
        "n" | "no" => Ok(false),
        _ => Err("enter y or n"),
    }
}
