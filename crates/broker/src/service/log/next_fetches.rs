//! Remembers where each open connection will fetch next. A reader that is busy or paused while its
//! topic is deleted has no fetch that fails, so its leader reports these positions in its place.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::StreamExt as _;
use parking_lot::Mutex;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_cluster::level::SEVENTH;
use tidelog_group::stale::StalePosition;
use tidelog_group::starts::Reader;
use tidelog_types::{Offset, PartitionIndex, TopicId, TopicName};

use super::LogService;
use crate::service::Caller;

/// Maximum number of positions of one connection.
const MAX_POSITIONS: usize = 2_000;
/// Number of connections whose positions are reported at a time.
const MAX_REPORTS: usize = 32;

/// The positions of one connection.
#[derive(Debug, Default)]
pub struct NextFetches(Mutex<Positions>);

#[derive(Debug, Default)]
struct Positions {
    reader: Option<(Reader, u16)>,
    /// An offset is 0 during a fetch, which reports its own position if it fails.
    topics: BTreeMap<TopicId, (TopicName, BTreeMap<PartitionIndex, Offset>)>,
    count: usize,
}

impl NextFetches {
    /// Notes where the caller will fetch next.
    pub(super) fn set(caller: &Caller, (topic, partition): (&TopicImage, PartitionIndex), offset: Offset) {
        let Some(own) = &caller.next_fetches else { return };
        let own = &mut *own.0.lock();
        let known = own.topics.get_mut(&topic.id);
        if let Some(known) = known.and_then(|(_, offsets)| offsets.get_mut(&partition)) {
            *known = offset;
        } else if offset > Offset::ZERO && own.count < MAX_POSITIONS {
            own.reader.get_or_insert_with(|| (caller.reader(), caller.port));
            let new = || (topic.name.clone(), BTreeMap::new());
            let (_, offsets) = own.topics.entry(topic.id).or_insert_with(new);
            offsets.insert(partition, offset);
            own.count += 1;
        }
    }

    /// Removes the positions in topics that the image lacks, and returns them with their reader.
    pub(super) fn take_deleted(&self, image: &ClusterImage) -> Option<(Reader, Vec<StalePosition>)> {
        let own = &mut *self.0.lock();
        let (reader, port) = own.reader.as_ref()?;
        let mut positions = Vec::new();
        for (topic_id, (topic, offsets)) in own.topics.extract_if(.., |id, _| image.topic(*id).is_none()) {
            own.count -= offsets.len();
            let offsets = offsets.into_iter().filter(|(_, offset)| *offset > Offset::ZERO);
            positions.extend(offsets.map(|(partition, offset)| StalePosition {
                topic: topic.clone(),
                topic_id,
                partition,
                offset,
                port: Some(*port),
            }));
        }
        (!positions.is_empty()).then(|| (reader.clone(), positions))
    }
}

impl LogService {
    /// Returns the positions of a new connection, which count until they are dropped.
    pub fn note_next_fetches(&self) -> Arc<NextFetches> {
        let (new, mut all) = (Arc::default(), self.shared.next_fetches.lock());
        if all.len() == all.capacity() {
            all.retain(|one| one.strong_count() > 0);
            let open = all.len();
            all.reserve(open);
        }
        all.push(Arc::downgrade(&new));
        new
    }

    /// Reports the connections' positions to all brokers whenever their topic is deleted.
    pub async fn report_next_fetches(self) {
        let mut images = self.shared.metadata.subscribe();
        let mut earlier = Arc::clone(&images.borrow_and_update());
        while images.changed().await.is_ok() {
            let image = Arc::clone(&images.borrow_and_update());
            let delta = image.delta_since(&earlier);
            earlier = Arc::clone(&image);
            if delta.deleted_topics.is_empty() && delta.purged_topics.is_empty() {
                continue;
            }
            let open = self.shared.next_fetches.lock().clone();
            // A connection may read a topic that is newer than `image`.
            let deleted = |one: Weak<NextFetches>| one.upgrade()?.take_deleted(&self.image());
            let mut reports: Vec<_> = open.into_iter().filter_map(deleted).collect();
            reports.retain(|_| image.feature_level >= SEVENTH);
            let report = |(reader, positions)| self.shared.brokers.report_stale(reader, positions);
            let reports = futures::stream::iter(reports);
            reports.for_each_concurrent(MAX_REPORTS, report).await;
        }
    }
}
