//! Confirmation prompts before deletions. They appear only on a terminal, so that scripts do not
//! block.

use std::io::{self, BufRead, IsTerminal, Write};

use anyhow::Result;
use clap::Args;
use tidelog_types::Printable;

use crate::exit::{Exit, Failure};

/// The flag that skips the prompt.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct ConfirmFlag {
    /// Do not ask for confirmation; there is never a prompt without a terminal
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// True if [`ask`] prompts. A question that takes work to phrase is skipped otherwise.
pub(crate) fn would_ask(flag: ConfirmFlag) -> bool {
    !flag.yes && io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prompts for confirmation if there is a terminal, and fails unless the user answers yes.
pub(crate) fn ask(flag: ConfirmFlag, question: &str) -> Result<()> {
    if !would_ask(flag) {
        return Ok(());
    }
    crate::waiting::for_the_user(|| ask_on(question, &mut io::stderr().lock(), &mut io::stdin().lock()))
}

fn ask_on(question: &str, terminal: &mut impl Write, answers: &mut impl BufRead) -> Result<()> {
    write!(terminal, "{} [y/N] ", Printable(question))?;
    terminal.flush()?;
    let mut answer = String::new();
    answers.read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(Exit::Failed, "canceled; nothing was changed").into()),
    }
}

/// Formats names for a prompt, such as "topic a" or "2 topics (a, b)".
pub(crate) fn several(kind: &str, names: &[String]) -> String {
    match names {
        [one] => format!("{kind} {one}"),
        many => format!("{} {kind}s ({})", many.len(), many.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(answer: &str) -> bool {
        let mut terminal = Vec::new();
        let agreed = ask_on("Delete topic orders?", &mut terminal, &mut answer.as_bytes()).is_ok();
        assert_eq!(
            String::from_utf8(terminal).unwrap(),
            "Delete topic orders? [y/N] "
        );
        agreed
    }

    #[test]
    fn only_yes_confirms() {
        for yes in ["y\n", "Yes\n", " yes"] {
            assert!(answered(yes), "{yes:?}");
        }
        for no in ["", "\n", "n\n", "yes, all of them\n", "orders\n"] {
            assert!(!answered(no), "{no:?}");
        }
    }

    #[test]
    fn several_are_counted_and_named() {
        let names = |names: &[&str]| {
            several(
                "topic",
                &names.iter().map(ToString::to_string).collect::<Vec<_>>(),
            )
        };
        assert_eq!(names(&["a"]), "topic a");
        assert_eq!(names(&["a", "b"]), "2 topics (a, b)");
    }
}
