//! Decides the commands of restore points, which order the rounds and fence a deposed leader.

use std::sync::Arc;

use tidelog_types::{ErrorCode, Refusal, TopicId};

use crate::archives;
use crate::bucket::{BucketImage, PointName, RoundStep, Stop};
use crate::change::Change;
use crate::image::{ClusterImage, MetadataIndex};
use crate::level::SIXTH;

/// Number of announced points that are remembered, because a failed write may still take effect.
const MAX_NAMES: usize = 64;
/// Number of purged topics that are remembered. Each step of a round stores them again.
const MAX_PURGED_TOPICS: usize = 256;

/// Takes a step of the newest round.
pub(crate) fn step(
    image: &ClusterImage,
    index: MetadataIndex,
    round: u64,
    step: &RoundStep,
) -> Result<Vec<Change>, Refusal> {
    if round != image.bucket.round {
        return Err(outdated());
    }
    let mut bucket = BucketImage::clone(&image.bucket);
    take_step(image, &mut bucket, step)?;
    let known = &image.bucket.sweep.missing.examples;
    let missing = bucket.sweep.missing.examples.iter();
    let mut changes: Vec<_> = missing
        .filter(|id| !known.contains(id))
        .filter_map(|id| archives::upload_again(image, index, *id, image.feature_level >= SIXTH))
        .collect();
    changes.extend(change(image, bucket));
    Ok(changes)
}

/// See [`BucketCommand::Claim`](crate::bucket::BucketCommand::Claim).
pub(crate) fn claim(
    image: &ClusterImage,
    index: MetadataIndex,
    newest: Option<PointName>,
    notices: &[PointName],
) -> Vec<Change> {
    let mut bucket = BucketImage::clone(&image.bucket);
    bucket.origin = bucket.base();
    (bucket.complete, bucket.stop, bucket.error) = (None, None, None);
    bucket.names = Vec::from_iter(newest);
    let renewed = |old: &PointName| notices.iter().rfind(|new| new.cluster == old.cluster);
    bucket.notices = bucket.notices.iter().filter_map(renewed).copied().collect();
    bucket.round = bucket
        .round
        .max(newest.map_or(0, |name| name.round))
        .saturating_add(1);
    if image.feature_level >= SIXTH {
        // The points of the stopped successor join the history, and erasures reach its folder.
        for notice in notices
            .iter()
            .rev()
            .filter(|notice| Some(notice.cluster) != image.cluster_id)
        {
            bucket.round = bucket.round.max(notice.round);
            if bucket.notices.iter().all(|known| known.cluster != notice.cluster) {
                bucket.notices.push(*notice);
            }
        }
        (bucket.claimed_round, bucket.sweep.scrubbed_round) = (bucket.round, 0);
    }
    let is_emptied = image.bucket.stop == Some(Stop::PointMissing);
    let lost = image.archives().filter(|_| is_emptied);
    let uploads =
        lost.filter_map(|(id, _)| archives::upload_again(image, index, id, image.feature_level >= SIXTH));
    uploads.chain(change(image, bucket)).collect()
}

pub(crate) fn resume_retention(image: &ClusterImage) -> Vec<Change> {
    let bucket = BucketImage {
        retention_rests: false,
        ..BucketImage::clone(&image.bucket)
    };
    Vec::from_iter(change(image, bucket))
}

fn take_step(image: &ClusterImage, bucket: &mut BucketImage, step: &RoundStep) -> Result<(), Refusal> {
    match step {
        RoundStep::Next => bucket.round = bucket.round.saturating_add(1),
        RoundStep::Barrier => {}
        RoundStep::Name { name, newest } => {
            if name.round != bucket.round || bucket.names.last().is_some_and(|last| last.round >= name.round)
            {
                return Err(outdated());
            }
            bucket.names.retain(|known| Some(*known) >= *newest);
            if bucket.names.len() >= MAX_NAMES {
                // The first name is the one that the folder has.
                bucket.names.remove(1);
            }
            bucket.names.push(*name);
        }
        RoundStep::Complete(point) => {
            if bucket.names.last() != Some(&point.name) {
                return Err(outdated());
            }
            bucket.names = vec![point.name];
            (bucket.complete, bucket.origin) = (Some(point.clone()), None);
        }
        RoundStep::Readers(_) if bucket.has_begun || bucket.complete.is_none() => return Err(outdated()),
        RoundStep::Readers(readers) => {
            let brokers = image.brokers.keys().copied();
            bucket.awaited = brokers.filter(|broker| !readers.contains(broker)).collect();
            bucket.has_begun = bucket.awaited.is_empty();
        }
        RoundStep::Stop(stop) => bucket.stop = *stop,
        RoundStep::Error(error) => bucket.error.clone_from(error),
        RoundStep::Sweep(sweep) => bucket.sweep = sweep.clone(),
    }
    Ok(())
}

/// Notes a purge of `topics`, and counts the partitions that it must erase from the bucket.
pub(crate) fn after_purge(image: &ClusterImage, topics: &[TopicId], spares_history: bool) -> Option<Change> {
    if !image.bucket.is_active() {
        return None;
    }
    let known = topics
        .iter()
        .filter_map(|id| image.topic(*id).or_else(|| image.deleted_topic(*id)));
    let mut bucket = BucketImage::clone(&image.bucket);
    for topic in known {
        if topic.configs.erases_on_delete() && !spares_history {
            bucket.purged_partitions += topic.partitions.len() as u64;
        } else if image.feature_level >= SIXTH {
            bucket.spared_topics.push(topic.id);
        }
    }
    bucket.purged_topics.extend(topics);
    for purged in [&mut bucket.purged_topics, &mut bucket.spared_topics] {
        purged.drain(..purged.len().saturating_sub(MAX_PURGED_TOPICS));
    }
    change(image, bucket)
}

pub(crate) fn change(image: &ClusterImage, bucket: BucketImage) -> Option<Change> {
    (bucket != *image.bucket).then(|| Change::Bucket(Arc::new(bucket)))
}

fn outdated() -> Refusal {
    Refusal::new(
        ErrorCode::InvalidRequest,
        "another broker has begun a newer restore point",
    )
}
