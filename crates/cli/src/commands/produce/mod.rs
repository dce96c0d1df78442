//! `tidelog produce`: sends one record per input line.

mod acks;
mod conditional;
mod input;
mod line;
mod lines;
mod run;
mod tally;
mod values;

use std::path::PathBuf;
use std::time::Duration;

use crate::exit::Failure;
use anyhow::Result;
use bytesize::ByteSize;
use clap::{Args, ValueEnum};
use tidelog_client::RecordPart;
use tidelog_client::{Acks, Client, Compression, Producer};
use tidelog_toolkit::schemas::{Encoder, Models};
use tidelog_types::limits::MAX_MAX_MESSAGE_BYTES;
use tokio_util::sync::CancellationToken;

use super::with_cluster;
use crate::args::ConnectFlags;
use crate::{interrupt, waiting};
use input::InputFlags;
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
    /// Store the whole input as one batch that begins at this offset, or fail if the partition ends
    /// elsewhere
    #[arg(long, value_name = "N", conflicts_with_all = ["rate", "id_header", "acks", "no_idempotence", "compression", "linger", "batch_size"])]
    expect_offset: Option<u64>,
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
        conflicts_with = "id_header"
    )]
    compression: Codec,
    /// Acknowledgement level: after fsync on all in-sync replicas, after fsync on the leader, or
    /// when the leader has received the record
    #[arg(long, value_enum, default_value_t)]
    acks: AcksFlag,
    /// Disable idempotence: a retried record may be stored twice
    #[arg(long, conflicts_with = "id_header")]
    no_idempotence: bool,
    /// Time in milliseconds that a batch waits for more records
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=60_000), conflicts_with = "id_header")]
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

/// Produces until the input ends or a signal arrives.
pub(crate) fn run(flags: &Flags) -> Result<()> {
    with_cluster(|signalled| produce(flags, signalled))
}

async fn produce(flags: &Flags, signalled: CancellationToken) -> Result<()> {
    let sources = lines::sources(&flags.files, flags.input.framing())?;
    let (client, producer, encoder) = tokio::select! {
        biased;
        prepared = prepare(flags) => prepared?,
        () = signalled.cancelled() => return Err(interrupt::ended("nothing was sent")),
    };
    let has_offsets = flags.producer.acks != AcksFlag::None;
    let settings = RunSettings {
        topic: &flags.topic,
        input: &flags.input,
        encoder,
        rate: flags.rate,
        producer,
        client,
        acks: (flags.output == AckFormat::Json).then(|| acks::Acks::new(has_offsets)),
        sources,
    };
    match flags.expect_offset {
        Some(offset) => conditional::run(settings, offset, &signalled).await,
        None => Run::new(settings).run(&signalled).await,
    }
}

/// Connects. Fails before any input is sent if the topic or the partition does not exist.
async fn prepare(flags: &Flags) -> Result<(Client, Producer, Encoder)> {
    let client = flags.connect.client().await?;
    let partitions = waiting::for_topic(&client, &flags.topic, flags.connect.timeout()).await?;
    if let Some(wanted) = flags.input.partition
        && partitions.iter().all(|there| there.partition.0 != wanted)
    {
        return Err(waiting::no_partition(&flags.topic, partitions.len(), wanted).into());
    }
    let (producer, encoder) = futures::try_join!(producer(flags, &client), encoder(flags, &client))?;
    Ok((client, producer, encoder))
}

async fn encoder(flags: &Flags, client: &Client) -> Result<Encoder> {
    if flags.raw {
        return Ok(Encoder::default());
    }
    let (topic, message) = (&flags.topic, flags.message.as_deref());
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

async fn producer(flags: &Flags, client: &Client) -> Result<Producer> {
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
