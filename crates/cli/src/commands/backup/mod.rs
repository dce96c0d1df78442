//! `tidelog backup`: copies a data directory, also while its broker runs.

pub(super) mod destination;
pub(super) mod manifest;
pub(super) mod moment;
pub(super) mod pace;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use bytesize::ByteSize;
use clap::Args;
use serde::Serialize;
use tidelog_broker_server::offline::SAVED_FILE;
use tidelog_record::Batch;
use tidelog_toolkit::units::duration;

use self::destination::Destination;
use self::manifest::{Content, Manifest};
use self::moment::Moment;
use self::pace::Pace;
use super::durable::{sync_folder_of, write_durably};
use super::log;
use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::{self, OutputFlag};

/// Flags of `tidelog backup`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// A broker's data directory. Without --bootstrap, the command connects to that broker
    dir: PathBuf,
    /// A new folder, or that of this broker's last backup
    destination: PathBuf,
    /// Read at most this many bytes per second
    #[arg(long, value_name = "BYTES", default_value = "200MiB", value_parser = rate)]
    rate: u64,
    /// How long to wait for a running broker to catch up with its cluster
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    wait: Duration,
    /// Copy what the broker has, even if it is behind or has damaged batches. Needs no connection
    #[arg(long)]
    as_is: bool,
    /// Succeed although the broker lacks some partitions, and no bucket saves the whole cluster
    #[arg(long)]
    accept_different_times: bool,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

fn rate(text: &str) -> Result<u64, String> {
    match text.strip_suffix("/s").unwrap_or(text).parse::<ByteSize>() {
        Ok(size) if size.as_u64() > 0 => Ok(size.as_u64()),
        _ => Err("expected bytes per second, such as 50MiB".to_owned()),
    }
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct BackupOutput {
    path: PathBuf,
    metadata_position: u64,
    size_bytes: u64,
    copied_bytes: u64,
    /// The partitions that the broker does not hold.
    absent: Vec<String>,
    /// The partitions whose replica was out of sync.
    behind: Vec<String>,
    /// The partitions whose oldest records are only in the bucket.
    evicted: Vec<String>,
}

/// Runs the command.
pub(crate) fn run(flags: &Flags) -> Result<()> {
    super::keep_files_private();
    let began_ms = jiff::Timestamp::now().as_millisecond();
    let owner = log::open(&flags.dir)?.directory();
    let cluster = owner
        .cluster
        .context("the broker has not joined a cluster yet, so it has nothing to back up")?;
    let wanted = std::path::absolute(&flags.destination)?;
    let existing = wanted.ancestors().find_map(|folder| folder.canonicalize().ok());
    if existing
        .unwrap_or_default()
        .starts_with(flags.dir.canonicalize()?)
    {
        return Err(Failure::usage(
            "the destination lies inside the data directory; name a folder on another disk",
        )
        .into());
    }
    let destination = Destination::open(&flags.destination)?;
    let mut earlier = Manifest::read(&destination.latest())?;
    let mut manifest = Manifest {
        cluster_id: cluster.to_string(),
        broker_id: owner.broker.get(),
        began_ms,
        files: BTreeMap::new(),
    };
    if let Some(Manifest {
        cluster_id,
        broker_id,
        ..
    }) = &earlier
        && (cluster_id, broker_id) != (&manifest.cluster_id, &manifest.broker_id)
    {
        let place = flags.destination.display();
        let text = format!(
            "{place} has the backup of broker {broker_id} of cluster {cluster_id}; name a new folder"
        );
        return Err(Failure::usage(text).into());
    }

    let (moment, mut pace) = (moment::take(flags, owner)?, Pace::new(flags.rate));
    let (copied_bytes, size_bytes) = loop {
        let next = destination.next()?;
        let known = earlier.take().map_or_default(|earlier| earlier.files);
        let copied_bytes = copy(
            &moment,
            (&destination.latest(), &known),
            (&next, &mut manifest),
            &mut pace,
        )?;
        let size_bytes = manifest.files.values().map(|content| content.bytes).sum();
        pace.begin("verifying", size_bytes);
        match first_problem(&next, &mut pace)? {
            None => break (copied_bytes, size_bytes),
            Some(problem) if !known.is_empty() => {
                crate::report!(
                    "tidelog: warning: the copy has a problem, so all files are copied again: {problem}"
                );
            }
            Some(problem) if flags.as_is => {
                crate::report!("tidelog: warning: the backup has damage: {problem}");
                break (copied_bytes, size_bytes);
            }
            Some(problem) => {
                destination.next()?;
                let text = format!(
                    "no backup was made, because the copy has damage ({problem}); check the data directory with \
                     `tidelog log verify`, or pass --as-is"
                );
                return Err(Failure::new(Exit::Unhealthy, text).into());
            }
        }
    };
    destination.complete()?;

    let (image, copy) = (moment.metadata.image(), log::open(&destination.latest())?);
    let shown = BackupOutput {
        path: destination.latest(),
        metadata_position: moment.metadata.position(),
        size_bytes,
        copied_bytes,
        absent: moment::absent(image, owner.broker),
        behind: moment::behind(image, owner.broker),
        evicted: log::warn_of_evicted(&copy, image, copy.partitions())?,
    };
    for (names, why) in [(&shown.absent, "does not hold"), (&shown.behind, "is behind in")] {
        if !names.is_empty() {
            let (broker, names) = (owner.broker, output::some_of(names));
            crate::report!("tidelog: warning: broker {broker} {why} {names}; back up other brokers too");
        }
    }
    let (size, copied) = (ByteSize(size_bytes), ByteSize(copied_bytes));
    let sentence = format!(
        "backed up broker {} to {}: {size}, of which {copied} were copied",
        owner.broker,
        shown.path.display()
    );
    output::done(flags.output.output, &shown, &sentence)?;
    if shown.absent.is_empty() || image.bucket.is_active() || flags.accept_different_times {
        return Ok(());
    }
    let text = "this backup is saved, but cannot restore the cluster, and backups of several brokers show \
                different times, so they can lose messages that were passed on between them; give the cluster a \
                bucket, which may be a shared directory, or pass --accept-different-times";
    Err(Failure::new(Exit::Unhealthy, text).into())
}

/// Fills the folder `next`. A file that has the content of its namesake in `known` is linked.
/// Returns the size of the others.
fn copy(
    moment: &Moment,
    (latest, known): (&Path, &BTreeMap<PathBuf, Content>),
    (next, manifest): (&Path, &mut Manifest),
    pace: &mut Pace,
) -> Result<u64> {
    let files = moment
        .store
        .files()
        .context("listing the data directory's files")?;
    moment
        .store
        .prepare_copy(next)
        .with_context(|| format!("creating {}", next.display()))?;
    write_durably(&next.join(SAVED_FILE), &moment.metadata.to_bytes())?;
    pace.begin("copying", files.iter().map(|file| file.bytes).sum());
    let (mut copied_bytes, mut folders) = (0, BTreeMap::new());
    for file in files {
        let target = next.join(&file.name);
        let content = match known.get(&file.name) {
            Some(same)
                if same.bytes == file.bytes
                    && Content::of(&file.path, file.bytes, None, pace)? == *same
                    && is_intact(&latest.join(&file.name), *same, pace)
                    && std::fs::hard_link(latest.join(&file.name), &target).is_ok() =>
            {
                *same
            }
            _ => {
                let content = Content::of(&file.path, file.bytes, Some(&target), pace)?;
                copied_bytes += content.bytes;
                content
            }
        };
        folders.insert(file.name.parent().map(Path::to_owned), target);
        manifest.files.insert(file.name, content);
    }
    folders.values().try_for_each(|file| sync_folder_of(file))?;
    write_durably(&next.join(manifest::FILE), &serde_json::to_vec_pretty(manifest)?)?;
    Ok(copied_bytes)
}

/// True if a file of the earlier backup still has the content that `recover` will require.
fn is_intact(path: &Path, listed: Content, pace: &mut Pace) -> bool {
    pace.extend(listed.bytes);
    let is_intact = Content::of(path, u64::MAX, None, pace).is_ok_and(|found| found == listed);
    if !is_intact {
        crate::report!(
            "tidelog: warning: {} is missing or damaged, so it is copied again; check the backup's disk",
            path.display()
        );
    }
    is_intact
}

/// Opens the copy, and reads all its batches.
fn first_problem(copy: &Path, pace: &mut Pace) -> Result<Option<String>> {
    let store = match log::open(copy) {
        Ok(store) => store,
        Err(error) => return Ok(Some(format!("{error:#}"))),
    };
    if let Some(damage) = store.damage() {
        return Ok(Some(damage.to_owned()));
    }
    for partition in store.partitions() {
        let found = log::problems_of(&store, partition, |bytes| {
            pace.took(bytes.len());
            Batch::framed(bytes)
                .map(|batch| batch.info())
                .map_err(|error| error.to_string())
        })?;
        if let Some(problem) = found.problems.into_iter().next() {
            return Ok(Some(problem));
        }
    }
    Ok(None)
}
