//! Marks this broker in the metadata while it knows of damage in its logs, or its disk is full. A
//! marked broker leads a partition only if no unmarked in-sync replica can. Its records are still
//! good copies, so it leaves its ISRs only once it has no room to replicate.

use std::sync::Arc;
use std::time::Duration;

use tidelog_broker::partition::{DiskRoom, DiskUse, ReplicaManager};
use tidelog_broker::ticks;
use tidelog_cluster::command::MarkBroker;
use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::{Command, DiskPace, damage};
use tidelog_metadata::Metadata;
use tidelog_types::advice::HasAdvice;

/// Interval between comparisons of the store's state with the mark.
const INTERVAL: Duration = Duration::from_millis(500);
/// The disk is full when a batch of this size no longer fits.
const BATCH_BYTES: usize = 1024 * 1024;
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps the mark up to date until the future is dropped. A new registration starts without it.
pub(in crate::server) async fn keep(metadata: Metadata, replicas: Arc<ReplicaManager>, room: impl DiskRoom) {
    let mut checks = ticks::every(INTERVAL);
    let (mut was_damaged, mut mark) = (false, DiskPace::Healthy);
    loop {
        checks.tick().await;
        let found = replicas.damage();
        match (&found, was_damaged) {
            (Some(what), false) => {
                tracing::error!(
                    damage = what.as_str(),
                    "this broker found damaged data on its disk, and is handing its partition leaderships \
                     to other replicas where possible; check the disk, and see \"Damaged data\" in \
                     docs/operating/troubleshooting.md"
                );
            }
            (None, true) => {
                tracing::warn!(
                    "the damaged records reported earlier have been repaired or removed; this broker can \
                     lead partitions again"
                );
            }
            _ => {}
        }
        was_damaged = found.is_some();
        // Each mark ends only with more room than it began with, so that it does not flap.
        let (leads, follows) = match mark {
            DiskPace::FullAndOut => (DiskUse::Move, DiskUse::Produce),
            DiskPace::Full => (DiskUse::Move, DiskUse::Replication),
            _ => (DiskUse::Produce, DiskUse::Replication),
        };
        mark = match [leads, follows].map(|purpose| room.admits(purpose, BATCH_BYTES)) {
            [_, false] => DiskPace::FullAndOut,
            [false, true] => DiskPace::Full,
            [true, true] => DiskPace::Healthy,
        };
        let Some(epoch) = replicas.broker_epoch() else {
            continue;
        };
        let broker = BrokerIncarnation {
            broker: metadata.broker(),
            epoch,
        };
        let Some(disk) = damage::due_mark(&metadata.image(), broker, (was_damaged, mark)) else {
            continue;
        };
        let command = Command::MarkBroker(MarkBroker { broker, disk });
        if let Err(error) = metadata.propose(command, PROPOSE_TIMEOUT).await {
            tracing::debug!(
                error = error.fact(),
                "cannot report the state of this broker's disk to the metadata leader; retrying"
            );
        }
    }
}
