//! Decides the changes of archives. A deposed leader's change is refused, so it can leave only an
//! orphan in the bucket.

pub mod commands;

use std::collections::BTreeMap;

use tidelog_types::archive::Archive;
use tidelog_types::{BrokerId, ErrorCode, Refusal, TopicIdPartition};

pub use self::commands::{AlterArchives, ArchiveEdit, ArchiveEntry, ArchivesOutcome, Generation, SegmentRun};
use crate::change::Change;
use crate::configs::TopicConfigs;
use crate::configs::bucket::{REMOTE_LOG_COPY_DISABLE, REMOTE_LOG_DELETE_ON_DISABLE};
use crate::image::{ClusterImage, MetadataIndex, TopicImage};

/// True if the topic's partitions have archives.
pub fn is_tiered(image: &ClusterImage, topic: &TopicImage) -> bool {
    image.bucket.is_active() && !topic.is_internal && topic.configs.uses_bucket()
}

/// Returns a tiered partition's archive, also while its topic is deleted but restorable. An
/// archive is stored only from its first change on.
pub fn of(image: &ClusterImage, partition: TopicIdPartition) -> Option<Archive> {
    let id = partition.topic_id;
    let topic = image.topic(id).or_else(|| image.deleted_topic(id))?;
    let stored = image.archive(partition).copied();
    stored.or_else(|| is_tiered(image, topic).then(Archive::default))
}

pub(crate) fn decide(
    image: &ClusterImage,
    index: MetadataIndex,
    alter: &AlterArchives,
) -> Result<(Vec<Change>, ArchivesOutcome), Refusal> {
    let broker = alter.broker.broker;
    if image.has_replaced(alter.broker) {
        let text = format!("broker {broker} has stale epoch {}", alter.broker.epoch);
        return Err(Refusal::new(ErrorCode::StaleBrokerEpoch, text));
    }
    let (mut changed, mut accepted) = (BTreeMap::new(), Vec::new());
    for entry in &alter.entries {
        let old = changed
            .get(&entry.partition)
            .copied()
            .or_else(|| of(image, entry.partition));
        let new = old
            .filter(|old| old.generation == entry.generation && may_propose(image, broker, entry))
            .and_then(|old| edited(old, entry.edit, index));
        accepted.push(new.is_some());
        changed.extend(new.filter(|_| new != old).map(|new| (entry.partition, new)));
    }
    let changes = changed.into_iter().map(|(partition, archive)| Change::Archive {
        partition,
        archive: Some(archive),
    });
    Ok((changes.collect(), ArchivesOutcome { accepted }))
}

fn may_propose(image: &ClusterImage, broker: BrokerId, entry: &ArchiveEntry) -> bool {
    let (Some(topic), Some(known)) = (
        image.topic(entry.partition.topic_id),
        image.partition(entry.partition),
    ) else {
        return false;
    };
    known.leader_epoch == entry.leader_epoch
        && match entry.edit {
            ArchiveEdit::AdoptStart(_) => known.replicas.contains(&broker),
            ArchiveEdit::AllowEviction => known.replicas.contains(&broker) && !topic.is_compacted(),
            _ => known.leader == Some(broker),
        }
}

/// Returns the archive after an edit at `index`, or `None` if the edit does not fit it.
fn edited(mut archive: Archive, edit: ArchiveEdit, index: MetadataIndex) -> Option<Archive> {
    match edit {
        ArchiveEdit::Extend(run) if archive.newest == Some(run.newest) => {}
        ArchiveEdit::Extend(run) => return extended(archive, run),
        ArchiveEdit::AdoptStart(_) if archive.is_evictable => return None,
        ArchiveEdit::Trim(start) | ArchiveEdit::AdoptStart(start) => archive.trim(start),
        ArchiveEdit::StartPosition(position) => {
            archive.start_position = position.max(archive.start_position).min(archive.end_position);
        }
        ArchiveEdit::AllowEviction if archive.was_compacted => return None,
        ArchiveEdit::AllowEviction => archive.is_evictable = true,
        ArchiveEdit::BeginGeneration => archive.next_generation = Some(next_generation(&archive, index)),
        ArchiveEdit::AbandonGeneration => archive.next_generation = None,
        ArchiveEdit::SwapGeneration(new) => return swapped(archive, new),
        ArchiveEdit::Mend(number, run) => return mended(archive, number, run),
    }
    Some(archive)
}

/// Asks the leader of an archive that has lost segments to upload what its disk still has.
pub(crate) fn upload_again(
    image: &ClusterImage,
    index: MetadataIndex,
    partition: TopicIdPartition,
    can_mend: bool,
) -> Option<Change> {
    let old = image
        .archive(partition)
        .filter(|old| (!old.is_evictable || can_mend) && old.live_segment().is_some())?;
    let archive = Some(edited(*old, ArchiveEdit::BeginGeneration, index)?);
    Some(Change::Archive { partition, archive })
}

/// Generations also rise if a recovery has set the index back.
fn next_generation(archive: &Archive, index: MetadataIndex) -> u64 {
    let last = archive.next_generation.unwrap_or(archive.generation);
    index.0.max(last.saturating_add(1))
}

fn extended(archive: Archive, run: SegmentRun) -> Option<Archive> {
    let name = run.newest.name;
    // Retention may have passed the old end during the upload.
    let is_adjacent = run.from == archive.end || (run.from < archive.end && archive.start == archive.end);
    (is_adjacent && name.end > archive.end && name.generation == archive.generation).then_some(Archive {
        end: name.end,
        newest: Some(run.newest),
        last_epoch: Some(run.last_epoch),
        end_position: run.end_position,
        ..archive
    })
}

fn swapped(old: Archive, generation: Generation) -> Option<Archive> {
    let mut new = Archive {
        generation: generation.number,
        start: old.start,
        end: old.start,
        is_evictable: old.is_evictable,
        ..Archive::default()
    };
    if let Some(run) = generation.segments.filter(|run| run.newest.name.end > old.start) {
        new = extended(new, run)?;
    }
    new.clean_end = generation.clean_end.min(new.end);
    // Replicas may have evicted everything below the old end.
    let leaves_hole = old.is_evictable && new.end < old.end;
    (old.next_generation == Some(generation.number) && !leaves_hole).then_some(new)
}

fn mended(old: Archive, number: u64, run: SegmentRun) -> Option<Archive> {
    let name = run.newest.name;
    let fits = old.next_generation == Some(number) && name.generation == old.generation;
    (fits && run.from <= old.end && name.end >= old.end).then_some(Archive {
        end: name.end,
        newest: Some(run.newest),
        last_epoch: Some(run.last_epoch),
        end_position: run.end_position,
        next_generation: None,
        ..old
    })
}

/// Returns the changes of a topic's archives that go with its new configs. Refuses configs that
/// would lose evicted records without consent.
pub(crate) fn on_configs(
    image: &ClusterImage,
    index: MetadataIndex,
    topic: &TopicImage,
    new: &TopicConfigs,
) -> Result<Vec<Change>, Refusal> {
    let mut changes = Vec::new();
    let opts_in = image.bucket.is_active() && !topic.is_internal && !topic.configs.uses_bucket();
    for (partition, _) in topic.iter() {
        let old = of(image, partition);
        if old.is_some_and(|old| old.is_evictable) {
            check_evicted(topic, new)?;
        }
        let archive = match old {
            _ if !new.uses_bucket() => None,
            None if opts_in => Some(Archive {
                generation: index.0,
                ..Archive::default()
            }),
            Some(old) if topic.is_compacted() && !new.is_compacted() => Some(Archive {
                was_compacted: true,
                next_generation: Some(next_generation(&old, index)),
                ..old
            }),
            same => same,
        };
        if archive != old {
            changes.push(Change::Archive { partition, archive });
        }
    }
    Ok(changes)
}

fn check_evicted(topic: &TopicImage, new: &TopicConfigs) -> Result<(), Refusal> {
    let (change, advice) = if new.uses_bucket() && new.is_compacted() {
        (
            "become compacted",
            "create a compacted topic, and copy the records into it".to_owned(),
        )
    } else if !new.uses_bucket() && !new.deletes_on_disable() {
        let advice = format!(
            "also set {REMOTE_LOG_DELETE_ON_DISABLE}=true to delete those records, or set only \
             {REMOTE_LOG_COPY_DISABLE}=true to keep them and stop uploads"
        );
        ("leave the bucket", advice)
    } else {
        return Ok(());
    };
    let text = format!(
        "topic {} cannot {change}, because its older records may be only in the bucket",
        topic.name
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, text).with_advice(advice))
}
