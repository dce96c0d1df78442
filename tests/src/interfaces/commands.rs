//! Lists the commands, arguments, flags, variables and exit codes, from the program's help.

use std::process::Command;

use anyhow::{Context, Result};

use super::{Lines, REQUIRES};
use crate::cluster::binary;

/// Spellings and values that the help does not list. Each has a line if the program accepts it.
const UNLISTED: [(&str, &str); 8] = [
    (
        "consume --",
        "bootstrap-server=localhost:1 bootstrap-servers=localhost:1 brokers=localhost:1",
    ),
    ("consume --", "from-beginning max-messages=1"),
    ("consume --from=", "beginning earliest latest"),
    ("exchange bind --", "argument=a=b"),
    ("produce --acks=", "all 1 leader 0 none"),
    ("produce --compression=", "none gzip snappy lz4 zstd"),
    ("produce --input=", "text json"),
    ("topic list --output=", "table wide json"),
];
/// clap indents an entry by at most this many columns, and its further lines by more.
const MAX_ENTRY_INDENT: usize = 6;

pub(super) fn lines() -> Result<Lines> {
    let mut lines = Lines::new();
    add_command("tidelog", &mut lines)?;
    for (start, ends) in UNLISTED {
        for line in ends.split(' ').map(|end| format!("tidelog {start}{end}")) {
            lines.extend(help(&line)?.map(|_| line));
        }
    }
    Ok(lines)
}

/// Returns the help of a command line, unless the program refuses that line.
fn help(line: &str) -> Result<Option<String>> {
    let mut command = Command::new(binary()?);
    let output = command
        .args(line.split(' ').skip(1))
        .arg("--help")
        .env_clear()
        .output()?;
    Ok(output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).into_owned()))
}

fn add_command(path: &str, lines: &mut Lines) -> Result<()> {
    let help = help(path)?.with_context(|| format!("`{path} --help` fails"))?;
    lines.insert(path.to_owned());
    let usage = help
        .lines()
        .find(|line| line.starts_with("Usage:"))
        .unwrap_or_default();
    let required = usage.split(' ').filter_map(|word| match word {
        _ if word.starts_with("<--") => Some("one of several flags"),
        _ => word.starts_with("--").then_some(word),
    });
    lines.extend(required.map(|flag| format!("{path}{REQUIRES}{flag}")));
    let mut position = 0;
    for (heading, entry) in entries(&help) {
        let (term, text) = entry.split_once("  ").unwrap_or((&entry, ""));
        let mut owner = format!("{path} {term}");
        match heading {
            "Commands:" if term != "help" => add_command(&owner, lines)?,
            "Exit codes:" => lines.extend([format!("{path} exit code {term}")]),
            "Arguments:" => {
                position += 1;
                owner = format!("{path} argument {position}");
                lines.extend(
                    term.starts_with('<')
                        .then(|| format!("{path}{REQUIRES}argument {position}")),
                );
                lines.extend(term.ends_with("...").then(|| format!("{owner} repeats")));
                lines.insert(owner.clone());
            }
            _ if heading != "Examples:" && term.starts_with('-') && !term.ends_with("--help") => {
                let mut names = term.split([',', ' ', '[']).filter(|word| word.starts_with('-'));
                owner = format!("{path} {}", names.next_back().unwrap_or_default());
                lines.extend(names.map(|short| format!("{owner} or {short}")));
                lines.extend(term.contains('<').then(|| format!("{owner} VALUE")));
                lines.extend((!term.contains(" <")).then(|| owner.clone()));
            }
            _ => continue,
        }
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for start in ["[env: ", "[alias: ", "[aliases: "] {
            let list = text
                .split_once(start)
                .and_then(|(_, rest)| rest.split([']', '=']).next());
            let others = list.into_iter().flat_map(|list| list.split(", "));
            lines.extend(others.map(|other| format!("{owner} or {other}")));
        }
    }
    Ok(())
}

/// Returns each entry of a help text as one line, with its heading.
fn entries(help: &str) -> Vec<(&str, String)> {
    let (mut heading, mut all) = ("", Vec::<(&str, String)>::new());
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        match (line.len() - line.trim_start().len(), all.last_mut()) {
            (0, _) => heading = line,
            (indent, Some((_, entry))) if indent > MAX_ENTRY_INDENT => *entry += line,
            _ => all.push((heading, line.trim().to_owned())),
        }
    }
    all
}
