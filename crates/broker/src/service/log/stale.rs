//! Positions that readers bring from a deleted topic. [`tidelog_group::stale`] has the rules.

use std::sync::Arc;

use futures::StreamExt as _;
use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_cluster::level::SEVENTH;
use tidelog_group::stale::{Kind, StalePosition, StalePositions, Verdict, Visit};
use tidelog_types::{ErrorCode, Offset, PartitionIndex, Refusal};

use super::LogService;
use crate::service::access::Operation;
use crate::service::access::next_fetches::NextFetches;
use crate::service::{Caller, TopicRef};

/// Number of connections whose positions are reported at a time.
const MAX_REPORTS: usize = 32;

/// False for a reader that sends both name and id, and so notices a new topic by itself.
pub(super) const fn may_confuse(topic: &TopicRef) -> bool {
    !matches!(topic, TopicRef::Named { id: Some(_), .. })
}

/// Returns a caller's position, unless it is at the start anyway.
pub(super) fn position(
    caller: &Caller,
    partition: (&TopicImage, PartitionIndex),
    offset: Offset,
) -> Option<StalePosition> {
    (offset > Offset::ZERO).then(|| StalePosition::new(partition, offset, Kind::Deleted(caller.port)))
}

/// Returns the position of a fetch whose topic was not found, if that topic is a deleted one.
pub(super) fn in_deleted(
    image: &ClusterImage,
    caller: &Caller,
    (topic, partition): (&TopicRef, PartitionIndex),
    offset: Offset,
) -> Option<StalePosition> {
    let deleted = match topic {
        TopicRef::Id(id) => image.deleted_topic(*id)?,
        TopicRef::Named { name, id: None } => image
            .deleted_topics_named(name.parse().ok()?)
            .max_by_key(|topic| topic.deletion.map(|deletion| deletion.deleted_ms))?,
        TopicRef::Named { .. } => return None,
    };
    let is_readable = deleted.partition(partition).is_some() && caller.may(Operation::Read, &deleted.name);
    position(caller, (deleted, partition), offset).filter(|_| is_readable)
}

impl LogService {
    /// Refuses a fetch from the caller's position in an earlier topic of this name.
    pub(super) fn check_position(
        &self,
        caller: &Caller,
        partition: (&TopicImage, PartitionIndex),
        (offset, has_epochs): (Offset, bool),
        reports: &mut Vec<StalePosition>,
    ) -> Result<(), Refusal> {
        let fetched = |stale: &mut StalePositions, visit: Visit<'_>| stale.fetched(visit, offset, has_epochs);
        let verdict = self
            .shared
            .replicas
            .with_stale((|| caller.reader(), caller.port), partition, fetched);
        if let Some(Verdict::Serve(Some(kind))) = verdict {
            reports.push(StalePosition::new(partition, offset, kind));
        }
        if verdict != Some(Verdict::Refuse) {
            return Ok(());
        }
        let text = format!(
            "offset {offset} may belong to a deleted topic with the name {}",
            partition.0.name
        );
        Err(Refusal::new(ErrorCode::OffsetOutOfRange, text).with_advice("read the new topic from its start"))
    }

    /// Reports the positions of a failed fetch to all brokers, as far as their topics are deleted.
    /// The response waits for that, so that the next leader knows them before the reader comes.
    pub(super) async fn report_stale(&self, caller: &Caller, mut positions: Vec<StalePosition>) {
        let image = self.image();
        positions.retain(|one| !matches!(one.kind, Kind::Deleted(_)) || image.topic(one.topic_id).is_none());
        if image.feature_level >= SEVENTH && !positions.is_empty() {
            self.shared.brokers.report_stale(caller.reader(), positions).await;
        }
    }

    /// Returns the positions of a new connection.
    pub fn note_next_fetches(&self) -> Arc<NextFetches> {
        self.shared.connections.open()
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
            // A connection may read a topic that is newer than `image`.
            let is_deleted = |id| image.topic(id).is_none() && self.image().topic(id).is_none();
            let mut reports = self.shared.connections.take_deleted(&is_deleted);
            reports.retain(|_| image.feature_level >= SEVENTH);
            let report = |(reader, positions)| self.shared.brokers.report_stale(reader, positions);
            let reports = futures::stream::iter(reports);
            reports.for_each_concurrent(MAX_REPORTS, report).await;
        }
    }
}
