//! The bucket's unfinished work at the end of a run.

use std::collections::BTreeSet;

use tidelog_archive::objects::ObjectName;
use tidelog_cluster::{ClusterImage, archives};

use crate::store::needed_by_history;
use crate::store::observer::needed_by;
use crate::world::World;

impl World {
    /// Describes the first sign that the bucket lacks something, or is in bad health.
    pub(crate) fn bucket_problem(&self) -> Option<String> {
        let image = self.newest_image()?;
        let bucket = &image.bucket;
        let is_whole = bucket
            .complete
            .as_ref()
            .is_some_and(|point| point.behind.count == 0);
        if !bucket.may_write()
            || !is_whole
            || bucket.unerased_partitions() > 0
            || bucket.sweep.missing.count > 0
        {
            return Some(format!("{bucket:?}"));
        }
        image.kept_partitions().find_map(|(id, _)| {
            let (archive, leader) = (archives::of(&image, id)?, self.leading_process(id)?);
            let (end, status) = (leader.log_end(id), leader.tier_status());
            let is_done = archive.end == end
                && archive.next_generation.is_none()
                && status.holes.is_empty()
                && status.missing.is_empty();
            (!is_done).then(|| format!("{id} ends at {end}, with {archive:?} and {status:?}"))
        })
    }

    /// Returns the sum of the archives' clean ends. Once nothing is written, it has a limit.
    pub(crate) fn cleaned_in_bucket(&self) -> u64 {
        let Some(image) = self.newest_image() else {
            return 0;
        };
        let all = image
            .kept_partitions()
            .filter_map(|(id, _)| archives::of(&image, id));
        all.map(|archive| archive.clean_end.0).sum()
    }

    /// Returns those of the objects that still exist, although they should not (B5). A shortened
    /// history excuses none, because it soon passes them all.
    pub(crate) fn dead_objects(&mut self, objects: &[ObjectName]) -> Vec<ObjectName> {
        let (Some(image), Some(newest)) = (self.newest_image(), self.context.store.newest) else {
            return objects.to_vec();
        };
        let needed = BTreeSet::from_iter(needed_by(&mut self.context.store, newest));
        let kept = if self.context.store.has_short_history {
            BTreeSet::new()
        } else {
            needed_by_history(&self.context.store)
        };
        let existing = objects
            .iter()
            .copied()
            .filter(|name| self.context.store.listing.contains_key(name));
        existing
            .filter(|name| {
                let is_needed = needed.contains(name) || kept.contains(name);
                self.has_erased_topic(*name)
                    || (!may_be_committed(&image, *name)
                        && (!is_needed || self.has_erased_records(&image, *name)))
            })
            .collect()
    }

    /// True if an object has records of a topic that was purged with erasure.
    fn has_erased_topic(&self, name: ObjectName) -> bool {
        let store = &self.context.store;
        let mut topics = store.contents[&name].batches().filter_map(|batch| batch.topic);
        topics.any(|id| store.erased_topics.contains(&id))
    }

    /// True if a segment has a record that its leader's compaction had to erase.
    fn has_erased_records(&self, image: &ClusterImage, name: ObjectName) -> bool {
        let ObjectName::Segment(id, _) = name else {
            return false;
        };
        let erases = image
            .topic(id.topic_id)
            .is_some_and(|topic| topic.is_compacted() && topic.configs.max_compaction_lag_ms().is_some());
        let Some(leader) = self.leading_process(id).filter(|_| erases) else {
            return false;
        };
        let kept: BTreeSet<_> = leader
            .log(id)
            .iter()
            .flat_map(|entry| entry.records())
            .map(|record| record.value)
            .collect();
        let mut records = self.context.store.contents[&name]
            .batches()
            .flat_map(|batch| batch.entry.records());
        records.any(|record| !record.value.deletes_key() && !kept.contains(&record.value))
    }
}

/// True for a segment beyond its archive, which no point can prove dead.
fn may_be_committed(image: &ClusterImage, name: ObjectName) -> bool {
    let ObjectName::Segment(id, name) = name else {
        return false;
    };
    archives::of(image, id)
        .is_some_and(|archive| (name.generation, name.end) > (archive.generation, archive.end))
}
