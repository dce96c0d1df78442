//! Opens the originals of dead letters again, for redrives and move tasks.
//!
//! 1. The original's leader confirms that it has the record.
//! 2. The coordinator opens its offset again, unless it has let retention delete it (Q12).
//! 3. The caller accepts the dead letter. A failure before this step leaves it for the next time.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_cluster::image::ClusterImage;
use tidelog_cluster::queue::QueueImage;
use tidelog_share::moves::{ReturningLetter, prefer_copies};
use tidelog_share::record::Disposition;
use tidelog_share::report::Phase;
use tidelog_share::{Reply, Request};
use tidelog_types::{ErrorCode, QueueId, Refusal};

use super::{Origin, QueueRecord, QueueService};
use crate::service::Caller;
use crate::share::calls::unexpected;
use crate::share::dead_letters::is_copy_of;

/// A dead letter whose original is in its log.
pub(super) struct Original<'a> {
    /// The dead letter's index in the caller's list.
    pub(super) index: usize,
    pub(super) origin: &'a Origin,
    pub(super) timestamp_ms: Option<i64>,
}

impl QueueService {
    /// Returns the originals that their leaders have.
    pub(super) async fn originals<'a>(
        &self,
        caller: &Caller,
        image: &ClusterImage,
        letters: &[(&'a Origin, &QueueRecord)],
    ) -> Result<Vec<Original<'a>>, Refusal> {
        let mut by_partition: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (origin, _) in letters {
            by_partition
                .entry(origin.place.partition)
                .or_default()
                .insert(origin.offset);
        }
        let mut records = BTreeMap::new();
        for (id, mut offsets) in by_partition {
            let Some(topic) = image.partition(id).and(image.topic(id.topic_id)) else {
                continue;
            };
            let log = self.log_of(image, topic, id.partition).await?;
            offsets.retain(|offset| log.contains(offset));
            for record in self.previews(caller, id, offsets.into_iter()).await? {
                records.insert((id, record.offset), record);
            }
        }
        let found = letters
            .iter()
            .enumerate()
            .filter_map(|(index, (origin, letter))| {
                let record = records.get(&(origin.place.partition, origin.offset))?;
                is_copy_of(letter, record).then_some(Original {
                    index,
                    origin,
                    timestamp_ms: record.timestamp_ms,
                })
            });
        Ok(found.collect())
    }

    /// Leaves out the originals that retention would soon take. Returns the indexes of those whose
    /// letters the caller may copy instead, because the copies reach no other reader.
    pub(super) async fn keep_lasting(
        &self,
        caller: &Caller,
        (image, queue): (&ClusterImage, &QueueImage),
        originals: &mut Vec<Original<'_>>,
        copies_others: bool,
    ) -> Result<BTreeSet<usize>, Refusal> {
        let letter_of = |original: &Original<'_>| {
            let topic = image.topic(original.origin.place.partition.topic_id);
            ReturningLetter {
                has_content: original.origin.has_content,
                age_ms: self.now_ms().saturating_sub(original.timestamp_ms.unwrap_or(0)),
                retention_ms: topic.and_then(|topic| topic.configs.kept_ms()),
            }
        };
        let letters: Vec<_> = originals.iter().map(letter_of).collect();
        let preferred = prefer_copies(&queue.settings, &letters, copies_others).into_iter();
        let mut copies: BTreeSet<_> = preferred
            .zip(&*originals)
            .filter(|(is_copy, _)| *is_copy)
            .map(|(_, one)| one.index)
            .collect();
        if !copies.is_empty() {
            match self.check_copy(caller, image, queue).await {
                Ok(()) => {}
                Err(error) if error.code.is_retriable() => return Err(error),
                Err(_) => copies.clear(),
            }
        }
        originals
            .retain(|one| !copies.contains(&one.index) && !letter_of(one).is_about_to_go(&queue.settings));
        Ok(copies)
    }

    /// True if a dead letter is a second copy of a record that a worker has accepted since. It must
    /// then not be published, even if its original is deleted.
    pub(super) async fn is_accepted(
        &self,
        caller: &Caller,
        queue: QueueId,
        (origin, letter): (&Origin, &QueueRecord),
    ) -> Result<bool, Refusal> {
        let (partition, offset) = (origin.place.partition, origin.offset);
        let reports = self.records(queue, Request::Inspect(partition, offset)).await?;
        if reports
            .iter()
            .all(|report| report.phase != Phase::Done(Some(Disposition::Accepted)))
        {
            return Ok(false);
        }
        let stored = self.previews(caller, partition, [offset].into_iter()).await?;
        Ok(stored.iter().all(|record| is_copy_of(letter, record)))
    }

    /// Returns the indexes of the dead letters whose originals are now open, or were accepted.
    pub(super) async fn reopen(
        &self,
        queue: QueueId,
        originals: &[Original<'_>],
    ) -> Result<BTreeSet<usize>, Refusal> {
        let origins = originals.iter().map(|original| original.origin);
        let records = origins.map(|origin| (origin.place.partition, origin.offset, origin.labels));
        let request = Request::Reopen(records.collect());
        let Reply::Acknowledged(mut failures) = self.decide(queue, request).await? else {
            return Err(unexpected());
        };
        failures.retain(|(_, why)| why.code != ErrorCode::InvalidRecordState);
        let done = (0..)
            .zip(originals)
            .filter(|(at, _)| failures.iter().all(|(failed, _)| failed != at));
        Ok(done.map(|(_, original)| original.index).collect())
    }
}
