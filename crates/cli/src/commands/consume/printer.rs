//! Prints records to standard output.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::Result;
use tidelog_client::ConsumedRecord;
use tidelog_toolkit::schemas::JsonParts;

use super::RecordFormat;
use crate::output::{Format, Pipe, ShownRecord, Stdout, write_json_line};

/// Time that a pipe's reader should need for one flush. Meanwhile no record is marked, and the
/// member does not poll.
const PIPE_FLUSH: Duration = Duration::from_millis(20);
/// Maximum number of bytes buffered before a flush.
const MAX_BYTES: usize = 256 * 1024;

/// Prints records in the selected format.
pub(super) struct Printer {
    out: Stdout,
    buffer: Vec<u8>,
    output: RecordFormat,
    format: Option<Format>,
    /// Set if the records go into a pipe one by one.
    pipe: Option<Pipe>,
    /// The end of each record in `buffer`.
    ends: Vec<usize>,
    /// Maximum number of records in one flush into a pipe. It follows the reader's pace.
    pace: usize,
    printed: u64,
    flushed: u64,
}

impl Printer {
    /// If the caller `commits`, a record in a pipe counts as delivered only once it is read.
    pub(super) fn new(output: RecordFormat, format: Option<Format>, commits: bool) -> Self {
        Self {
            out: Stdout::start(),
            buffer: Vec::new(),
            output,
            format,
            pipe: commits.then(Pipe::of_stdout).flatten(),
            ends: Vec::new(),
            pace: 1,
            printed: 0,
            flushed: 0,
        }
    }

    pub(super) fn print(&mut self, record: &ConsumedRecord, json: &JsonParts) -> Result<()> {
        let shown = || ShownRecord::from(record).with(json);
        let value = record.value.as_deref().unwrap_or_default();
        match (&self.format, self.output) {
            (Some(format), _) => format.write(&shown(), &mut self.buffer)?,
            (None, RecordFormat::Json) => write_json_line(&mut self.buffer, &shown())?,
            (None, RecordFormat::Raw) => self.buffer.write_all(value)?,
            (None, RecordFormat::Text) => {
                self.buffer.write_all(json.value_text().unwrap_or(value))?;
                self.buffer.write_all(b"\n")?;
            }
        }
        self.ends.push(self.buffer.len());
        self.printed += 1;
        Ok(())
    }

    /// Returns the number of records that were printed.
    pub(super) const fn printed(&self) -> u64 {
        self.printed
    }

    /// Returns how many of the printed records are known to have left this process and its pipe.
    pub(super) fn delivered(&self) -> u64 {
        self.pipe.as_ref().map_or(self.flushed, Pipe::taken)
    }

    /// True if the buffer should be flushed.
    pub(super) fn is_full(&self) -> bool {
        self.buffer.len() >= MAX_BYTES || (self.pipe.is_some() && self.ends.len() >= self.pace)
    }

    /// Returns once all printed records are delivered.
    pub(super) async fn flush(&mut self) -> Result<()> {
        if self.ends.is_empty() {
            return Ok(());
        }
        let (bytes, ends) = (std::mem::take(&mut self.buffer), std::mem::take(&mut self.ends));
        self.buffer = if let Some(pipe) = &self.pipe {
            let (began, count) = (Instant::now(), ends.len());
            let buffer = self.out.write_with(bytes, pipe.hand_over(ends)).await?;
            self.pace = if began.elapsed() < PIPE_FLUSH {
                self.pace.max(2 * count)
            } else {
                count.div_ceil(2)
            };
            buffer
        } else {
            self.out.write(bytes).await?
        };
        self.flushed = self.printed;
        Ok(())
    }
}
