//! `tidelog log rebuild`: builds a data directory's index again from its log files.
//!
//! A directory that may lack records must not return as an in-sync replica. It therefore gets the
//! file that keeps a broker from starting until `tidelog recover` has run.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde::Serialize;
use tidelog_broker_server::offline::{REBUILT_FILE, SAVED_FILE, SavedMetadata, empty_batches};
use tidelog_cluster::ClusterImage;
use tidelog_storage::rocks::{Filler, NewIndex};

use super::durable::write_durably;
use crate::output::{self, OutputFlag};

/// Flags of `tidelog log rebuild`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// A stopped broker's data directory
    pub(super) dir: PathBuf,
    /// Go on although records may be missing. The directory then needs `tidelog recover`
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    output: OutputFlag,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct Rebuilt {
    partitions: usize,
    /// The log files that no longer exist, and whose small batches only the old index had.
    deleted_files: usize,
    /// One sentence for each partition that is known to lack records.
    losses: Vec<String>,
}

/// Runs the command.
pub(super) fn run(flags: &Flags, metadata: &SavedMetadata) -> Result<()> {
    super::keep_files_private();
    let (dir, image) = (flags.dir.display(), metadata.image());
    let owners = image
        .brokers
        .values()
        .map(|broker| (broker.directory, broker.id))
        .collect();
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let new = NewIndex::build(
        &flags.dir,
        (image.cluster_id, &owners),
        Filler {
            empty_batches,
            now_ms,
        },
    )?;
    let new = new.with_context(|| format!("the index of {dir} is intact, so nothing was changed"))?;
    let shown = Rebuilt {
        partitions: new.logs.len(),
        deleted_files: new.deleted_files,
        losses: losses(&new, image),
    };
    for loss in &shown.losses {
        crate::report!("tidelog: warning: {loss}");
    }
    let next = if shown.deleted_files == 0 && shown.losses.is_empty() {
        "nothing is missing; start the broker"
    } else {
        ensure!(
            flags.accept_loss,
            "nothing was changed, because records that only the old index had cannot come back, and {} of the \
             log files no longer exist; if another replica or the bucket has the records, replace this \
             directory instead, and otherwise pass --accept-loss",
            shown.deleted_files
        );
        write_durably(&flags.dir.join(REBUILT_FILE), &[])?;
        write_durably(&flags.dir.join(SAVED_FILE), &metadata.to_bytes())?;
        "records may be missing, so stop all brokers and run `tidelog recover` on it. Then check the \
         offsets of all groups before their consumers start"
    };
    new.install()?;
    output::done(
        flags.output.output,
        &shown,
        &format!("rebuilt the index of {dir}: {next}"),
    )
}

fn losses(new: &NewIndex, image: &ClusterImage) -> Vec<String> {
    let mut losses = Vec::new();
    for topic in image.topics_by_name(None) {
        for (id, _) in topic
            .iter()
            .filter(|(_, known)| known.replicas.contains(&new.broker))
        {
            let name = format!("{}-{}", topic.name, id.partition);
            let Some(gaps) = new.logs.get(&id) else {
                losses.push(format!("the log files have no record of {name}"));
                continue;
            };
            if let Some((first, last)) = gaps.first().zip(gaps.last()) {
                let count: u64 = gaps.iter().map(|gap| gap.end.0 - gap.start.0).sum();
                let (from, to) = (first.start, last.end.0 - 1);
                losses.push(format!("{name} lacks {count} of the offsets {from} to {to}"));
            }
        }
    }
    losses
}
