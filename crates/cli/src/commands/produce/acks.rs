//! `-o json`: prints one line per acknowledged record.

use anyhow::Result;
use serde::Serialize;
use tidelog_client::producer::RecordMetadata;

use crate::exit::is_broken_pipe;
use crate::output::{Stdout, write_json_line};

/// Number of buffered bytes that triggers a flush.
const FLUSH_BYTES: usize = 32 * 1024;

/// The position of a stored record, in the JSON output.
#[derive(Debug, Serialize)]
struct ShownAck<'a> {
    /// The record's number within this run, starting at 1.
    record: u64,
    topic: &'a str,
    partition: u32,
    /// Null with acks=0, because the broker sends no response.
    offset: Option<u64>,
    timestamp: i64,
    /// Present if message ids are checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    duplicate: Option<bool>,
}

/// Prints acknowledgements in the order in which they arrive.
#[derive(Debug)]
pub(super) struct Acks {
    out: Stdout,
    buffer: Vec<u8>,
    has_offsets: bool,
    /// True if the process reading our standard output has closed the pipe. Acknowledgements are
    /// then discarded, but records are still produced.
    unread: bool,
}

impl Acks {
    pub(super) fn new(has_offsets: bool) -> Self {
        Self {
            out: Stdout::start(),
            buffer: Vec::new(),
            has_offsets,
            unread: false,
        }
    }

    pub(super) fn note(
        &mut self,
        record: u64,
        stored: &RecordMetadata,
        duplicate: Option<bool>,
    ) -> Result<()> {
        let shown = ShownAck {
            record,
            topic: stored.topic.as_str(),
            partition: stored.partition,
            offset: self.has_offsets.then_some(stored.offset),
            timestamp: stored.timestamp_ms,
            duplicate,
        };
        write_json_line(&mut self.buffer, &shown)
    }

    pub(super) fn should_flush(&self) -> bool {
        self.buffer.len() >= FLUSH_BYTES
    }

    /// Writes the buffered acknowledgements.
    pub(super) async fn flush(&mut self) -> Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let buffer = std::mem::take(&mut self.buffer);
        if self.unread {
            return Ok(());
        }
        match self.out.write(buffer).await {
            Ok(buffer) => self.buffer = buffer,
            Err(error) if is_broken_pipe(&error) => self.unread = true,
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
