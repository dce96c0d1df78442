//! `tidelog produce`: sends one record per input line. `queue send` shares all of it.

mod acks;
mod conditional;
mod input;
mod line;
mod lines;
mod run;
mod tally;
mod values;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::time::Duration;

use crate::exit::{Exit, Failure};
use anyhow::Result;
use bytesize::ByteSize;
use clap::{Args, ValueEnum};
use tidelog_client::admin::RecordPart;
use tidelog_client::producer::Compression;
use tidelog_client::{Acks, Client, Producer};
use tidelog_toolkit::schemas::{Encoder, Models};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tokio_util::sync::CancellationToken;

use super::with_cluster;
use crate::args::ConnectFlags;
use crate::{interrupt, suggest, waiting};
use input::InputFlags;
use lines::Source;
use run::{Run, RunSettings};

/// Default delivery timeout: the total time during which a record is retried.
const DELIVERY_TIMEOUT: Duration = Duration::from_mins(2);

/// Flags of `tidelog produce`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Topic to produce to
    topic: String,
    /// Files to read instead of standard input, one record per line
    files: Vec<PathBuf>,
    /// Store the whole input as one batch that begins at this offset, or fail if the partition ends
    /// elsewhere
    #[arg(long, value_name = "N", conflicts_with_all = ["rate", "id", "id_header", "acks", "no_idempotence", "compression", "linger", "batch_size"])]
    expect_offset: Option<u64>,
    #[command(flatten)]
    send: SendFlags,
}

/// Flags of every command that sends its input.
#[derive(Debug, Args)]
pub(super) struct SendFlags {
    #[command(flatten)]
    input: InputFlags,
    /// Print the position of each acknowledged record; the summary always goes to standard error
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t)]
    output: AckFormat,
    #[command(flatten)]
    producer: ProducerFlags,
    /// Send keys and values as they are, even if the topic has a schema
    #[arg(long)]
    raw: bool,
    /// The Protobuf message that the values are; by default the schema's first
    #[arg(long, value_name = "NAME", conflicts_with = "raw")]
    message: Option<String>,
    /// Send at most this many records per second
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The output format for acknowledgements.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum AckFormat {
    /// Print nothing
    #[default]
    None,
    /// One JSON object per line, in acknowledgement order: {record, topic, partition, offset,
    /// timestamp}; `record` counts from 1. --id-header adds `duplicate`
    Json,
}

/// Flags that configure the producer.
#[derive(Debug, Args)]
struct ProducerFlags {
    /// Compression type for batches
    #[arg(
        short = 'z',
        long,
        value_enum,
        value_name = "CODEC",
        default_value_t,
        conflicts_with_all = ["id", "id_header"]
    )]
    compression: Codec,
    /// Acknowledgement level: after fsync on all in-sync replicas, after fsync on the leader, or
    /// when the leader has received the record
    #[arg(long, value_enum, default_value_t)]
    acks: AcksFlag,
    /// Disable idempotence: a retried record may be stored twice
    #[arg(long, conflicts_with_all = ["id", "id_header"])]
    no_idempotence: bool,
    /// Time in milliseconds that a batch waits for more records
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=60_000), conflicts_with_all = ["id", "id_header"])]
    linger: u64,
    /// Maximum batch size in bytes before compression, e.g. 256KiB
    #[arg(long, value_name = "BYTES", default_value_t = ByteSize::kib(256))]
    batch_size: ByteSize,
    /// Maximum record size in bytes, e.g. 2MiB; the topic's max.message.bytes also applies
    #[arg(long, value_name = "BYTES", default_value_t = ByteSize::b(MAX_MAX_MESSAGE_BYTES.into()))]
    max_request_size: ByteSize,
}

/// A compression codec.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Codec {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// Kafka's `acks` setting.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum AcksFlag {
    #[default]
    All,
    #[value(name = "1", alias = "leader")]
    Leader,
    #[value(name = "0", alias = "none")]
    None,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}

impl From<AcksFlag> for Acks {
    fn from(acks: AcksFlag) -> Self {
        match acks {
            AcksFlag::All => Self::All,
            AcksFlag::Leader => Self::Leader,
            AcksFlag::None => Self::None,
        }
    }
}

/// The name on the command line.
#[derive(Debug, Clone, Copy)]
enum Destination<'a> {
    Topic(&'a str),
    Queue(&'a str),
}

/// Produces until the input ends or a signal arrives.
pub(crate) fn run(flags: &Flags) -> Result<()> {
    with_cluster(|signalled| async move {
        let sources = lines::sources(&flags.files, flags.send.input.framing())?;
        send(
            &flags.send,
            Destination::Topic(&flags.topic),
            sources,
            flags.expect_offset,
            signalled,
        )
        .await
    })
}

/// Sends `values` to a queue, or standard input if there are none.
pub(super) fn to_queue(queue: &str, values: &[String], flags: &SendFlags) -> Result<()> {
    with_cluster(|signalled| async move {
        let sources = match values {
            [] => lines::sources(&[], flags.input.framing())?,
            values => VecDeque::from([lines::of_arguments(values)]),
        };
        send(flags, Destination::Queue(queue), sources, None, signalled).await
    })
}

async fn send(
    flags: &SendFlags,
    to: Destination<'_>,
    sources: VecDeque<Source>,
    expected_offset: Option<u64>,
    signalled: CancellationToken,
) -> Result<()> {
    let settings = tokio::select! {
        biased;
        prepared = prepare(flags, to, sources) => prepared?,
        () = signalled.cancelled() => return Err(interrupt::ended("nothing was sent")),
    };
    match expected_offset {
        Some(offset) => conditional::run(settings, offset, &signalled).await,
        None => Run::new(settings).run(&signalled).await,
    }
}

/// Connects. Fails before any input is sent if the destination or the partition does not exist.
async fn prepare<'a>(
    flags: &'a SendFlags,
    to: Destination<'a>,
    sources: VecDeque<Source>,
) -> Result<RunSettings<'a>> {
    let (client, timeout) = (flags.connect.client().await?, flags.connect.timeout());
    let (topic, route) = match to {
        Destination::Topic(topic) => (topic.to_owned(), None),
        Destination::Queue(queue) => {
            let admin = client.admin().timeout(timeout);
            let route = waiting::on(|| format!("looking up queue {queue}"), admin.queue_route(queue)).await;
            let route = suggest::for_queue(&admin, queue, route).await?;
            (route.topic().to_owned(), Some(route))
        }
    };
    let partitions = waiting::for_topic(&client, &topic, timeout).await?;
    if let Some(wanted) = flags.input.partition
        && partitions.iter().all(|there| there.partition.0 != wanted)
    {
        return Err(waiting::no_partition(&topic, partitions.len(), wanted).into());
    }
    let (producer, encoder) = futures::try_join!(producer(flags, &client), encoder(flags, &client, &topic))?;
    if route.is_some() && flags.input.has_ids() && producer.message_id_window(&topic).await?.is_zero() {
        let text = format!(
            "the queue does not detect duplicates yet, so nothing was sent; run `tidelog topic alter {topic} \
             --config message.id.window.ms=5m`"
        );
        return Err(Failure::new(Exit::Failed, text).into());
    }
    let has_offsets = flags.producer.acks != AcksFlag::None;
    Ok(RunSettings {
        topic,
        route,
        to,
        has_offsets,
        input: &flags.input,
        encoder,
        rate: flags.rate,
        producer,
        client,
        acks: (flags.output == AckFormat::Json).then(|| acks::Acks::new(has_offsets)),
        sources,
    })
}

async fn encoder(flags: &SendFlags, client: &Client, topic: &str) -> Result<Encoder> {
    if flags.raw {
        return Ok(Encoder::default());
    }
    let message = flags.message.as_deref();
    let encoder = Encoder::of_topic(&client.admin(), &Models::default(), topic, message).await?;
    if message.is_some() && encoder.schema_name(RecordPart::Value).is_none() {
        return Err(Failure::usage(format!(
            "--message needs a schema, but {topic}-value has none; register one"
        ))
        .into());
    }
    for part in [RecordPart::Key, RecordPart::Value] {
        if let Some(schema) = encoder.schema_name(part) {
            let (name, input) = (part.name(), &flags.input);
            let what = if input.is_json() {
                format!("each {name}_json is")
            } else {
                format!("{name}s are")
            };
            crate::report!("tidelog: {what} encoded by {schema}; --raw turns that off");
        }
    }
    Ok(encoder)
}

async fn producer(flags: &SendFlags, client: &Client) -> Result<Producer> {
    let how = &flags.producer;
    let acks = Acks::from(how.acks);
    let bytes = |size: ByteSize| usize::try_from(size.as_u64()).unwrap_or(usize::MAX);
    let producer = client
        .producer()
        .acks(acks)
        .enable_idempotence(acks == Acks::All && !how.no_idempotence)
        .compression(how.compression.into())
        .linger(Duration::from_millis(how.linger))
        .batch_size(bytes(how.batch_size))
        .max_request_size(bytes(how.max_request_size))
        .delivery_timeout(flags.connect.given_timeout().unwrap_or(DELIVERY_TIMEOUT))
        .build()
        .await?;
    Ok(producer)
}
