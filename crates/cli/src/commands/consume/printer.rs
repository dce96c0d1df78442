//! Prints records to standard output.

use std::io::Write;

use anyhow::Result;
use tidelog_client::ConsumedRecord;
use tidelog_toolkit::schemas::JsonParts;

use super::RecordFormat;
use crate::output::{Format, ShownRecord, Stdout, write_json_line};

/// Maximum number of records buffered before a flush.
pub(super) const MAX_UNFLUSHED: usize = 1_000;
/// Maximum number of bytes buffered before a flush.
const MAX_BYTES: usize = 256 * 1024;

/// Prints records in the selected format.
pub(super) struct Printer {
    out: Stdout,
    buffer: Vec<u8>,
    output: RecordFormat,
    format: Option<Format>,
}

impl Printer {
    pub(super) fn new(output: RecordFormat, format: Option<Format>) -> Self {
        Self {
            out: Stdout::start(),
            buffer: Vec::new(),
            output,
            format,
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
        Ok(())
    }

    /// True if the buffer should be flushed.
    pub(super) fn is_full(&self) -> bool {
        self.buffer.len() >= MAX_BYTES
    }

    /// Returns once all printed records have left this process. If the future is dropped earlier,
    /// an unknown part has been written.
    pub(super) async fn flush(&mut self) -> Result<()> {
        if !self.buffer.is_empty() {
            self.buffer = self.out.write(std::mem::take(&mut self.buffer)).await?;
        }
        Ok(())
    }
}
