//! Builds the clap command, with the settings that all subcommands share.

use clap::builder::PossibleValue;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, CommandFactory, FromArgMatches};

use super::examples::examples;
use super::names::with_names;
use crate::Cli;
use crate::suggest::near;

/// Builds the whole command line definition, including examples.
pub(crate) fn command() -> Command {
    apply_recursively(Cli::command(), "")
}

/// Parses the command line of this process.
pub(crate) fn parse() -> Result<Cli, clap::Error> {
    parse_from(std::env::args_os())
}

/// Parses a command line that starts with the program name.
pub(crate) fn parse_from<W>(words: impl IntoIterator<Item = W>) -> Result<Cli, clap::Error>
where
    W: Into<std::ffi::OsString> + Clone,
{
    let matches = command()
        .try_get_matches_from(words)
        .map_err(without_misleading_tips)?;
    Cli::from_arg_matches(&matches)
}

fn apply_recursively(command: Command, path: &str) -> Command {
    let command = command.mut_args(|arg| with_names(adjust_arg(arg), path));
    let command = match examples(path) {
        Some(text) => command.after_help(format!("Examples:\n{text}")),
        None => command,
    };
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        apply_recursively(subcommand, path.trim())
    })
}

fn adjust_arg(arg: Arg) -> Arg {
    let arg = with_values_in_its_help(arg);
    // Otherwise clap would treat a negative number as an option, and the error would not name the
    // argument.
    if arg.get_action().takes_values() && !arg.is_positional() && !arg.is_allow_hyphen_values_set() {
        return arg.allow_negative_numbers(true);
    }
    arg
}

/// Appends the possible values to the argument's help text. clap's own list would switch every help
/// page to the long format.
fn with_values_in_its_help(arg: Arg) -> Arg {
    let values = arg.get_possible_values();
    if !arg.get_action().takes_values() || values.iter().all(PossibleValue::is_hide_set) {
        return arg;
    }
    let described: Vec<String> = values
        .iter()
        .filter(|value| !value.is_hide_set())
        .map(value_in_words)
        .collect();
    let help = arg.get_help().map_or_default(ToString::to_string);
    arg.help(format!("{help}: {}", described.join(", ")))
        .hide_possible_values(true)
}

fn value_in_words(value: &PossibleValue) -> String {
    let name = value.get_name();
    let Some(help) = value.get_help() else {
        return name.to_owned();
    };
    let help = help.to_string();
    let mut letters = help.chars();
    match (letters.next(), letters.clone().next()) {
        // Lowercase the first letter for use inside a sentence, but keep acronyms such as "JSON".
        (Some(first), Some(second)) if second.is_lowercase() || second == ' ' => {
            format!("{name} ({}{})", first.to_lowercase(), letters.as_str())
        }
        _ => format!("{name} ({help})"),
    }
}

/// Drops clap's misleading tips. clap suggests names that only share a prefix (`delete` for
/// `delete-records`), and suggests passing an unknown option as a value.
fn without_misleading_tips(mut error: clap::Error) -> clap::Error {
    for (wrong, suggested) in [
        (ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand),
        (ContextKind::InvalidArg, ContextKind::SuggestedArg),
        (ContextKind::InvalidValue, ContextKind::SuggestedValue),
    ] {
        let Some(written) = error.get(wrong).map(ToString::to_string) else {
            continue;
        };
        let tips = match error.remove(suggested) {
            Some(ContextValue::Strings(tips)) => tips,
            Some(ContextValue::String(tip)) => vec![tip],
            _ => continue,
        };
        if let Some(suggestion) = near(&written, tips.iter().map(String::as_str)) {
            let suggestion = suggestion.to_owned();
            error.insert(
                suggested,
                match suggested {
                    ContextKind::SuggestedSubcommand => ContextValue::Strings(vec![suggestion]),
                    _ => ContextValue::String(suggestion),
                },
            );
        }
    }
    error.remove(ContextKind::Suggested);
    error
}

#[cfg(test)]
mod tests {
    use super::super::examples::tests::words;
    use super::*;

    fn refusal(line: &str) -> String {
        parse_from(words(&format!("tidelog {line}")))
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn command_definition_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn tips_suggest_only_close_names() {
        for (line, tip) in [
            ("topic descrbe orders", Some("'describe'")),
            ("topic list --interal", Some("'--internal'")),
            ("topic list -o jsn", Some("'json'")),
            ("topics list", Some("'topic'")),
            ("topic delete-records orders", None),
            ("consume orders --from-yesterday", None),
            ("topic delete -x", None),
            ("topic describe -5", None),
            ("cluster state", None),
        ] {
            let refusal = refusal(line);
            let described = refusal.lines().find(|text| text.contains("tip:"));
            match tip {
                Some(tip) => assert!(
                    described.is_some_and(|described| described.contains(tip)),
                    "{line}: {refusal}"
                ),
                None => assert_eq!(described, None, "{line}: {refusal}"),
            }
        }
    }

    #[test]
    fn negative_number_error_names_its_argument() {
        for (line, expected) in [
            ("consume orders --from -5", "not an offset or a time"),
            ("group reset-offsets g --to-datetime -5", "use -5s"),
            ("group reset-offsets g --to-offset -5", "'-5'"),
            ("topic create orders -p -1", "'-1'"),
            ("topic list --timeout -1", "'-1'"),
            ("server --node-id -1", "'-1'"),
        ] {
            let refusal = refusal(line);
            assert!(
                refusal.contains(expected) && !refusal.contains("tip:"),
                "{line}: {refusal}"
            );
            assert!(!refusal.contains("unexpected argument"), "{line}: {refusal}");
        }
    }

    #[test]
    fn help_uses_short_format() {
        fn walk(command: &Command, path: &str) {
            let help = refusal(&format!("{path} --help"));
            assert_eq!(help, refusal(&format!("{path} -h")), "{path}");
            // Expect the short format. clap's long format puts blank lines between options.
            let options = help.split("Options:\n").nth(1).unwrap();
            let options = options.split("\n\n").next().unwrap();
            assert!(options.contains("Print help"), "{path}: {help}");
            for subcommand in command.get_subcommands() {
                walk(subcommand, format!("{path} {}", subcommand.get_name()).trim());
            }
        }
        walk(&command(), "");
        let help = refusal("topic list --help");
        assert!(help.lines().count() <= 24, "{help}");
        assert!(help.contains("table (a human-readable table)"), "{help}");
        assert!(help.contains("json (JSON for programs)"), "{help}");
    }
}
