//! Prints a queue's records page by page, for `queue peek` and `queue dead-letters`.

use anyhow::Result;
use clap::Args;
use tidelog_client::Admin;
use tidelog_toolkit::admin::{EntryPage, QueueEntry};
use tidelog_toolkit::queue::json::ShownStatus;

use super::cells::content;
use super::name::QueueName;
use crate::output::{self, Columns, OutputFlag, OutputFormat};
use crate::suggest::for_queue;
use crate::{report, waiting};

/// A column's name, and the function that fills its cells.
pub(super) type Column = (&'static str, fn(&QueueEntry) -> String);

/// Flags of a command that lists a queue's records.
#[derive(Debug, Args)]
pub(super) struct ListFlags {
    #[command(flatten)]
    pub(super) queue: QueueName,
    /// List at most this many
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    max_messages: u64,
    #[command(flatten)]
    output: OutputFlag,
}

impl ListFlags {
    fn is_wide(&self) -> bool {
        self.output.output == OutputFormat::Wide
    }

    /// Prints the records, which messages call `noun`. A table has key and value after `columns`.
    /// Returns false if there are none.
    pub(super) async fn print(
        &self,
        admin: &Admin,
        noun: &str,
        columns: &[Column],
        page: impl AsyncFn(Option<String>) -> tidelog_client::Result<EntryPage>,
    ) -> Result<bool> {
        let names: Vec<_> = columns
            .iter()
            .map(|(name, _)| *name)
            .chain(["KEY", "VALUE"])
            .collect();
        let mut table = (self.output.output != OutputFormat::Json).then(|| Columns::new(&names));
        let (decoder, mut token, mut found) = (crate::commands::decoder(admin.clone()), None, 0_u64);
        loop {
            let (records, next) = for_queue(admin, &self.queue, page(token).await).await?;
            waiting::answered();
            for status in records.iter().take((self.max_messages - found) as usize) {
                let (json, record) = (decoder.decode(status).await?, status.record.as_ref());
                if let Some(table) = &mut table {
                    let key = record.and_then(|record| json.key_text().or(record.key.as_deref()));
                    let value = record.and_then(|record| json.value_text().or(record.value.as_deref()));
                    let mut row: Vec<_> = columns.iter().map(|(_, cell)| cell(status)).collect();
                    row.extend([key, value].map(|bytes| content(bytes, self.is_wide())));
                    table.row(row);
                } else {
                    output::json_line(&ShownStatus::new(status, &json))?;
                }
            }
            found += records.len() as u64;
            token = next;
            if token.is_none() || found > self.max_messages {
                break;
            }
        }
        if let Some(table) = table {
            table.print()?;
        }
        if found > self.max_messages {
            report!(
                "tidelog: queue \"{}\" has more {noun}; raise -n to list them",
                self.queue
            );
        }
        Ok(found > 0)
    }
}
