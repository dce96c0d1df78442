//! Generates `docs/reference/commands.md` from the `--help` of the real binary.

use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use tidelog_tests::checkout;
use tidelog_tests::cluster::binary;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const PAGE: &str = "docs/reference/commands.md";
/// If this variable is set, the test rewrites the page.
const WRITE: &str = "TIDELOG_WRITE_PAGES";
/// The command that rewrites the page, if `WRITE` is set.
const TEST: &str = "cargo xtask test --test smoke commands_page";
/// Maximum width of a line outside tables, as `cargo xtask check` requires.
const MAX_COLUMNS: usize = 100;
/// clap indents an entry by at most this many columns, and its further lines by more.
const MAX_ENTRY_INDENT: usize = 6;

#[test]
fn commands_page_matches_the_help_texts() -> Result<()> {
    let (expected, path) = (page(&binary()?)?, checkout::path(PAGE));
    if std::env::var_os(WRITE).is_some() {
        std::fs::write(&path, &expected)?;
    }
    let found = std::fs::read_to_string(&path)?;
    let difference = found.lines().zip(expected.lines()).find(|(old, new)| old != new);
    assert!(
        found == expected,
        "{PAGE} is out of date; run `{WRITE}=1 {TEST}`. First difference: {difference:#?}"
    );
    Ok(())
}

/// A subcommand, argument or flag, as a help text lists it.
#[derive(PartialEq, Eq)]
struct Entry {
    /// Its name or syntax, such as `-p, --partitions <N>`.
    term: String,
    text: String,
}

/// A command without subcommands.
struct Leaf {
    /// Its words after `tidelog`, such as `topic create`.
    path: String,
    purpose: String,
    /// Its arguments and required flags.
    arguments: String,
    flags: Vec<Entry>,
}

fn page(program: &Path) -> Result<String> {
    let top = help(program, "")?;
    let mut leaves = Vec::new();
    collect(program, "", &top, &mut leaves)?;
    let shared = shared_flags(&leaves);

    let mut page = format!(
        "# Commands\n\n\
         `tidelog COMMAND --help` explains each flag, with examples.\n\
         Most commands also take the [shared flags](#shared-flags).\n\n\
         <!-- Generated: {WRITE}=1 {TEST} -->\n"
    );
    let mut heading = "";
    for leaf in &leaves {
        let first_word = leaf.path.split(' ').next().unwrap_or_default();
        if first_word != heading {
            heading = first_word;
            writeln!(page, "\n## {heading}\n")?;
        }
        page += &item(leaf, &shared);
    }
    page += &shared_section(&leaves, &shared)?;
    page += "\n## Exit codes\n\n";
    for code in entries(&top, "Exit codes:") {
        writeln!(page, "- {}: {}", code.term, code.text)?;
    }
    Ok(page)
}

/// Runs without environment, because clap prints the values of variables and follows `COLUMNS`.
fn help(program: &Path, path: &str) -> Result<String> {
    let mut command = Command::new(program);
    command.args(path.split_whitespace()).arg("--help").env_clear();
    let output = command.output()?;
    if !output.status.success() {
        return Err(format!("`tidelog {path} --help` ended with {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Adds all commands below `parent`, whose help is `text`, in the order of that help.
fn collect(program: &Path, parent: &str, text: &str, leaves: &mut Vec<Leaf>) -> Result<()> {
    let subcommands = entries(text, "Commands:");
    for subcommand in subcommands.into_iter().filter(|entry| entry.term != "help") {
        let path = format!("{parent} {}", subcommand.term).trim().to_owned();
        let text = help(program, &path)?;
        if text.contains("\nCommands:\n") {
            collect(program, &path, &text, leaves)?;
        } else {
            leaves.push(leaf(path, subcommand.text, &text)?);
        }
    }
    Ok(())
}

fn leaf(path: String, purpose: String, text: &str) -> Result<Leaf> {
    let start = format!("Usage: tidelog {path}");
    let usage = text.lines().find_map(|line| line.strip_prefix(&start));
    let usage = usage.ok_or_else(|| format!("the help lacks `{start}`"))?;
    let headings = text
        .lines()
        .filter(|line| line.ends_with(':') && !line.starts_with(' ') && *line != "Examples:");
    let flags = headings
        .flat_map(|heading| entries(text, heading))
        .filter(|entry| entry.term.starts_with('-') && !entry.term.ends_with("--help"));
    Ok(Leaf {
        arguments: usage.replace(" [OPTIONS]", ""),
        flags: flags.collect(),
        path,
        purpose,
    })
}

/// Returns the entries under a heading of a help text, with their wrapped lines joined.
fn entries(help: &str, heading: &str) -> Vec<Entry> {
    let section = help.lines().skip_while(|line| *line != heading).skip(1);
    let mut entries: Vec<Entry> = Vec::new();
    for line in section.take_while(|line| line.is_empty() || line.starts_with(' ')) {
        let words = line.trim();
        if words.is_empty() {
            continue;
        }
        match entries.last_mut() {
            Some(entry) if line.len() - line.trim_start().len() > MAX_ENTRY_INDENT => {
                if !entry.text.is_empty() {
                    entry.text.push(' ');
                }
                entry.text.push_str(words);
            }
            _ => {
                let (term, text) = words.split_once("  ").unwrap_or((words, ""));
                entries.push(Entry {
                    term: term.to_owned(),
                    text: text.trim().to_owned(),
                });
            }
        }
    }
    entries
}

/// Returns the flags that most commands have, with the same text.
fn shared_flags(leaves: &[Leaf]) -> Vec<&Entry> {
    let mut shared = Vec::new();
    for flag in leaves.iter().flat_map(|leaf| &leaf.flags) {
        if !shared.contains(&flag) && lacking(leaves, flag).len() * 2 < leaves.len() {
            shared.push(flag);
        }
    }
    shared
}

/// Returns the commands that do not have this flag, each in backticks.
fn lacking(leaves: &[Leaf], flag: &Entry) -> Vec<String> {
    let lacking = leaves.iter().filter(|leaf| !leaf.flags.contains(flag));
    lacking.map(|leaf| format!("`{}`", leaf.path)).collect()
}

fn shared_section(leaves: &[Leaf], shared: &[&Entry]) -> Result<String> {
    let mut section = String::from("\n## Shared flags\n");
    for flags in shared.chunk_by(|one, next| lacking(leaves, one) == lacking(leaves, next)) {
        let exceptions = lacking(leaves, flags[0]).join(", ");
        let lead = format!("Every command but {exceptions} also takes:");
        writeln!(section, "\n{}", wrapped(&lead, ""))?;
        for flag in flags {
            let text = flag.text.replace("=]", "]");
            section += &wrapped(&format!("- `{}`: {text}", syntax(&flag.term)), "  ");
        }
    }
    Ok(section)
}

/// Returns a command's list item, without the shared flags and those among its arguments.
fn item(leaf: &Leaf, shared: &[&Entry]) -> String {
    let flags: Vec<String> = leaf
        .flags
        .iter()
        .filter(|flag| !shared.contains(flag) && !leaf.arguments.contains(&flag.term))
        .map(|flag| format!("`{}`", syntax(&flag.term)))
        .collect();
    let (path, arguments, purpose) = (&leaf.path, syntax(&leaf.arguments), &leaf.purpose);
    let text = format!("- **`{path}{arguments}`**: {purpose}. {}", flags.join(", "));
    wrapped(&text, "  ")
}

/// Shortens clap's syntax: `-p, --partitions <N>` becomes `-p/--partitions N`.
fn syntax(term: &str) -> String {
    let words = term.replace(", --", "/--");
    let words = words.split(' ').map(|word| {
        // The brackets around a choice between flags stay: `<--produce BYTES|--fetch BYTES>`.
        if word.contains('<') && word.contains('>') && !word.starts_with("<--") {
            word.replacen('<', "", 1).replacen('>', "", 1)
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Breaks a paragraph into lines, between code spans wherever they fit on one.
fn wrapped(text: &str, indent: &str) -> String {
    let mut pieces: Vec<String> = Vec::new();
    let mut is_in_code = false;
    for word in text.split_whitespace() {
        match pieces.last_mut() {
            Some(piece) if is_in_code && indent.len() + piece.len() + word.len() < MAX_COLUMNS => {
                piece.push(' ');
                piece.push_str(word);
            }
            _ => pieces.push(word.to_owned()),
        }
        is_in_code ^= word.matches('`').count() % 2 == 1;
    }
    let mut lines: Vec<String> = Vec::new();
    for piece in pieces {
        match lines.last_mut() {
            Some(line) if line.len() + piece.len() < MAX_COLUMNS => {
                line.push(' ');
                line.push_str(&piece);
            }
            Some(_) => lines.push(format!("{indent}{piece}")),
            None => lines.push(piece),
        }
    }
    lines.join("\n") + "\n"
}
