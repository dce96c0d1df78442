//! `tidelog queue inspect`

use anyhow::Result;
use clap::Args;
use tidelog_client::admin::v1::{RecordPosition, RecordState};
use tidelog_client::{Admin, ErrorCode};
use tidelog_toolkit::admin::{AdminExt as _, QueueEntry, non_empty};
use tidelog_toolkit::amqp::{AmqpMessage, HISTORY};
use tidelog_toolkit::position::Position;
use tidelog_toolkit::queue::json::ShownStatus;
use tidelog_toolkit::queue::record_position;
use tidelog_toolkit::schemas::JsonParts;
use uuid::Uuid;

use super::cells::{content, report_hindrance};
use super::name::QueueName;
use super::search;
use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, ShownRecord, moment};
use crate::suggest::for_queue;

/// Flags of `tidelog queue inspect`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    queue: QueueName,
    /// The record, as `queue peek` and `queue dead-letters` list it, or as PARTITION:OFFSET
    #[arg(value_parser = record_position, required_unless_present = "id")]
    record: Option<RecordPosition>,
    /// The MessageId from SQS, or a message id to search for: the header tidelog.message-id, or
    /// AMQP's message-id
    #[arg(long, conflicts_with = "record")]
    id: Option<String>,
    /// Start of that search: `beginning`, a time, or an age such as -2d
    #[arg(
        long,
        value_name = "WHERE",
        default_value = "-1h",
        allow_hyphen_values = true,
        conflicts_with = "record"
    )]
    from: Position,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let status = match &flags.record {
        Some(position) => at(&admin, &flags.queue, position).await?,
        None => by_id(&admin, flags, flags.id.as_deref().unwrap_or_default()).await?,
    };
    let json = crate::commands::decoder(admin).decode(&status).await?;
    output::show(flags.output.output, &ShownStatus::new(&status, &json), |wide| {
        columns(&status, &json, wide)
    })
}

async fn at(admin: &Admin, queue: &str, position: &RecordPosition) -> Result<QueueEntry> {
    for_queue(admin, queue, admin.tools().inspect_record(queue, position).await).await
}

async fn by_id(admin: &Admin, flags: &Flags, id: &str) -> Result<QueueEntry> {
    let (name, mut sqs_error) = (&*flags.queue, None);
    if id.parse::<Uuid>().is_ok() {
        // The ids that producers choose are often UUIDs too.
        let misses = [ErrorCode::UnknownTopicOrPartition, ErrorCode::InvalidRequest].map(Some);
        match admin.tools().inspect_sqs_message(name, id).await {
            Err(error) if misses.contains(&error.code()) => sqs_error = Some(error),
            status => return for_queue(admin, name, status).await,
        }
    }
    let queue = for_queue(admin, name, admin.tools().queue_summary(name).await).await?;
    report_hindrance(&queue);
    let position = search::by_id(admin, &queue.topics, id, flags.from).await;
    if let (Err(_), Some(error)) = (&position, sqs_error) {
        crate::report!(
            "tidelog: the id was not found as a MessageId of SQS: {}",
            error.message()
        );
    }
    at(admin, name, &position?.into()).await
}

fn columns(status: &QueueEntry, json: &JsonParts, wide: bool) -> Columns {
    let time_name = match status.state() {
        RecordState::Acquired => "locked until",
        RecordState::Delayed => "delayed until",
        _ => "since",
    };
    let record = status.record.as_ref();
    let rows = [
        ("state", Some(explain(status.state()).to_owned())),
        (
            "deliveries",
            (status.deliveries > 0).then(|| status.deliveries.to_string()),
        ),
        ("first delivery", status.first_delivery_ms.map(moment)),
        (time_name, status.time_ms.map(moment)),
        (
            "waits for offset",
            status.waits_for.map(|offset| offset.to_string()),
        ),
        ("worker", non_empty(status.worker.clone())),
        ("reason", non_empty(status.reason.clone())),
        (
            "dead letter",
            status.dead_letter.as_ref().map(ToString::to_string),
        ),
        ("timestamp", record.map(|record| moment(record.timestamp_ms))),
        (
            "key",
            record.map(|record| content(json.key_text().or(record.key.as_deref()), wide)),
        ),
        (
            "value",
            record.map(|record| content(json.value_text().or(record.value.as_deref()), wide)),
        ),
    ];
    let mut columns = Columns::new(&["RECORD", &status.position.to_string()]);
    for (name, value) in rows {
        if let Some(value) = value {
            columns.row([name.to_owned(), value]);
        }
    }
    let amqp = record.and_then(|record| ShownRecord::from(record).amqp());
    if let Some(message) = &amqp {
        add_amqp(&mut columns, message, wide);
    }
    let headers = record.iter().flat_map(|record| &record.headers);
    for header in headers.filter(|one| !amqp.is_some_and(|all| all.has(&one.key_text(), one.value))) {
        let value = content(header.value, wide);
        columns.row(["header".to_owned(), format!("{}={value}", header.key_text())]);
    }
    columns
}

fn add_amqp(columns: &mut Columns, message: &AmqpMessage<'_>, wide: bool) {
    let exchange = |name: &[u8]| content(Some(if name.is_empty() { b"(default)" } else { name }), true);
    columns.row(["exchange".to_owned(), exchange(message.exchange)]);
    columns.row(["routing key".to_owned(), content(Some(message.routing_key), true)]);
    for (name, value) in message.properties() {
        columns.row(["property".to_owned(), format!("{name}={value}")]);
    }
    for death in message.deaths() {
        let times = if death.count == 1 {
            "once".to_owned()
        } else {
            format!("{} times", death.count)
        };
        let time_ms = death
            .time_s
            .and_then(|seconds| i64::try_from(seconds).ok()?.checked_mul(1000));
        let parts = [
            Some(format!("{} in queue {}, {times}", death.reason, death.queue)),
            time_ms.map(|ms| format!("first at {}", moment(ms))),
            (death.route)
                .map(|(name, key)| format!("from exchange {} with key {key:?}", exchange(name.as_bytes()))),
        ];
        columns.row([
            HISTORY.to_owned(),
            parts.into_iter().flatten().collect::<Vec<_>>().join(", "),
        ]);
    }
    let has_deaths = message.deaths().next().is_some();
    for (name, value) in message.headers() {
        if wide || !has_deaths || name != HISTORY.as_bytes() {
            let (name, value) = (String::from_utf8_lossy(name), value.to_string());
            columns.row([
                "header".to_owned(),
                format!("{name}={}", content(Some(value.as_bytes()), wide)),
            ]);
        }
    }
}

fn explain(state: RecordState) -> &'static str {
    match state {
        RecordState::NotWritten => "not written: the partition has no such offset yet",
        RecordState::NotScanned => "waiting: the queue has not reached it yet",
        RecordState::Available => "available: it waits for a worker",
        RecordState::Delayed => "delayed",
        RecordState::Acquired => "acquired: a worker holds it",
        RecordState::Dead => "dead, and kept in the queue",
        RecordState::DeadLetter => "dead, and copied to the dead-letter topic or exchange",
        RecordState::Accepted => "accepted",
        RecordState::Discarded => "discarded",
        RecordState::Done => "done; details forgotten",
        RecordState::BeforeStart => "before the queue's start, purged, or done and past retention.ms",
        RecordState::Deleted => "deleted by retention or a trim",
        RecordState::BehindKey => "waiting: another record with the same key goes first",
        RecordState::FilteredOut => "left out by the queue's present filter, or done under an earlier one",
        RecordState::Unspecified => "unknown to this version of tidelog",
    }
}
