//! Turns the changes of the store and of the archives into events of the history.

use std::collections::BTreeSet;
use std::sync::Arc;

use tidelog_archive::objects::ObjectName;
use tidelog_archive::points::Point;
use tidelog_archive::segment::Segments as _;
use tidelog_cluster::ClusterImage;
use tidelog_cluster::image::TopicImage;
use tidelog_history::bucket_event::{BucketEvent, LogCopy};
use tidelog_types::archive::Archive;
use tidelog_types::{TopicId, TopicIdPartition};

use super::client::{Direct, at_once};
use super::kept;
use super::model::{Contents, Edit, Store, id_of};
use super::restore::{needed_by_row, restore};
use crate::config::Config;
use crate::recorder::RunStats;

pub(crate) struct Observer<'a> {
    pub(crate) store: &'a mut Store,
    pub(crate) stats: &'a mut RunStats,
    pub(crate) config: &'a Config,
    pub(crate) events: Vec<BucketEvent>,
}

pub(crate) fn kept_topic(image: &ClusterImage, id: TopicId) -> Option<&Arc<TopicImage>> {
    image.topic(id).or_else(|| image.deleted_topic(id))
}

/// Returns the objects that a restore of a point needs.
pub(crate) fn needed_by(store: &mut Store, name: ObjectName) -> Vec<ObjectName> {
    let mut needed = vec![name];
    let Contents::Point(point) = store.contents[&name].clone() else {
        return needed;
    };
    let store = Direct::of(store);
    for (&id, row) in &point.rows {
        needed.extend(needed_by_row(&store, id, row).into_iter().map(|(name, _)| name));
    }
    needed
}

impl Observer<'_> {
    /// Lets a broker's edit take effect.
    pub(crate) fn land(&mut self, edit: Edit, now_ms: i64) {
        let mut point = None;
        match &edit {
            Edit::Delete(names) => {
                self.stats.swept_objects += names.len() as u64;
                self.events.push(BucketEvent::Deleted {
                    objects: names.iter().copied().map(id_of).collect(),
                });
            }
            Edit::Put(name, contents) => {
                let topics: BTreeSet<_> = contents.batches().filter_map(|batch| batch.topic).collect();
                self.events
                    .push(BucketEvent::Stored(id_of(*name), Vec::from_iter(topics)));
                self.stats.editions += u64::from(matches!(name, ObjectName::Pack { edition: 1.., .. }));
                self.stats.packs += u64::from(matches!(contents, Contents::Pack(_)));
                if let (ObjectName::Point { round, .. }, Contents::Point(new)) = (name, contents)
                    && Some(*name) > self.store.newest
                {
                    point = Some((*name, *round, Arc::clone(new)));
                }
            }
        }
        let is_deletion = matches!(edit, Edit::Delete(_));
        self.store.apply(edit, now_ms);
        if let Some((name, round, point)) = point {
            self.note_point(name, round, &point);
        } else if is_deletion {
            self.events.extend(kept::find_losses(self.store));
        }
    }

    /// A restore takes the newest point, whether or not the metadata knows it as complete.
    fn note_point(&mut self, name: ObjectName, round: u64, point: &Point) {
        self.store.newest = Some(name);
        self.events.push(BucketEvent::Point(
            needed_by(self.store, name).into_iter().map(id_of).collect(),
        ));
        let restored = restore(&Direct::of(self.store), round, point, self.config);
        self.stats.restores += 1;
        self.stats.restores_of_transactions += u64::from(restored.transactions.is_some());
        self.stats.rows_behind += restored.behind.len() as u64;
        self.stats.covered_rows += point.rows.values().filter(|row| row.cover.is_some()).count() as u64;
        self.events.push(BucketEvent::Restored(restored));
        self.events.extend(kept::find_losses(self.store));
        let earlier = kept::restore_one(self.store, round, point);
        self.stats.restores_of_earlier_points += u64::from(earlier.is_some());
        self.events.extend(earlier);
    }

    /// Describes the effects of one metadata command.
    pub(crate) fn note_images(&mut self, before: &ClusterImage, image: &ClusterImage) {
        let partitions = image
            .topics()
            .filter(|topic| !topic.is_internal)
            .flat_map(|topic| topic.iter());
        let new = partitions.filter(|(id, _)| before.kept_partition(*id).is_none());
        self.events.extend(new.map(|(id, _)| BucketEvent::Tiered(id)));
        for (id, _) in image.kept_partitions() {
            let Some(&archive) = image.archive(id) else {
                continue;
            };
            let is_replaceable = |image| {
                archive.was_compacted
                    || kept_topic(image, id.topic_id).is_some_and(|topic| topic.is_compacted())
            };
            let old = before.archive(id).copied().unwrap_or_default();
            if old != archive || is_replaceable(before) != is_replaceable(image) {
                self.note_archive(id, &old, archive, is_replaceable(image));
            }
        }
        for (id, _) in before.archives().filter(|(id, _)| image.archive(*id).is_none()) {
            self.stats.dropped_archives += 1;
            self.events.push(BucketEvent::Dropped(id));
        }
        let asks =
            |topic: &TopicImage| topic.is_compacted() && topic.configs.max_compaction_lag_ms().is_some();
        let asking = image
            .topics()
            .filter(|topic| asks(topic) && before.topic(topic.id).is_none_or(|old| !asks(old)));
        self.events
            .extend(asking.map(|topic| BucketEvent::Erases(topic.id)));
        let purged = before
            .topics()
            .filter(|topic| kept_topic(image, topic.id).is_none() && topic.configs.erases_on_delete());
        for topic in purged {
            self.store.erased_topics.insert(topic.id);
            self.events.push(BucketEvent::Purged(topic.id));
        }
        if before.bucket.unerased_partitions() > 0 && image.bucket.unerased_partitions() == 0 {
            self.stats.erasures += 1;
            self.events.push(BucketEvent::Erased);
        }
        self.stats.bucket_stops += u64::from(before.bucket.stop.is_none() && image.bucket.stop.is_some());
    }

    fn note_archive(
        &mut self,
        partition: TopicIdPartition,
        old: &Archive,
        archive: Archive,
        is_replaceable: bool,
    ) {
        let (store, is_renewed) = (Direct::of(self.store), old.generation != archive.generation);
        self.stats.generations += u64::from(is_renewed);
        let mut segments = Vec::new();
        for (name, footer) in store.segments(partition, &archive) {
            let offsets = footer.start()..footer.end();
            segments.push((id_of(ObjectName::Segment(partition, name)), offsets.clone()));
            if is_renewed || name.end > old.end {
                self.stats.segments += 1;
                let blocks = at_once(store.blocks(partition, name, &footer.blocks));
                let entries = blocks.into_iter().flatten().map(|batch| batch.entry).collect();
                self.events.push(BucketEvent::Listed {
                    log: LogCopy {
                        partition,
                        offsets,
                        entries,
                    },
                    aborts: footer.aborts.clone(),
                });
            }
        }
        self.events.push(BucketEvent::Archived {
            partition,
            archive,
            is_replaceable,
            segments,
        });
    }
}
