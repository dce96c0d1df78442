//! Remembers where each open connection will fetch next. A reader that is busy or paused while its
//! topic is deleted has no fetch that fails, so its leader reports these positions in its place.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_group::stale::StalePosition;
use tidelog_group::starts::Reader;
use tidelog_types::{Offset, PartitionIndex, TopicId, TopicName};

/// Maximum number of positions of one connection.
const MAX_POSITIONS: usize = 2_000;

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
    /// Notes where the connection will fetch next.
    pub(super) fn set(
        &self,
        reader: impl FnOnce() -> (Reader, u16),
        (topic, partition): (&TopicImage, PartitionIndex),
        offset: Offset,
    ) {
        let own = &mut *self.0.lock();
        let known = own.topics.get_mut(&topic.id);
        if let Some(known) = known.and_then(|(_, offsets)| offsets.get_mut(&partition)) {
            *known = offset;
        } else if offset > Offset::ZERO && own.count < MAX_POSITIONS {
            own.reader.get_or_insert_with(reader);
            let new = || (topic.name.clone(), BTreeMap::new());
            let (_, offsets) = own.topics.entry(topic.id).or_insert_with(new);
            offsets.insert(partition, offset);
            own.count += 1;
        }
    }

    /// Removes the positions in topics that the image lacks, and returns them with their reader.
    pub(in crate::service) fn take_deleted(
        &self,
        image: &ClusterImage,
    ) -> Option<(Reader, Vec<StalePosition>)> {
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
