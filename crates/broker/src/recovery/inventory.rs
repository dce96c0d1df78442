//! The logs in a survivor's data directory, and the positions of the readers that it knows.

use std::collections::BTreeMap;

use tidelog_cluster::lineage::LogRemains;
use tidelog_cluster::{ClusterImage, census};
use tidelog_log::StoreError;
use tidelog_storage::ReadOnlyStore;
use tidelog_types::{Offset, TopicIdPartition};

use super::gaps::Gaps;
use super::positions::Positions;

/// A position beyond this was set by mistake. A gap up to here takes 4,097 batches.
const MAX_POSITION: Offset = Offset(1 << 43);

/// Marks a data directory whose logs may have holes, from a rebuild of its index until the end of
/// the recovery.
pub const REBUILT_FILE: &str = "rebuilt";

#[derive(Debug, Default)]
pub struct Inventory {
    pub logs: BTreeMap<TopicIdPartition, LogRemains>,
    /// The gaps that this directory would have as the only survivor.
    pub gaps: Gaps,
    /// The first error in each coordinator's log that could not be read to its end.
    pub unreadable: Vec<String>,
    /// Number of logs whose topics the new cluster does not know.
    pub unknown_logs: usize,
}

impl Inventory {
    /// Reads a directory for the new cluster `image`. Blocks.
    pub fn take(store: &ReadOnlyStore, image: &ClusterImage, has_holes: bool) -> Result<Self, StoreError> {
        let (mut found, mut positions) = (Self::default(), Positions::default());
        let broker = store.directory().broker;
        let topic_of = |id: TopicIdPartition| {
            image
                .topic(id.topic_id)
                .or_else(|| image.deleted_topic(id.topic_id))
        };
        for stored in store.partitions() {
            let id = stored.partition;
            let Some(topic) = topic_of(id) else {
                found.unknown_logs += 1;
                continue;
            };
            let log = store.load(stored.local)?;
            let remains = if has_holes {
                census::remains_with_holes(broker, &log)
            } else {
                census::remains(image, broker, id, &log)
            };
            found.logs.insert(id, remains);
            if topic.is_internal
                && let Err(why) = store.batches(stored.local, log.log_start)?.try_for_each(|batch| {
                    positions.replay(&topic.name, batch.map_err(|error| error.to_string())?)
                })
            {
                found
                    .unreadable
                    .push(format!("reading {}-{}: {why}", topic.name, id.partition));
            }
        }
        for (id, position) in positions.iter() {
            if position > MAX_POSITION || topic_of(id).is_none() {
                continue;
            }
            let log = found.logs.entry(id).or_insert(LogRemains::NOTHING);
            if position > log.next {
                log.next = position;
                found
                    .gaps
                    .extend(census::extension(image, broker, id, position).map(|gap| (id, gap)));
            }
        }
        Ok(found)
    }
}
