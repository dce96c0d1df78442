//! Checks comments and Markdown pages for line width, vague wording, and docs that are too short.

use std::path::Path;

use anyhow::{Context, Result, bail};

use crate::sizes::{files, sources};
use crate::words;

/// Maximum width of a comment line or a Markdown line, in columns.
const MAX_COLUMNS: usize = 100;

/// Minimum number of words in a doc comment.
const MIN_WORDS: usize = 3;

/// Paths whose doc comments are flag help, where one or two words may be enough.
const HELP: &[&str] = &[
    "crates/cli/src",
    "crates/sim/src/main.rs",
    "proving/src/bin",
    "tests/src/bin",
    "xtask",
];

/// Fails with every line that is too long or has a banned phrase, and every doc that is too short.
pub(crate) fn check() -> Result<()> {
    let needs_full_docs = |path: &Path| !HELP.iter().any(|help| path.starts_with(help));
    let mut wrong = Vec::new();
    for path in sources()? {
        let text = read(&path)?;
        let mut complaints = long_comments(&text);
        complaints.extend(hidden_agents(
            text.lines().map(|line| comment(line).unwrap_or_default()),
        ));
        complaints.extend(openings_and_types(&text));
        if needs_full_docs(&path) {
            complaints.extend(short_docs(&text));
        }
        wrong.extend(complaints.into_iter().map(|(line, what)| at(&path, line, &what)));
    }
    for path in files("*.md")? {
        let text = read(&path)?;
        let mut complaints = long_lines(text.lines());
        complaints.extend(hidden_agents(text.lines()));
        wrong.extend(complaints.into_iter().map(|(line, what)| at(&path, line, &what)));
    }
    if wrong.is_empty() {
        return Ok(());
    }
    bail!("comments and pages:\n  {}", wrong.join("\n  "))
}

fn at(path: &Path, line: usize, what: &str) -> String {
    format!("{}:{line}: {what}", path.display())
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
}

/// A line number and a description of the problem.
type Complaint = (usize, String);

/// Returns the comment lines that are too long.
fn long_comments(text: &str) -> Vec<Complaint> {
    long_lines(text.lines().map(|line| match comment(line) {
        // Measure the whole line, including its indentation.
        Some(_) => line,
        None => "",
    }))
}

/// Returns the lines that are too long, except for code, tables, headings and single words such as
/// links.
fn long_lines<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<Complaint> {
    let mut is_code = false;
    let mut long = Vec::new();
    for (line, number) in lines.zip(1..) {
        let text = comment(line).unwrap_or(line).trim();
        if text.starts_with("```") {
            is_code = !is_code;
        }
        let columns = line.chars().count();
        let words = text.trim_start_matches("- ");
        let may_be_long = is_code || text.starts_with(['|', '#']) || !words.contains(' ');
        if columns > MAX_COLUMNS && !may_be_long {
            long.push((number, format!("{columns} columns: wrap it at {MAX_COLUMNS}")));
        }
    }
    long
}

/// Returns the lines that contain a banned phrase.
fn hidden_agents<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<Complaint> {
    let mut hidden = Vec::new();
    for (line, number) in lines.zip(1..) {
        for words in words::refused_words(line) {
            hidden.push((number, format!("\"{words}\": name who acts, or what it is")));
        }
    }
    hidden
}

/// Finds comments with a refused opening, and types with a refused name.
fn openings_and_types(text: &str) -> Vec<Complaint> {
    let (mut complaints, mut is_in_comment) = (Vec::new(), false);
    for (line, number) in text.lines().zip(1..) {
        let first_line = comment(line).filter(|_| !is_in_comment);
        if let Some(opening) = first_line.and_then(words::refused_opening) {
            complaints.push((number, format!("\"{opening} …\": begin with a noun or a verb")));
        }
        if let Some(name) = words::refused_type(line) {
            complaints.push((number, format!("type {name}: name it with a noun")));
        }
        is_in_comment = comment(line).is_some();
    }
    complaints
}

/// Returns the doc comments that have too few words.
fn short_docs(text: &str) -> Vec<Complaint> {
    let mut short = Vec::new();
    let mut doc = String::new();
    for (line, number) in text.lines().zip(1..) {
        if let Some(more) = line.trim_start().strip_prefix("///") {
            doc += more;
            continue;
        }
        let words = doc.split_whitespace().count();
        let names_something = doc.contains(['`', '"']);
        if (1..MIN_WORDS).contains(&words) && !names_something {
            short.push((
                number - 1,
                format!(
                    "\"{}\" says nothing: say what its item is, or remove it",
                    doc.trim()
                ),
            ));
        }
        doc.clear();
    }
    short
}

/// Returns the text of a line that contains only a comment.
fn comment(line: &str) -> Option<&str> {
    let text = line.trim_start().strip_prefix("//")?;
    Some(text.trim_start_matches(['/', '!']))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(complaints: &[Complaint]) -> Vec<usize> {
        complaints.iter().map(|(number, _)| *number).collect()
    }

    #[test]
    fn long_comment_is_flagged_but_not_code() {
        let words = "word ".repeat(25);
        let link = "x".repeat(120);
        let text = format!(
            "/// {words}\nlet a = \"{words}\"; // {words}\n// | {words}\n/// ```\n/// {words}\n/// ```\n    // {words}\n//! {link}"
        );
        assert_eq!(numbers(&long_comments(&text)), [1, 7]);
    }

    #[test]
    fn comment_width_includes_indentation() {
        let hundred = format!("    // {}", "ab ".repeat(31));
        assert_eq!(hundred.trim_end().chars().count(), 99);
        assert!(long_comments(hundred.trim_end()).is_empty());
        assert_eq!(numbers(&long_comments(&format!("  {}", hundred.trim_end()))), [1]);
    }

    #[test]
    fn tables_headings_code_and_links_may_be_long() {
        let words = "word ".repeat(25);
        let link = format!("- [a]({})", "x".repeat(120));
        let page = format!("# {words}\n| {words} |\n```text\n{words}\n```\n{words}\n- {words}\n{link}");
        assert_eq!(numbers(&long_lines(page.lines())), [6, 7]);
    }

    #[test]
    fn banned_phrases_are_flagged() {
        let page = "The client waits.\nWhoever waits is told.\nIt tells what became of it.";
        assert_eq!(numbers(&hidden_agents(page.lines())), [2, 2, 3]);
    }

    #[test]
    fn only_first_line_of_comment_is_an_opening() {
        let text = "/// What it is.\n/// Who has it.\nstruct Held;\n// Of a leader.\n";
        assert_eq!(numbers(&openings_and_types(text)), [1, 3, 4]);
    }

    #[test]
    fn two_word_doc_is_flagged() {
        let text = "/// Which.\na: u8,\n    /// Its name.\n    b: u8,\n/// Which of the\n/// two.\nc: u8,\n// No doc.\n";
        assert_eq!(numbers(&short_docs(text)), [1, 3]);
    }
}
