//! Remembers where each connection will fetch next. A reader that is busy or paused while its topic
//! is deleted has no fetch that fails, so its leader reports these positions in its place.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_cluster::image::TopicImage;
use tidelog_group::stale::{Kind, StalePosition, WAIT_TIME};
use tidelog_group::starts::Reader;
use tidelog_types::{Offset, PartitionIndex, TopicId, TopicName};
use tokio::time::Instant;

/// Maximum number of positions of one connection.
const MAX_POSITIONS: usize = 2_000;
/// Maximum number of positions of all closed connections.
const MAX_RESTING: usize = 100_000;
/// Clients close a connection that has been idle for nine minutes. One that closes sooner than this
/// after a fetch belongs to a program that has ended, or that connects again at once.
const PAUSE: Duration = Duration::from_mins(5);

/// The positions that paused readers had when their connections closed.
type ClosedPositions = Mutex<BTreeMap<(TopicId, PartitionIndex, Reader), (StalePosition, Instant)>>;

/// The positions of a broker's connections.
#[derive(Debug, Default)]
pub(in crate::service) struct Connections {
    open: Mutex<Vec<Weak<NextFetches>>>,
    resting: Arc<ClosedPositions>,
}

impl Connections {
    pub(in crate::service) fn open(&self) -> Arc<NextFetches> {
        let new = Arc::new(NextFetches {
            opened: Instant::now(),
            positions: Mutex::default(),
            resting: Arc::clone(&self.resting),
        });
        let mut all = self.open.lock();
        if all.len() == all.capacity() {
            all.retain(|one| one.strong_count() > 0);
            let open = all.len();
            all.reserve(open);
        }
        all.push(Arc::downgrade(&new));
        new
    }

    /// Removes the positions in deleted topics, and returns them with their readers.
    pub(in crate::service) fn take_deleted(
        &self,
        is_deleted: &impl Fn(TopicId) -> bool,
    ) -> Vec<(Reader, Vec<StalePosition>)> {
        let open = self.open.lock().clone();
        let open = open
            .iter()
            .filter_map(|one| one.upgrade()?.take_deleted(is_deleted));
        let mut reports: Vec<_> = open.collect();
        let mut by_reader = BTreeMap::<_, Vec<_>>::new();
        let resting = &mut *self.resting.lock();
        for ((.., reader), (position, since)) in resting.extract_if(.., |(id, ..), _| is_deleted(*id)) {
            if since.elapsed() < WAIT_TIME {
                by_reader.entry(reader).or_default().push(position);
            }
        }
        reports.extend(by_reader);
        reports
    }
}

/// The positions of one connection.
#[derive(Debug)]
pub struct NextFetches {
    pub(in crate::service) opened: Instant,
    positions: Mutex<Positions>,
    resting: Arc<ClosedPositions>,
}

#[derive(Debug, Default)]
struct Positions {
    reader: Option<(Reader, u16)>,
    /// An offset is 0 during a fetch, which reports its own position if it fails.
    topics: BTreeMap<TopicId, (TopicName, BTreeMap<PartitionIndex, Offset>)>,
    count: usize,
    last_fetch: Option<Instant>,
}

impl NextFetches {
    /// Notes that a fetch begins.
    pub(in crate::service) fn note_fetch(&self) {
        self.positions.lock().last_fetch = Some(Instant::now());
    }

    /// Notes where the connection will fetch next.
    pub(super) fn set(
        &self,
        reader: impl FnOnce() -> (Reader, u16),
        (topic, partition): (&TopicImage, PartitionIndex),
        offset: Offset,
    ) {
        let own = &mut *self.positions.lock();
        let known = own.topics.get_mut(&topic.id);
        if let Some(known) = known.and_then(|(_, offsets)| offsets.get_mut(&partition)) {
            *known = offset;
        } else if offset > Offset::ZERO && own.count < MAX_POSITIONS {
            let (reader, _) = own.reader.get_or_insert_with(reader);
            self.resting.lock().remove(&(topic.id, partition, reader.clone()));
            let new = || (topic.name.clone(), BTreeMap::new());
            let (_, offsets) = own.topics.entry(topic.id).or_insert_with(new);
            offsets.insert(partition, offset);
            own.count += 1;
        }
    }

    /// Removes the positions in deleted topics, and returns them with their reader.
    pub(in crate::service) fn take_deleted(
        &self,
        is_deleted: &impl Fn(TopicId) -> bool,
    ) -> Option<(Reader, Vec<StalePosition>)> {
        let own = &mut *self.positions.lock();
        let (reader, port) = own.reader.as_ref()?;
        let mut positions = Vec::new();
        for (topic_id, (topic, offsets)) in own.topics.extract_if(.., |id, _| is_deleted(*id)) {
            own.count -= offsets.len();
            let offsets = offsets.into_iter().filter(|(_, offset)| *offset > Offset::ZERO);
            positions.extend(offsets.map(|(partition, offset)| StalePosition {
                topic: topic.clone(),
                topic_id,
                partition,
                offset,
                kind: Kind::Deleted(*port),
            }));
        }
        (!positions.is_empty()).then(|| (reader.clone(), positions))
    }
}

impl Drop for NextFetches {
    fn drop(&mut self) {
        let last_fetch = self.positions.get_mut().last_fetch;
        if let Some(since) = last_fetch.filter(|since| since.elapsed() >= PAUSE)
            && let Some((reader, positions)) = self.take_deleted(&|_| true)
        {
            let resting = &mut *self.resting.lock();
            for one in positions {
                if resting.len() >= MAX_RESTING {
                    resting.pop_first();
                }
                resting.insert((one.topic_id, one.partition, reader.clone()), (one, since));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens a connection that has read up to `offset`.
    fn read(connections: &Connections, client_id: &str, offset: u64) -> Arc<NextFetches> {
        let topic = TopicImage {
            id: TopicId::from_slice(&[7; 16]).unwrap(),
            name: "orders".parse().unwrap(),
            partitions: Vec::new(),
            configs: tidelog_cluster::configs::TopicConfigs::default(),
            deletion: None,
            is_internal: false,
            creator: None,
        };
        let reader = Reader {
            user: None,
            client_id: client_id.into(),
            host: String::new(),
        };
        let connection = connections.open();
        connection.note_fetch();
        connection.set(|| (reader, 1), (&topic, PartitionIndex(0)), Offset(offset));
        connection
    }

    #[tokio::test(start_paused = true)]
    async fn position_outlasts_only_a_connection_that_closed_in_a_pause() {
        let connections = Connections::default();
        drop(read(&connections, "ended", 3));
        let idle = [read(&connections, "paused", 5), read(&connections, "resumed", 6)];
        tokio::time::advance(Duration::from_mins(9)).await;
        drop(idle);
        let _resumed = read(&connections, "resumed", 8);

        let reports = connections.take_deleted(&|_| true);
        let reports = reports
            .iter()
            .map(|(reader, all)| (&*reader.client_id, all[0].offset.0));
        assert_eq!(reports.collect::<Vec<_>>(), [("resumed", 8), ("paused", 5)]);
        assert!(connections.take_deleted(&|_| true).is_empty());
    }
}
