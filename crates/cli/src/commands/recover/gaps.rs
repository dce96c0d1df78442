//! Extends the logs that end before the position of a group or a queue.
//!
//! New records would get offsets that the reader has passed, and it would never see them. So the
//! missing offsets are filled with an empty batch, such as compaction leaves.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow};
use tidelog_broker_server::offline::Positions;
use tidelog_cluster::{ClusterImage, recovery};
use tidelog_log::{Append, BatchToAppend, LogStore as _};
use tidelog_record::{Batch, EmptiedRange};
use tidelog_storage::{ReadOnlyStore, RocksStore};
use tidelog_types::{EpochEntry, Offset, TopicIdPartition};

/// The most offsets that one batch covers. A position further out was set by mistake.
const MAX_OFFSETS: u64 = i32::MAX as u64;

/// The missing offsets of each log.
pub(super) type Gaps = BTreeMap<TopicIdPartition, EmptiedRange>;

/// Returns the gaps of the logs that may lead in the new cluster `image`.
pub(super) fn find(store: &ReadOnlyStore, image: &ClusterImage) -> Result<Gaps> {
    let (mut positions, mut ends) = (Positions::default(), BTreeMap::new());
    for stored in store.partitions() {
        let Some(topic) = image.topic(stored.partition.topic_id) else {
            continue;
        };
        let log = store.load(stored.local)?;
        ends.insert(stored.partition, log.log_end);
        if topic.is_internal {
            let what = || format!("reading {}-{}", topic.name, stored.partition.partition);
            for batch in store.batches(stored.local, log.log_start)? {
                let replayed = positions.replay(&topic.name, batch.with_context(what)?);
                replayed.map_err(|why| anyhow!(why)).with_context(what)?;
            }
        }
    }
    let mut gaps = Gaps::new();
    for (partition, position) in positions.iter() {
        let end = ends.get(&partition).copied().unwrap_or(Offset::ZERO);
        if let Some(known) = image.partition(partition)
            && known.elr.contains(&store.directory().broker)
            && (1..=MAX_OFFSETS).contains(&position.0.saturating_sub(end.0))
        {
            let gap = gaps.entry(partition).or_insert(EmptiedRange {
                base_offset: end,
                last_offset: end,
                leader_epoch: recovery::unused_epoch(known),
                max_timestamp_ms: -1,
                producer: None,
            });
            gap.last_offset = gap.last_offset.max(Offset(position.0 - 1));
        }
    }
    Ok(gaps)
}

pub(super) fn fill(store: &RocksStore, gaps: Gaps) -> Result<()> {
    let stored = store.partitions()?.into_iter();
    let locals: BTreeMap<_, _> = stored.map(|stored| (stored.partition, stored.local)).collect();
    for (partition, gap) in gaps {
        let local = locals
            .get(&partition)
            .map_or_else(|| store.create(partition), |local| Ok(*local))?;
        let epoch = EpochEntry {
            epoch: gap.leader_epoch,
            start_offset: gap.base_offset,
        };
        let batch = Batch::header_only(gap)?;
        store.append(Append {
            partition: local,
            batches: vec![BatchToAppend {
                info: batch.info(),
                bytes: batch.into_bytes(),
            }],
            epochs: vec![epoch],
            producers: Vec::new(),
            aborts: Vec::new(),
            append_ms: jiff::Timestamp::now().as_millisecond(),
        });
    }
    Ok(())
}
