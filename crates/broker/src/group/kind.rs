//! The `Kind` implementation for group coordinators.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_cluster::image::ClusterImage;
use tidelog_fair::{Limit, Reading};
use tidelog_group::{Command, Coordinator, GroupConfig, Record, SharedLimit, Topics};
use tidelog_types::{LeaderEpoch, PartitionIndex, TopicName};
use tokio::sync::mpsc;

use super::replies::GroupReplies;
use super::{codec, member_log};
use crate::coordinator::Kind;

/// Group coordinators on `__consumer_offsets`, with the settings shared by all groups.
pub struct GroupKind {
    pub config: GroupConfig,
}

impl Kind for GroupKind {
    type Machine = Coordinator;
    type View = Topics;
    type Replies = GroupReplies;

    const NOUN: &'static str = "group";

    fn state_topic() -> TopicName {
        TopicName::consumer_offsets()
    }

    fn update_view(view: &mut Topics, earlier: &ClusterImage, image: &ClusterImage) {
        view.update(earlier, image);
    }

    fn machine(&self, _: (PartitionIndex, LeaderEpoch), topics: Arc<Topics>) -> Coordinator {
        Coordinator::new(self.config.clone(), topics).with_run(rand::random())
    }

    fn replies(&self, _: mpsc::Sender<Command>) -> GroupReplies {
        GroupReplies::default()
    }

    fn follow(coordinator: &mut Coordinator, topics: Arc<Topics>) {
        coordinator.set_topics(topics);
    }

    fn log_events(coordinator: &mut Coordinator) {
        coordinator
            .take_membership_changes()
            .iter()
            .for_each(member_log::log);
        for group in coordinator.take_evicted() {
            tracing::warn!(
                %group,
                "deleted the offsets of a group that was unused for over seven days, because its \
                 coordinator is nearly full; delete unused groups, or raise broker.memory_budget"
            );
        }
    }

    fn coordinated_count(coordinator: &Coordinator) -> usize {
        coordinator.committed().group_count()
    }

    fn readings(coordinator: &Coordinator) -> Vec<Reading> {
        let read = |(name, shared): (&'static str, SharedLimit)| {
            let limit = Limit {
                name,
                unit: shared.unit(),
                capacity: coordinator.capacity(shared),
            };
            let (creators, shortages) = coordinator.shares(shared);
            Reading::of_users(limit, creators.all(), shortages)
        };
        [
            ("groups", SharedLimit::Groups),
            ("group_bytes", SharedLimit::Bytes),
        ]
        .map(read)
        .into()
    }

    fn encode(record: &Record) -> (Bytes, Option<Bytes>) {
        codec::encode(record)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, impl Display> {
        codec::decode(key, value)
    }
}
