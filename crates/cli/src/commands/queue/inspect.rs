//! `tidelog queue inspect`

use anyhow::Result;
use clap::Args;
use tidelog_client::{RecordPosition, RecordState, RecordStatus};
use tidelog_toolkit::queue::json::ShownStatus;
use tidelog_toolkit::queue::record_position;

use super::cells::content;
use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, moment};
use crate::suggest::for_queue;

/// Flags of `tidelog queue inspect`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Queue name
    queue: String,
    /// The record, as PARTITION:OFFSET; as TOPIC:PARTITION:OFFSET if the queue has several topics
    #[arg(value_parser = record_position)]
    record: RecordPosition,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let status = admin.inspect_record(&flags.queue, &flags.record).await;
    let status = for_queue(&admin, &flags.queue, status).await?;
    output::show(flags.output.output, &ShownStatus::from(&status), |wide| {
        columns(&status, wide)
    })
}

fn columns(status: &RecordStatus, wide: bool) -> Columns {
    let time_name = match status.state {
        RecordState::Acquired => "locked until",
        RecordState::Delayed => "delayed until",
        _ => "since",
    };
    let record = status.record.as_ref();
    let rows = [
        ("state", Some(explain(status.state).to_owned())),
        (
            "deliveries",
            (status.deliveries > 0).then(|| status.deliveries.to_string()),
        ),
        ("first delivery", status.first_delivery_ms.map(moment)),
        (time_name, status.time_ms.map(moment)),
        ("worker", status.worker.clone()),
        ("reason", status.reason.clone()),
        (
            "dead letter",
            status.dead_letter.as_ref().map(ToString::to_string),
        ),
        ("timestamp", record.map(|record| moment(record.timestamp_ms))),
        ("key", record.map(|record| content(record.key.as_deref(), wide))),
        (
            "value",
            record.map(|record| content(record.value.as_deref(), wide)),
        ),
    ];
    let mut columns = Columns::new(&["RECORD", &status.position.to_string()]);
    for (name, value) in rows {
        if let Some(value) = value {
            columns.row([name.to_owned(), value]);
        }
    }
    for header in record.iter().flat_map(|record| &record.headers) {
        let value = content(header.value.as_deref(), wide);
        columns.row(["header".to_owned(), format!("{}={value}", header.key)]);
    }
    columns
}

fn explain(state: RecordState) -> &'static str {
    match state {
        RecordState::NotWritten => "not written: the partition has no such offset yet",
        RecordState::NotScanned => "waiting: the queue has not reached it yet",
        RecordState::Available => "available: it waits for a worker",
        RecordState::Delayed => "delayed",
        RecordState::Acquired => "acquired: a worker holds it",
        RecordState::Dead => "dead, and kept in the queue",
        RecordState::DeadLetter => "dead, and copied to the dead-letter topic",
        RecordState::Accepted => "accepted",
        RecordState::Discarded => "discarded",
        RecordState::Done => "done; details forgotten",
        RecordState::BeforeStart => "before the queue's start, or purged",
        RecordState::Deleted => "deleted by retention or a trim",
        _ => "unknown to this version of tidelog",
    }
}
