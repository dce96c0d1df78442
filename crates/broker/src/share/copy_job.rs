//! The job that takes a partition's dead records to the queue's dead-letter topic or exchange.

use std::collections::BTreeSet;
use std::sync::Weak;

use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_cluster::queue::QueueImage;
use tidelog_share::command::{CopyResult, DeadLetter, DeadLetters};
use tidelog_share::{Command, DropReason, Span, dispatch};
use tidelog_types::{ErrorCode, Offset, PartitionIndex, Refusal, TopicIdPartition};

use super::calls::{Content, QueueRecord, Read};
use super::dead_letters::{CopyRights, check_filter, copy_of, letter_queue, publish_all};
use super::leaders::PartitionLeaders;

/// Size of the records that a job copies at once, in bytes.
const STEP_BYTES: usize = 1024 * 1024;

type Originals<'a> = Vec<(QueueRecord, &'a DeadLetter)>;

/// Copies dead records, and returns the command that reports the result.
pub(super) async fn copy(leaders: &PartitionLeaders, rights: &dyn CopyRights, job: DeadLetters) -> Command {
    let mut progress = Progress::default();
    if let Err(error) = progress.copy_all(leaders, rights, &job).await {
        let tried: BTreeSet<_> = progress.copies.iter().map(|(offset, _)| *offset).collect();
        let rest = job.letters.iter().map(|letter| letter.offset);
        progress.fail(rest.filter(|offset| !tried.contains(offset)), error);
    }
    progress.copies.sort_by_key(|(offset, _)| *offset);
    Command::DeadLettersWritten {
        place: job.place,
        job: job.job,
        copies: progress.copies,
        error: progress.error,
    }
}

#[derive(Default)]
struct Progress {
    copies: Vec<(Offset, CopyResult)>,
    error: Option<Refusal>,
}

impl Progress {
    fn fail(&mut self, offsets: impl Iterator<Item = Offset>, error: Refusal) {
        let is_lasting = !error.code.is_retriable() || error.code == ErrorCode::DiskFull;
        let result = dispatch::failed_copy(is_lasting);
        self.copies
            .extend(offsets.filter_map(|offset| Some((offset, result?))));
        self.error = Some(error);
    }

    async fn copy_all(
        &mut self,
        leaders: &PartitionLeaders,
        rights: &dyn CopyRights,
        job: &DeadLetters,
    ) -> Result<(), Refusal> {
        let metadata = &leaders.brokers.metadata;
        let owner = metadata
            .image()
            .queues
            .get(&job.place.queue)
            .and_then(|queue| queue.extras.owner.clone());
        let quota_bytes = match &owner {
            Some(owner) => rights.admit(&owner.user).await?,
            None => None,
        };
        let step_bytes = quota_bytes.unwrap_or(STEP_BYTES).min(STEP_BYTES);
        let image = metadata.image();
        let from = job.place.partition;
        let Some((queue, topic)) = image.queues.get(&job.place.queue).zip(image.topic(from.topic_id)) else {
            let text = "the queue or its topic has been deleted";
            return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, text));
        };
        let (target, mut letters) = (target_of(&image, queue, job)?, &job.letters[..]);
        while !letters.is_empty() {
            rights.check(queue, &topic.name)?;
            let spans = letters.iter().map(|letter| Span::of(letter.offset));
            let mut read = Read::new(from, spans.collect(), step_bytes);
            read.scan_epoch = job.scan_epoch;
            if target.is_some() && !queue.settings.copies_content {
                // Even a copy without content continues its original's trail.
                read.content = Content::Preview;
            }
            let originals = self.read(leaders, read, &mut letters).await?;
            if let Some(target) = target {
                let copies = self.copies_of(&image, (queue, topic), from.partition, originals);
                let index = PartitionIndex(from.partition.0 % target.partitions.len() as u32);
                self.write(leaders, (target, index), &copies).await?;
                if let (Some(owner), Some(_)) = (&owner, quota_bytes) {
                    rights.charge(&owner.user, copies.iter().map(QueueRecord::content_bytes).sum());
                }
            } else {
                self.forward(leaders, (queue, from), originals).await?;
            }
            if quota_bytes.is_some() {
                // The next job takes the rest, so that these copies are noted before the next wait.
                break;
            }
        }
        Ok(())
    }

    /// Reads the first of `letters`, and leaves the others there.
    async fn read<'a>(
        &mut self,
        leaders: &PartitionLeaders,
        read: Read,
        letters: &mut &'a [DeadLetter],
    ) -> Result<Originals<'a>, Refusal> {
        let found = leaders.read(read).await?;
        let all: &'a [DeadLetter] = letters;
        let covered = all
            .iter()
            .take_while(|one| found.coverage.proves_missing(one.offset));
        let (now, later) = all.split_at(covered.count());
        if now.is_empty() {
            let text = "the partition's leader cannot read the dead records yet";
            return Err(Refusal::new(ErrorCode::OffsetNotAvailable, text).with_advice("retrying"));
        }
        *letters = later;
        let (mut records, mut originals) = (found.records.into_iter().peekable(), Vec::new());
        for letter in now {
            match records.next_if(|record| record.offset == letter.offset) {
                Some(record) => originals.push((record, letter)),
                None => self.copies.push((letter.offset, CopyResult::Missing)),
            }
        }
        Ok(originals)
    }

    /// Returns the copies for a dead-letter topic, except those that its queue would pass over.
    fn copies_of(
        &mut self,
        image: &ClusterImage,
        source: (&QueueImage, &TopicImage),
        index: PartitionIndex,
        originals: Originals<'_>,
    ) -> Vec<QueueRecord> {
        let (reader, mut copies) = (letter_queue(image, source.0), Vec::new());
        for (record, letter) in originals {
            let copy = copy_of(record, letter, source, index);
            match reader.map_or(Ok(()), |(queue, _)| {
                check_filter(queue, &copy, "remove that filter")
            }) {
                Ok(()) => copies.push(copy),
                Err(error) => self.fail([letter.offset].into_iter(), error),
            }
        }
        copies
    }

    /// An error that passes ends the job, so that later records do not overtake.
    async fn forward(
        &mut self,
        leaders: &PartitionLeaders,
        source: (&QueueImage, TopicIdPartition),
        originals: Originals<'_>,
    ) -> Result<(), Refusal> {
        let Some(forwarder) = leaders.brokers.forwarder.get().and_then(Weak::upgrade) else {
            let text = "the queue's broker is starting or stopping";
            return Err(Refusal::new(ErrorCode::CoordinatorNotAvailable, text).with_advice("retrying"));
        };
        let records: Vec<_> = originals
            .into_iter()
            .map(|(record, letter)| (record, letter.cause))
            .collect();
        let mut passing = None;
        for (offset, outcome) in forwarder.forward(source, records).await? {
            match outcome {
                Ok(CopyResult::Dropped(reason)) => {
                    let result = dispatch::untaken_letter(&source.0.settings, reason);
                    self.copies.push((offset, result));
                    if result == CopyResult::Deferred {
                        self.error = Some(deferral(reason));
                    }
                }
                Ok(result) => self.copies.push((offset, result)),
                Err(error) if error.code.is_retriable() => passing = Some(error),
                Err(error) => self.fail([offset].into_iter(), error),
            }
        }
        passing.map_or(Ok(()), Err)
    }

    /// Publishes copies in as few batches as the topic allows.
    async fn write(
        &mut self,
        leaders: &PartitionLeaders,
        (topic, partition): (&TopicImage, PartitionIndex),
        copies: &[QueueRecord],
    ) -> Result<(), Refusal> {
        let id = TopicIdPartition {
            topic_id: topic.id,
            partition,
        };
        let publish = |batch| leaders.publish_each(id, batch);
        let (results, error) = publish_all(topic, &copies.iter().collect::<Vec<_>>(), publish).await;
        for (copy, result) in copies.iter().zip(results) {
            match result {
                Some(Ok(offset)) => self
                    .copies
                    .push((copy.offset, CopyResult::Written(partition, offset))),
                Some(Err(error)) => self.fail([copy.offset].into_iter(), error),
                None => {}
            }
        }
        error.map_or(Ok(()), Err)
    }
}

fn deferral(reason: DropReason) -> Refusal {
    let (text, advice) = match reason {
        DropReason::TargetFull => ("one of its queues is full", "they follow once that has room"),
        _ => ("it has no queue that takes them", "they follow once one is bound"),
    };
    Refusal::new(ErrorCode::PolicyViolation, text).with_advice(advice)
}

/// Returns the job's dead-letter topic, or `None` for an exchange.
fn target_of<'a>(
    image: &'a ClusterImage,
    queue: &QueueImage,
    job: &DeadLetters,
) -> Result<Option<&'a TopicImage>, Refusal> {
    // A new owner's rights must not serve the topic that the old owner chose.
    if queue.settings.dead_letter_topic != job.topic || !queue.settings.forwards_dead() {
        let text = "the queue's dead-letter topic or exchange has just changed";
        return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, text).with_advice("retrying"));
    }
    let Some(name) = &job.topic else {
        return Ok(None);
    };
    let target = image.topic_by_name(name).ok_or_else(|| {
        let advice = match image.deleted_topics_named(name.clone()).next() {
            Some(_) => "restore it, because a new topic would lack the earlier letters",
            None => "create it, or choose another dead-letter topic",
        };
        Refusal::new(ErrorCode::InvalidConfig, format!("topic {name} does not exist")).with_advice(advice)
    })?;
    if queue.has_topic(target.id) {
        let text = format!("topic {name} is also one of the queue's own topics");
        return Err(
            Refusal::new(ErrorCode::InvalidConfig, text).with_advice("choose another dead-letter topic")
        );
    }
    Ok(Some(target))
}
