//! Prints results as tables or as JSON.

mod columns;
mod flag;
mod format;
mod pipe;
mod stdout;
mod terminal;

use std::io::{self, BufWriter, Write};

use anyhow::{Context, Result};
use jiff::Timestamp;
use serde::Serialize;
use tidelog_types::Printable;

pub(crate) use columns::Columns;
pub(crate) use flag::{OutputFlag, OutputFormat};
pub(crate) use format::{Format, HELP as FORMAT_HELP};
pub(crate) use pipe::Pipe;
pub(crate) use stdout::Stdout;
pub(crate) use tidelog_toolkit::record_output::{ShownHeader, ShownRecord};

/// Shows one result on standard output.
pub(crate) fn show<T: Serialize>(
    format: OutputFormat,
    value: &T,
    columns: impl FnOnce(bool) -> Columns,
) -> Result<()> {
    match format {
        OutputFormat::Json => json_line(value),
        OutputFormat::Table => columns(false).print(),
        OutputFormat::Wide => columns(true).print(),
    }
}

/// Shows one result in several tables, with an empty line between them.
pub(crate) fn show_all<T: Serialize>(
    format: OutputFormat,
    value: &T,
    tables: impl FnOnce(bool) -> Vec<Columns>,
) -> Result<()> {
    let wide = match format {
        OutputFormat::Json => return json_line(value),
        OutputFormat::Table => false,
        OutputFormat::Wide => true,
    };
    let texts: Vec<String> = tables(wide).iter().map(Columns::text).collect();
    line(&texts.join("\n\n"))
}

/// Reports a completed action, either as JSON on standard output or as a sentence on standard
/// error.
pub(crate) fn done<T: Serialize>(format: OutputFormat, value: &T, sentence: &str) -> Result<()> {
    if format == OutputFormat::Json {
        return json_line(value);
    }
    crate::report!("{}", Printable(sentence));
    Ok(())
}

/// Prints a value as one line of JSON.
pub(crate) fn json_line<T: Serialize>(value: &T) -> Result<()> {
    let mut line = Vec::new();
    write_json_line(&mut line, value)?;
    print(&line)
}

/// Writes a value as one line of JSON.
pub(crate) fn write_json_line<T: Serialize>(out: &mut impl Write, value: &T) -> Result<()> {
    serde_json::to_writer(&mut *out, value)?;
    Ok(out.write_all(b"\n")?)
}

/// Prints a line of text. Unlike `println!`, it does not panic if standard output is closed.
pub(crate) fn line(text: &str) -> Result<()> {
    print(format!("{text}\n").as_bytes())
}

/// Prints bytes and flushes them. Only a terminal gets them escaped.
pub(crate) fn print(bytes: &[u8]) -> Result<()> {
    printed(terminal::write(bytes))
}

/// Adds the context "cannot write to standard output" to an error.
pub(crate) fn printed(outcome: io::Result<()>) -> Result<()> {
    outcome.context("cannot write to standard output")
}

/// Returns a buffered writer to standard output, for streamed results. Its error messages name
/// standard output as the failed destination.
pub(crate) fn pieces() -> impl Write {
    BufWriter::new(StdoutWriter)
}

struct StdoutWriter;

impl Write for StdoutWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        terminal::write(bytes).map(|()| bytes.len()).map_err(named)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn named(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot write to standard output: {error}"))
}

/// Formats an optional value for a table cell, with "-" for `None`.
pub(crate) fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a text for a table cell, with "-" for an empty one.
pub(crate) fn unless_empty(text: &str) -> String {
    or_dash((!text.is_empty()).then_some(text))
}

/// Formats a timestamp as RFC 3339, to the second.
pub(crate) fn moment(ms: i64) -> String {
    let moment = Timestamp::from_second(ms.div_euclid(1000));
    moment.map_or_else(|_| ms.to_string(), |moment| moment.to_string())
}

/// Formats a time with its milliseconds, so that it can be passed to `--at`.
pub(crate) fn exact_moment(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(|_| ms.to_string(), |moment| format!("{moment:.3}"))
}

/// Names partitions in a sentence.
pub(crate) fn some_of(names: &[String]) -> String {
    const MAX_NAMED: usize = 10;
    let more = names.len().saturating_sub(MAX_NAMED);
    let rest = if more > 0 {
        format!(" and {more} more")
    } else {
        String::new()
    };
    format!(
        "{} ({}{rest})",
        tidelog_types::plural(names.len(), "partition"),
        names[..names.len() - more].join(", ")
    )
}

/// Formats numbers for one table cell, separated by commas.
pub(crate) fn join(numbers: &[u32]) -> String {
    if numbers.is_empty() {
        return "-".to_owned();
    }
    let numbers: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    numbers.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_stream_has_one_object_per_line() {
        let mut out = Vec::new();
        for n in 0..2 {
            write_json_line(&mut out, &serde_json::json!({ "n": n, "text": "a\nb" })).unwrap();
        }
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "{\"n\":0,\"text\":\"a\\nb\"}\n{\"n\":1,\"text\":\"a\\nb\"}\n"
        );
    }

    #[test]
    fn empty_cells_show_dash() {
        assert_eq!(or_dash(Some(3)), "3");
        assert_eq!(or_dash(None::<u32>), "-");
        assert_eq!((join(&[1, 3]), join(&[])), ("1,3".to_owned(), "-".to_owned()));
    }
}
