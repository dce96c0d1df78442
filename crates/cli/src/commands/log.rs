//! `tidelog log`: inspects a data directory without a broker. It also works while a broker has the
//! directory open.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use bytes::Bytes;
use clap::{Args, Subcommand};
use serde::Serialize;
use sha2::{Digest, Sha256};
use tidelog_broker_server::offline::{Reach, SavedMetadata};
use tidelog_broker_server::read_topic_names;
use tidelog_cluster::ClusterImage;
use tidelog_log::StoredPartition;
use tidelog_record::{Batch, MAX_OPENED_BYTES};
use tidelog_storage::{ReadOnlyStore, RocksStore};
use tidelog_types::{BatchInfo, BatchKind, Offset, TransactionOutcome, plural};
use uuid::Uuid;

use super::log_outcomes::UncommittedSpans;
use super::log_rebuild;
use crate::exit::{Exit, Failure};
use crate::output::{
    self, Columns, FORMAT_HELP, Format, OutputFlag, OutputFormat, ShownHeader, ShownRecord, write_json_line,
};

/// `tidelog log …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print every batch, with a digest for comparing replicas
    Dump(DumpFlags),
    /// Check every batch; exit code 5 if a batch is damaged or missing
    Verify(PlaceFlags),
    /// Show the offsets and size of every partition
    Stats(StatsFlags),
    /// Build a new index from the log files of a stopped broker whose `db` is lost or refused
    Rebuild(log_rebuild::Flags),
}

/// The data directory, and the partitions to inspect.
#[derive(Debug, Args)]
pub(crate) struct PlaceFlags {
    /// A broker's data directory
    dir: PathBuf,
    /// Only this topic
    #[arg(short, long, value_name = "NAME", conflicts_with = "topic_id")]
    topic: Option<String>,
    /// Only the topic with this id
    #[arg(long, value_name = "UUID")]
    topic_id: Option<Uuid>,
    /// Only this partition
    #[arg(short, long, value_name = "N")]
    partition: Option<u32>,
}

/// Flags of `tidelog log dump`.
#[derive(Debug, Args)]
pub(crate) struct DumpFlags {
    #[command(flatten)]
    place: PlaceFlags,
    /// Print records instead of batches, as JSON or in the format given by --format
    #[arg(long)]
    records: bool,
    /// Also print the records of open and aborted transactions
    #[arg(long, requires = "records")]
    uncommitted: bool,
    #[arg(short, long, value_name = "FORMAT", requires = "records", help = FORMAT_HELP)]
    format: Option<Format>,
    #[command(flatten)]
    output: OutputFlag,
}

/// Flags of `tidelog log stats`.
#[derive(Debug, Args)]
pub(crate) struct StatsFlags {
    #[command(flatten)]
    place: PlaceFlags,
    #[command(flatten)]
    output: OutputFlag,
}

/// A stored batch in the output.
#[derive(Debug, Serialize)]
struct ShownBatch {
    topic: Option<String>,
    topic_id: String,
    partition: u32,
    base_offset: u64,
    last_offset: u64,
    leader_epoch: u32,
    max_timestamp: i64,
    records: u32,
    size: u32,
    crc: String,
    sha256: String,
    /// `data` for a batch of a transaction, and `commit` or `abort` for its marker.
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<&'static str>,
    #[serde(skip)]
    compression: &'static str,
    #[serde(skip)]
    producer: Option<(u64, u16, i32)>,
}

impl ShownBatch {
    fn new(partition: StoredPartition, topic: Option<String>, batch: &Batch, bytes: &[u8]) -> Self {
        let (info, header) = (batch.info(), batch.header());
        Self {
            topic,
            topic_id: partition.partition.topic_id.to_string(),
            partition: partition.partition.partition.0,
            base_offset: info.base_offset.0,
            last_offset: info.last_offset.0,
            leader_epoch: info.leader_epoch.0,
            max_timestamp: info.max_timestamp_ms,
            records: header.record_count,
            size: info.size_bytes,
            crc: format!("{:08x}", header.crc),
            sha256: hex::encode(Sha256::digest(bytes)),
            transaction: match info.kind {
                BatchKind::Plain => None,
                BatchKind::Transactional => Some("data"),
                BatchKind::Marker(marker) if marker.outcome == TransactionOutcome::Commit => Some("commit"),
                BatchKind::Marker(_) => Some("abort"),
            },
            compression: header
                .attributes
                .compression()
                .map_or("unknown", tidelog_record::Compression::name),
            producer: info
                .producer
                .map(|stamp| (stamp.id.0, stamp.epoch.0, stamp.base_sequence.to_wire())),
        }
    }
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Dump(flags) => dump(flags),
        Command::Verify(flags) => verify(flags),
        Command::Stats(flags) => stats(flags),
        Command::Rebuild(flags) => log_rebuild::run(flags, &metadata_of(&flags.dir, Reach::Stored)?),
    }
}

pub(super) fn open(dir: &Path) -> Result<ReadOnlyStore> {
    if !dir.is_dir() {
        let text = format!(
            "{} is not a directory; specify a broker's data directory",
            dir.display()
        );
        return Err(Failure::new(Exit::NotFound, text).into());
    }
    RocksStore::open_read_only(dir).with_context(|| format!("opening {}", dir.display()))
}

pub(super) fn metadata_of(dir: &Path, reach: Reach) -> Result<SavedMetadata> {
    let found = SavedMetadata::read(dir, reach)?.filter(|found| found.image().cluster_id.is_some());
    found.with_context(|| {
        format!(
            "{} has no metadata; use another broker's directory",
            dir.display()
        )
    })
}

/// Returns the selected partitions, each with its topic's name if the metadata has it. They are
/// sorted by topic id and partition number, so that every broker lists them in the same order.
fn chosen(store: &ReadOnlyStore, place: &PlaceFlags) -> Result<Vec<(StoredPartition, Option<String>)>> {
    // Records must stay readable even if the metadata is damaged.
    let names = read_topic_names(&place.dir).unwrap_or_else(|error| {
        crate::report!("tidelog: topics are shown by id, because their names cannot be read: {error}");
        BTreeMap::new()
    });
    let name = |stored: &StoredPartition| names.get(&stored.partition.topic_id).map(ToString::to_string);
    let wanted: BTreeMap<_, _> = store
        .partitions()
        .into_iter()
        .filter(|stored| place.topic_id.is_none_or(|id| stored.partition.topic_id.0 == id))
        .filter(|stored| {
            place
                .partition
                .is_none_or(|partition| stored.partition.partition.0 == partition)
        })
        .filter(|stored| place.topic.is_none() || name(stored) == place.topic)
        .map(|stored| (stored.partition, (stored, name(&stored))))
        .collect();
    if wanted.is_empty() && (place.topic.is_some() || place.topic_id.is_some() || place.partition.is_some()) {
        let filters = [
            place.topic.as_ref().map(|topic| format!("--topic {topic}")),
            place.topic_id.map(|id| format!("--topic-id {id}")),
            place.partition.map(|number| format!("--partition {number}")),
        ];
        let filters: Vec<String> = filters.into_iter().flatten().collect();
        let text = format!(
            "no such partition in {}: nothing matches {}; `tidelog log stats` lists the partitions in this \
             directory",
            place.dir.display(),
            filters.join(" ")
        );
        return Err(Failure::new(Exit::NotFound, text).into());
    }
    Ok(wanted.into_values().collect())
}

fn name_or_id(partition: StoredPartition, topic: Option<String>) -> String {
    topic.unwrap_or_else(|| partition.partition.topic_id.to_string())
}

fn dump(flags: &DumpFlags) -> Result<()> {
    let store = open(&flags.place.dir)?;
    let mut out = output::pieces();
    let wide = flags.output.output == OutputFormat::Wide;
    let mut columns = batch_columns(wide);
    let partitions = chosen(&store, &flags.place)?;
    for (partition, topic) in partitions.iter().cloned() {
        let name = name_or_id(partition, topic.clone());
        // Skip data below the log start offset. Brokers physically remove that data at different
        // times, so their dumps would differ.
        let log_start = store.load(partition.local)?.log_start;
        let mut uncommitted = None;
        for bytes in store.batches(partition.local, log_start)? {
            // The store knows a partition only by its local id.
            let bytes = bytes.map_err(|error| {
                let known_as = format!("{name}-{}", partition.partition.partition.0);
                damaged(error.to_string().replace(&partition.local.to_string(), &known_as))
            })?;
            let batch = Batch::framed(bytes.clone()).map_err(damaged)?;
            if flags.records {
                let info = batch.info();
                if info.kind == BatchKind::Transactional && !flags.uncommitted {
                    if uncommitted.is_none() {
                        uncommitted = Some(uncommitted_from(&store, partition, info.base_offset)?);
                    }
                    if uncommitted.as_ref().is_some_and(|found| found.contains(&info)) {
                        continue;
                    }
                }
                let place = (name.as_str(), partition.partition.partition.0);
                dump_records(place, &batch, log_start, flags.format.as_ref(), &mut out)?;
                continue;
            }
            let shown = ShownBatch::new(partition, topic.clone(), &batch, &bytes);
            match flags.output.output {
                OutputFormat::Json => write_json_line(&mut out, &shown)?,
                OutputFormat::Table | OutputFormat::Wide => columns.row(cells(&shown, wide)),
            }
        }
    }
    out.flush()?;
    drop(out);
    if !flags.records && flags.output.output != OutputFormat::Json {
        columns.print()?;
    }
    if let Ok(metadata) = metadata_of(&flags.place.dir, Reach::Stored) {
        warn_of_evicted(
            &store,
            metadata.image(),
            partitions.iter().map(|(stored, _)| *stored),
        )?;
        if flags.place.partition.is_none() {
            warn_of_missing(metadata.image(), &flags.place, &partitions);
        }
    }
    check_complete(&store)
}

/// Warns if the directory has only some partitions of the topic that the flags name.
fn warn_of_missing(image: &ClusterImage, place: &PlaceFlags, found: &[(StoredPartition, Option<String>)]) {
    let first = found
        .first()
        .filter(|_| place.topic.is_some() || place.topic_id.is_some());
    let topic = first.and_then(|(stored, _)| image.topic(stored.partition.topic_id));
    if let Some(topic) = topic.filter(|topic| topic.partitions.len() > found.len()) {
        crate::report!(
            "tidelog: warning: this directory has only {} of the {} partitions of {}; dump the others from \
             other brokers' directories",
            found.len(),
            topic.partitions.len(),
            topic.name
        );
    }
}

/// Warns if the directory lacks records of these partitions because they are only in the bucket.
/// Returns those partitions' names.
pub(super) fn warn_of_evicted(
    store: &ReadOnlyStore,
    image: &ClusterImage,
    partitions: impl IntoIterator<Item = StoredPartition>,
) -> Result<Vec<String>> {
    let (mut names, mut offsets) = (Vec::new(), 0);
    for stored in partitions {
        let id = stored.partition;
        if let Some((topic, archive)) = image.topic(id.topic_id).zip(image.archive(id))
            && archive.is_evictable
            && let count @ 1.. = store
                .load(stored.local)?
                .log_start
                .0
                .saturating_sub(archive.start.0)
        {
            names.push(format!("{}-{}", topic.name, id.partition));
            offsets += count as usize;
        }
    }
    if !names.is_empty() {
        crate::report!(
            "tidelog: warning: this lacks the oldest {} of {}, which only the bucket has; keep the bucket too",
            plural(offsets, "record"),
            output::some_of(&names)
        );
    }
    Ok(names)
}

/// Reads ahead for the outcomes of transactions, up to the log's end or its first damage.
fn uncommitted_from(
    store: &ReadOnlyStore,
    partition: StoredPartition,
    from: Offset,
) -> Result<UncommittedSpans> {
    let mut found = UncommittedSpans::default();
    let batches = store.batches(partition.local, from)?;
    for batch in batches.map_while(|bytes| Batch::framed(bytes.ok()?).ok()) {
        found.note(&batch.info());
    }
    Ok(found)
}

fn batch_columns(wide: bool) -> Columns {
    let mut names = vec![
        "TOPIC-ID",
        "PARTITION",
        "BASE",
        "LAST",
        "EPOCH",
        "RECORDS",
        "SIZE",
        "CRC",
        "SHA256",
    ];
    if wide {
        names.extend(["TIMESTAMP", "COMPRESSION", "PRODUCER", "TRANSACTION"]);
    }
    names.push("TOPIC");
    Columns::new(&names)
}

fn cells(batch: &ShownBatch, wide: bool) -> Vec<String> {
    // The narrow table shows only a prefix of the digest, which is enough to distinguish batches.
    let digest = if wide { &batch.sha256 } else { &batch.sha256[..16] };
    let mut cells = vec![
        batch.topic_id.clone(),
        batch.partition.to_string(),
        batch.base_offset.to_string(),
        batch.last_offset.to_string(),
        batch.leader_epoch.to_string(),
        batch.records.to_string(),
        batch.size.to_string(),
        batch.crc.clone(),
        digest.to_owned(),
    ];
    if wide {
        let producer = batch
            .producer
            .map(|(id, epoch, sequence)| format!("{id}/{epoch}@{sequence}"));
        let timestamp = batch.max_timestamp.to_string();
        cells.extend([
            timestamp,
            batch.compression.to_owned(),
            output::or_dash(producer),
            output::or_dash(batch.transaction),
        ]);
    }
    cells.push(output::or_dash(batch.topic.as_ref()));
    cells
}

fn dump_records(
    (topic, partition): (&str, u32),
    batch: &Batch,
    log_start: Offset,
    format: Option<&Format>,
    out: &mut impl Write,
) -> Result<()> {
    let records = batch.open(MAX_OPENED_BYTES).map_err(damaged)?;
    for record in &records {
        let record = record.map_err(damaged)?;
        if record.offset < log_start {
            continue;
        }
        let shown = ShownRecord {
            topic,
            partition,
            offset: record.offset.0,
            leader_epoch: batch.info().leader_epoch.0,
            timestamp_ms: record.timestamp_ms,
            key: record.key,
            value: record.value,
            headers: record
                .headers()
                .map(|header| ShownHeader {
                    key: header.key,
                    value: header.value,
                })
                .collect(),
            json: tidelog_toolkit::schemas::JsonParts::NONE,
        };
        match format {
            Some(format) => format.write(&shown, out)?,
            None => write_json_line(out, &shown)?,
        }
    }
    Ok(())
}

/// Fails if the store is damaged, because the output may then be incomplete.
fn check_complete(store: &ReadOnlyStore) -> Result<()> {
    match store.damage() {
        Some(damage) => Err(damaged(format!("the output may be incomplete: {damage}")).into()),
        None => Ok(()),
    }
}

fn damaged(error: impl std::fmt::Display) -> Failure {
    let text = format!("{error}; run `tidelog log verify` to check the whole directory");
    Failure::new(Exit::Unhealthy, text)
}

fn verify(place: &PlaceFlags) -> Result<()> {
    let store = open(&place.dir)?;
    let (mut partitions, mut batches, mut problems) = (0_u64, 0_u64, 0_u64);
    if let Some(damage) = store.damage() {
        output::line(damage)?;
        problems += 1;
    }
    for (partition, topic) in chosen(&store, place)? {
        partitions += 1;
        let found = problems_of(&store, partition, check)?;
        batches += found.batches;
        let name = name_or_id(partition, topic);
        for problem in &found.problems {
            output::line(&format!("{name}-{}: {problem}", partition.partition.partition))?;
        }
        problems += found.problems.len() as u64;
    }
    if problems > 0 {
        let text = format!(
            "found {} in {batches} batches of {}; if its broker does not repair them, replace the \
             data directory (steps in docs/operating/troubleshooting.md)",
            plural(problems, "problem"),
            plural(partitions, "partition")
        );
        return Err(Failure::new(Exit::Unhealthy, text).into());
    }
    output::line(&format!(
        "no problems found in {batches} batches of {}",
        plural(partitions, "partition")
    ))
}

/// The result of checking one partition.
pub(super) struct Findings {
    batches: u64,
    /// Damaged batches, and gaps between the log start and the log end.
    pub(super) problems: Vec<String>,
}

/// Reads a partition, and passes each batch with a valid checksum to `check`.
pub(super) fn problems_of(
    store: &ReadOnlyStore,
    partition: StoredPartition,
    mut check: impl FnMut(Bytes) -> Result<BatchInfo, String>,
) -> Result<Findings> {
    let log = store.load(partition.local)?;
    let (mut batches, mut problems) = (0, Vec::new());
    // The offset at which the next batch must begin; unknown after a damaged batch.
    let mut due = Some(log.log_start);
    for bytes in store.batches(partition.local, log.log_start)? {
        batches += 1;
        let checked = bytes.map_err(|error| error.to_string()).and_then(&mut check);
        match checked {
            Ok(info) => {
                // The first batch may begin before the log start, because trimming keeps the whole
                // batch that contains it.
                let fits = |due| info.base_offset == due || (due == log.log_start && info.base_offset < due);
                if let Some(due) = due.filter(|due| !fits(*due)) {
                    problems.push(format!(
                        "a batch begins at offset {}, but should begin at offset {due}",
                        info.base_offset
                    ));
                }
                due = Some(info.end_offset());
            }
            Err(problem) => {
                problems.push(problem);
                due = None;
            }
        }
    }
    if let Some(end) = due.filter(|end| *end != log.log_end) {
        problems.push(format!(
            "the last batch ends at offset {end}, but the log end offset is {}",
            log.log_end
        ));
    }
    Ok(Findings { batches, problems })
}

/// Checks a batch and each of its records.
fn check(bytes: Bytes) -> Result<BatchInfo, String> {
    let batch = Batch::from_log(bytes).map_err(|error| error.to_string())?;
    let info = batch.info();
    let at = |problem: String| format!("batch {}: {problem}", info.base_offset);
    let records = batch
        .open(MAX_OPENED_BYTES)
        .map_err(|error| at(error.to_string()))?;
    for record in &records {
        record.map_err(|error| at(error.to_string()))?;
    }
    Ok(info)
}

#[derive(Debug, Serialize)]
struct ShownPartition {
    topic: Option<String>,
    topic_id: String,
    partition: u32,
    log_start: u64,
    log_end: u64,
    hw: u64,
    leader_epochs: Vec<ShownEpoch>,
    producers: usize,
    batches: u64,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct ShownEpoch {
    epoch: u32,
    start_offset: u64,
}

fn stats(flags: &StatsFlags) -> Result<()> {
    let store = open(&flags.place.dir)?;
    let mut shown = Vec::new();
    for (partition, topic) in chosen(&store, &flags.place)? {
        let log = store.load(partition.local)?;
        let (mut batches, mut size) = (0, 0);
        for bytes in store.batches(partition.local, log.log_start)? {
            batches += 1;
            size += bytes.map_err(damaged)?.len() as u64;
        }
        let epochs = log.epochs.iter();
        shown.push(ShownPartition {
            topic,
            topic_id: partition.partition.topic_id.to_string(),
            partition: partition.partition.partition.0,
            log_start: log.log_start.0,
            log_end: log.log_end.0,
            hw: log.high_watermark.0,
            leader_epochs: epochs
                .map(|entry| ShownEpoch {
                    epoch: entry.epoch.0,
                    start_offset: entry.start_offset.0,
                })
                .collect(),
            // An entry without batches is not a real producer. It only records that the state of
            // some producers was dropped.
            producers: log.producers.iter().filter(|one| !one.batches.is_empty()).count(),
            batches,
            bytes: size,
        });
    }
    output::show(flags.output.output, &shown, |_| stats_columns(&shown))?;
    check_complete(&store)
}

fn stats_columns(partitions: &[ShownPartition]) -> Columns {
    let names = [
        "TOPIC-ID",
        "PARTITION",
        "START",
        "END",
        "HW",
        "EPOCH",
        "PRODUCERS",
        "BATCHES",
        "BYTES",
        "TOPIC",
    ];
    let mut columns = Columns::new(&names);
    for partition in partitions {
        columns.row([
            partition.topic_id.clone(),
            partition.partition.to_string(),
            partition.log_start.to_string(),
            partition.log_end.to_string(),
            partition.hw.to_string(),
            output::or_dash(partition.leader_epochs.last().map(|entry| entry.epoch)),
            partition.producers.to_string(),
            partition.batches.to_string(),
            partition.bytes.to_string(),
            output::or_dash(partition.topic.as_ref()),
        ]);
    }
    columns
}
