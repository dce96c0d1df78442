//! The faults of the store, another cluster in the folder, and the faults of the side topics.

use std::sync::Arc;
use std::time::Duration;

use tidelog_archive::objects::ObjectName;
use tidelog_archive::points::{Store as _, find, point_object};
use tidelog_cluster::Command;
use tidelog_cluster::bucket::PointName;
use tidelog_cluster::command::{AlterTopicConfigs, DeleteTopic};
use tidelog_cluster::image::TopicImage;
use tidelog_history::EventKind;
use tidelog_history::bucket_event::BucketEvent;

use super::FaultStep;
use crate::config::bucket::{SCRATCH_TOPIC, UNCLEAN_TOPIC};
use crate::context::SimEvent;
use crate::store::observer::needed_by;
use crate::store::{Direct, Outage, at_once, id_of};
use crate::world::World;

const TEND_INTERVAL: Duration = Duration::from_millis(500);

/// Number of rounds by which a copy of the cluster is ahead.
const COPY_AHEAD: u64 = 1000;

impl World {
    pub(super) fn fail_store(&mut self) -> bool {
        let only = self.some_broker().filter(|_| self.context.random.per_mille(300));
        let random = &mut self.context.random;
        let outage = random.pick(&[
            Outage::Slow,
            Outage::Hanging,
            Outage::Refusing,
            Outage::RefusingSegments,
            Outage::Full,
            Outage::Lossy,
        ]);
        let longest_ms = if outage == Some(Outage::RefusingSegments) {
            30_000
        } else {
            9000
        };
        self.context.store.outage =
            outage.map(|outage| (outage, only, self.context.now + random.millis(200, longest_ms)));
        true
    }

    /// Removes a pack of the newest point. A later round must pack its records again.
    pub(super) fn lose_pack(&mut self) -> bool {
        let context = &mut self.context;
        let Some(newest) = context.store.newest else {
            return false;
        };
        let mut packs = needed_by(&mut context.store, newest);
        packs.retain(|name| matches!(name, ObjectName::Pack { .. }));
        let Some(pack) = context.random.pick(&packs) else {
            return false;
        };
        context.store.listing.remove(&pack);
        context.history.stats.lost_packs += 1;
        context.record_of_bucket(BucketEvent::Lost(id_of(pack)));
        true
    }

    /// Lets a recovery leave its notice, or a copy of the cluster write a point (R38).
    pub(super) fn take_folder(&mut self) -> bool {
        let is_own = self.newest_image().is_some_and(|image| image.bucket.may_write());
        if !is_own || self.context.history.stats.foreign_clusters > 0 {
            return false;
        }
        let (random, context) = (self.context.fresh(), &mut self.context);
        let store = Direct::of(&mut context.store);
        let source = at_once(find::find(&store, find::Query::default()));
        let name = source.chosen.name;
        if context.random.per_mille(500) {
            at_once(find::take_over(&store, source));
        } else {
            at_once(store.write_point(
                PointName {
                    round: name.round + COPY_AHEAD,
                    random,
                    ..name
                },
                source.chosen.point,
            ));
        }
        let needed = needed_by(&mut context.store, point_object(name));
        context.record_of_bucket(BucketEvent::Foreign(needed.into_iter().map(id_of).collect()));
        context.history.stats.foreign_clusters += 1;
        context.store.claim_at = Some(context.now + context.random.millis(2000, 12_000));
        true
    }

    pub(super) fn tend_bucket(&mut self) {
        let Some(config) = self.context.config.bucket.clone() else {
            return;
        };
        self.context
            .later(TEND_INTERVAL, SimEvent::FaultStep(FaultStep::TendBucket));
        for name in [UNCLEAN_TOPIC, SCRATCH_TOPIC] {
            if self.side_topic(name).is_none() && !self.nemesis.is_stopped {
                let creation = config.draw_side_topic(name, self.context.fresh(), &mut self.context.random);
                self.context.record(EventKind::UncleanElection {
                    topic: creation.topic_id,
                    allowed: name == UNCLEAN_TOPIC,
                });
                self.submit_command(Command::CreateTopic(creation));
            }
        }
        if self.nemesis.is_stopped
            && self
                .side_topic(SCRATCH_TOPIC)
                .is_some_and(|topic| topic.configs.uses_bucket() && !topic.configs.copies_to_bucket())
        {
            self.set_on_scratch("remote.log.copy.disable", "false");
        }
        let has_stopped = self
            .newest_image()
            .is_some_and(|image| image.bucket.stop.is_some());
        if has_stopped
            && self
                .context
                .store
                .claim_at
                .is_some_and(|at| at <= self.context.now)
            && let Some(broker) = self.some_broker()
            && let Some(process) = &mut self.hosts[Self::index_of(broker)].process
        {
            self.context.record_of_bucket(BucketEvent::Foreign(Vec::new()));
            process.claim_bucket();
        }
    }

    fn side_topic(&self, name: &str) -> Option<Arc<TopicImage>> {
        self.newest_image()?
            .topics()
            .find(|topic| topic.name.as_str() == name)
            .cloned()
    }

    /// Switches the bucket, its uploads or compaction on or off.
    pub(super) fn alter_scratch(&mut self) -> bool {
        let Some(topic) = self.side_topic(SCRATCH_TOPIC) else {
            return false;
        };
        match self.context.random.below(3) {
            _ if !topic.configs.uses_bucket() => self.set_on_scratch("remote.storage.enable", "true"),
            0 => self.set_on_scratch("remote.storage.enable", "false"),
            1 => self.set_on_scratch(
                "remote.log.copy.disable",
                &topic.configs.copies_to_bucket().to_string(),
            ),
            _ => self.set_on_scratch(
                "cleanup.policy",
                if topic.is_compacted() { "delete" } else { "compact" },
            ),
        }
    }

    fn set_on_scratch(&mut self, name: &str, value: &str) -> bool {
        let Some(topic) = self.side_topic(SCRATCH_TOPIC) else {
            return false;
        };
        let set = [(name.to_owned(), value.to_owned())].into();
        self.submit_command(Command::AlterTopicConfigs(AlterTopicConfigs {
            topic_id: topic.id,
            set,
            remove: Vec::new(),
        }))
    }

    pub(super) fn purge_scratch(&mut self) -> bool {
        let Some(topic) = self.side_topic(SCRATCH_TOPIC) else {
            return false;
        };
        self.submit_command(Command::DeleteTopic(DeleteTopic {
            topic_id: topic.id,
            now_ms: self.context.wall_ms(),
            at_once: true,
        }))
    }

    /// Keeps a follower down while its leader uploads, and then starts it in the leader's place.
    pub(super) fn elect_uncleanly(&mut self) -> bool {
        let Some(topic) = self.side_topic(UNCLEAN_TOPIC) else {
            return false;
        };
        let known = &topic.partitions[0];
        let follower = known
            .isr
            .iter()
            .copied()
            .find(|broker| Some(*broker) != known.leader);
        let (Some(leader), away_ms) = (known.leader, self.context.random.between(3000, 7000)) else {
            return false;
        };
        if !self.crash_one(follower, away_ms, away_ms) {
            return false;
        }
        let pause = FaultStep::Pause(leader, self.context.config.session + Duration::from_secs(3));
        self.context
            .later(Duration::from_millis(away_ms), SimEvent::FaultStep(pause));
        true
    }
}
