//! `tidelog queue dead-letters`

use anyhow::Result;
use clap::Args;
use tidelog_client::{Admin, RecordStatus};
use tidelog_toolkit::queue::json::ShownStatus;
use tidelog_toolkit::schemas::JsonParts;

use super::cells::content;
use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, OutputFormat, or_dash};
use crate::suggest::for_queue;

/// Flags of `tidelog queue dead-letters`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Queue name
    queue: String,
    /// List at most this many dead letters
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    max_messages: u64,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let (admin, format) = (flags.connect.admin().await?, flags.output.output);
    let mut columns = Columns::new(&["RECORD", "DELIVERIES", "REASON", "COPY", "KEY", "VALUE"]);
    let (mut token, mut found) = (None, 0);
    let decoder = crate::commands::decoder(admin.clone());
    loop {
        let page = admin.list_dead_letters(&flags.queue, token.as_deref()).await;
        let page = for_queue(&admin, &flags.queue, page).await?;
        for status in &page.dead_letters {
            found += 1;
            let json = decoder.decode(status).await?;
            match format {
                _ if found > flags.max_messages => break,
                OutputFormat::Json => output::json_line(&ShownStatus::new(status, &json))?,
                _ => columns.row(row(status, &json, format == OutputFormat::Wide)),
            }
        }
        token = page.next_token;
        if token.is_none() || found > flags.max_messages {
            break;
        }
    }
    if format != OutputFormat::Json {
        columns.print()?;
    }
    if found > flags.max_messages {
        crate::report!(
            "tidelog: queue \"{}\" has more dead letters; raise -n to list them",
            flags.queue
        );
    }
    if found == 0 {
        point_to_source(&admin, &flags.queue).await;
    }
    Ok(())
}

/// Explains an empty list if the queue holds the dead letters of another.
async fn point_to_source(admin: &Admin, name: &str) {
    let own = admin.describe_queue(name).await;
    if !own.is_ok_and(|own| own.summary.topics == [name] && own.summary.oldest_timestamp_ms.is_some()) {
        return;
    }
    let queues = admin.list_queues(None).await.unwrap_or_default();
    if let Some(source) = queues
        .iter()
        .find(|queue| queue.dead_letter_topic.as_deref() == Some(name))
    {
        crate::report!(
            "tidelog: queue \"{name}\" holds the dead letters of queue \"{}\"; name that queue to list them",
            source.name
        );
    }
}

fn row(status: &RecordStatus, json: &JsonParts, wide: bool) -> [String; 6] {
    let record = status.record.as_ref();
    [
        status.position.to_string(),
        status.deliveries.to_string(),
        or_dash(status.reason.as_ref()),
        or_dash(status.dead_letter.as_ref()),
        content(
            record.and_then(|record| json.key_text().or(record.key.as_deref())),
            wide,
        ),
        content(
            record.and_then(|record| json.value_text().or(record.value.as_deref())),
            wide,
        ),
    ]
}
