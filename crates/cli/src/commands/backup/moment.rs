//! Takes a view of a data directory that has everything acknowledged so far.
//!
//! A replica that is in the ISR or the ELR has every acknowledged record (P18). So the view needs
//! current metadata that lists the broker there, and logs from after that metadata.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tidelog_broker_server::offline::{Reach, SavedMetadata};
use tidelog_cluster::{ClusterImage, archives, recovery};
use tidelog_storage::{DirectoryMeta, ReadOnlyStore, RocksStore};
use tidelog_toolkit::moves::Survey;
use tidelog_types::{BrokerId, PartitionRegistration};

use super::Flags;
use crate::commands::{self, Effect, log};
use crate::exit::{Exit, Failure};
use crate::output::some_of;
use crate::staleness::refuse_stale;

const INTERVAL: Duration = Duration::from_secs(1);
/// Partitions rarely leave a broker, so few views are spoilt by that.
const MAX_ATTEMPTS: usize = 10;

pub(super) struct Moment {
    pub(super) metadata: SavedMetadata,
    pub(super) store: ReadOnlyStore,
}

pub(super) fn take(flags: &Flags, owner: DirectoryMeta) -> Result<Moment> {
    let (dir, broker) = (flags.dir.as_path(), owner.broker);
    let waits = RocksStore::is_in_use(dir) && !flags.as_is;
    let position = waits.then(|| current_position(flags, owner)).transpose()?;
    for _ in 0..MAX_ATTEMPTS {
        let metadata = match position {
            Some(position) => caught_up(dir, broker, position, flags.wait)?,
            None => log::metadata_of(dir, Reach::Stored)?,
        };
        let store = log::open(dir)?;
        let after = log::metadata_of(dir, Reach::Applied)?;
        if is_whole(metadata.image(), after.image(), broker) || after.position() <= metadata.position() {
            let metadata = metadata.with_archives_of(&after);
            return Ok(Moment { metadata, store });
        }
    }
    anyhow::bail!("partitions keep leaving broker {broker}; back it up when its moves have ended")
}

/// True if a view from between the two images lacks nothing. It may lack a replica that was purged
/// or moved, and the evicted records of a topic that has only just got an archive.
fn is_whole(before: &ClusterImage, after: &ClusterImage, broker: BrokerId) -> bool {
    before
        .kept_partitions()
        .filter(|(_, known)| known.replicas.contains(&broker))
        .all(|(id, known)| {
            after
                .kept_partition(id)
                .is_some_and(|now| stays(known, now, broker))
                && (after.archive(id).is_none() || archives::of(before, id).is_some())
        })
}

/// True if the broker's replica cannot have been deleted between the two registrations.
fn stays(before: &PartitionRegistration, now: &PartitionRegistration, broker: BrokerId) -> bool {
    now.replicas.contains(&broker) && (!now.is_copying(broker) || before.is_copying(broker))
}

/// Returns the newest metadata index of any broker.
fn current_position(flags: &Flags, owner: DirectoryMeta) -> Result<u64> {
    let mut position = 0;
    commands::run_interruptible(Effect::Reads, async {
        let connect = flags.connect.or_broker_of(&flags.dir).await?;
        let survey = Survey::take(&connect.admin().await?, true).await?;
        refuse_stale(survey.newest.answered_by.as_ref())?;
        ensure!(
            survey.cluster.id() == owner.cluster,
            Failure::usage(format!(
                "{} belongs to another cluster than the one that responds; name its own with --bootstrap",
                flags.dir.display()
            ))
        );
        position = survey.newest.metadata_index;
        Ok(())
    })?;
    Ok(position)
}

fn caught_up(dir: &Path, broker: BrokerId, position: u64, limit: Duration) -> Result<SavedMetadata> {
    let (began, mut reported) = (Instant::now(), String::new());
    loop {
        let metadata = log::metadata_of(dir, Reach::Applied)?;
        let behind = behind(metadata.image(), broker);
        let lack = if metadata.position() < position {
            "the newest metadata".to_owned()
        } else if behind.is_empty() {
            return Ok(metadata);
        } else {
            format!("records of {}", some_of(&behind))
        };
        if began.elapsed() >= limit {
            let text = format!("broker {broker} lacks {lack}; back up another broker, or pass --as-is");
            return Err(Failure::new(Exit::Unhealthy, text).into());
        }
        if lack != reported {
            crate::report!("tidelog: waiting: broker {broker} lacks {lack}");
            reported = lack;
        }
        std::thread::sleep(INTERVAL);
    }
}

/// Returns the partitions whose replica on `broker` is out of sync.
pub(super) fn behind(image: &ClusterImage, broker: BrokerId) -> Vec<String> {
    names(image, |known| {
        known.origin().contains(&broker) && !recovery::is_complete(known, broker)
    })
}

/// Returns the partitions that `broker` does not hold, or is still copying.
pub(in crate::commands) fn absent(image: &ClusterImage, broker: BrokerId) -> Vec<String> {
    names(image, |known| {
        !known.origin().contains(&broker) && !recovery::is_complete(known, broker)
    })
}

fn names(image: &ClusterImage, is_wanted: impl Fn(&PartitionRegistration) -> bool) -> Vec<String> {
    let topics = image.topics_by_name(None);
    let all = topics.flat_map(|topic| {
        topic
            .iter()
            .map(move |(id, known)| (&topic.name, id.partition, known))
    });
    all.filter(|(_, _, known)| is_wanted(known))
        .map(|(name, index, _)| format!("{name}-{index}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tidelog_cluster::command::{CreateTopic, RegisterBroker};
    use tidelog_cluster::image::MetadataIndex;
    use tidelog_cluster::{BrokerIncarnation, Change, Command, FeatureLevel, decide};
    use tidelog_types::archive::Archive;
    use tidelog_types::{DirectoryId, TopicId};

    use super::*;

    fn apply(image: &mut ClusterImage, command: &Command) {
        let index = MetadataIndex(image.index.0 + 1);
        let (changes, outcome) = decide(image, index, command);
        outcome.result.unwrap();
        image.replay(index, &changes);
    }

    #[test]
    fn archive_that_begins_meanwhile_spoils_the_view() {
        let (mut before, broker) = (ClusterImage::default(), BrokerId::new(1).unwrap());
        let register = RegisterBroker {
            broker,
            directory: DirectoryId::from_slice(&[1; 16]).unwrap(),
            peer_address: "h:1".to_owned(),
            listeners: Vec::new(),
            supported_level: FeatureLevel::NEWEST,
            rack: None,
        };
        apply(&mut before, &Command::RegisterBroker(register));
        let epoch = before.broker(broker).unwrap().epoch;
        apply(
            &mut before,
            &Command::UnfenceBroker(BrokerIncarnation { broker, epoch }),
        );
        let create = CreateTopic {
            name: "t".parse().unwrap(),
            topic_id: TopicId::from_slice(&[2; 16]).unwrap(),
            partitions: Some(1),
            replication_factor: Some(1),
            configs: BTreeMap::new(),
            placement_start: 0,
            replicas: Vec::new(),
            internal: false,
            creator: None,
        };
        apply(&mut before, &Command::CreateTopic(create));
        let mut after = before.clone();
        let first_upload = Change::Archive {
            partition: before.kept_partitions().next().unwrap().0,
            archive: Some(Archive::default()),
        };
        after.replay(MetadataIndex(before.index.0 + 1), &[first_upload]);
        assert!(is_whole(&before, &before, broker) && is_whole(&after, &after, broker));
        assert!(!is_whole(&before, &after, broker));
    }
}
