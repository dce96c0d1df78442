//! The `Kind` implementation for queue coordinators.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_cluster::image::ClusterImage;
use tidelog_fair::{Limit, Party, Reading};
use tidelog_share::{Command, Coordinator, Limits, Record};
use tidelog_types::{LeaderEpoch, PartitionIndex, TopicName};
use tokio::sync::mpsc;

use super::codec;
use super::dead_letters::CopyRights;
use super::jobs::Jobs;
use super::leaders::PartitionLeaders;
use crate::coordinator::Kind;

/// Queue coordinators on `__share_group_state`.
pub(super) struct QueueKind {
    pub(super) leaders: PartitionLeaders,
    pub(super) rights: Arc<dyn CopyRights>,
}

impl Kind for QueueKind {
    type Machine = Coordinator;
    type View = ClusterImage;
    type Replies = Jobs;

    const NOUN: &'static str = "queue";
    const NEEDS_CLUSTER_TIME: bool = true;

    fn state_topic() -> TopicName {
        TopicName::share_group_state()
    }

    fn update_view(view: &mut ClusterImage, _: &ClusterImage, image: &ClusterImage) {
        view.clone_from(image);
    }

    fn machine(&self, leadership: (PartitionIndex, LeaderEpoch), image: Arc<ClusterImage>) -> Coordinator {
        Coordinator::new(leadership, image, Limits::default())
    }

    fn replies(&self, results: mpsc::Sender<Command>) -> Jobs {
        Jobs::new(self.leaders.clone(), Arc::clone(&self.rights), results)
    }

    fn follow(coordinator: &mut Coordinator, image: Arc<ClusterImage>) {
        coordinator.follow(image);
    }

    fn coordinated_count(coordinator: &Coordinator) -> usize {
        coordinator.queue_count()
    }

    fn readings(coordinator: &Coordinator) -> Vec<Reading> {
        let shares = coordinator.shares();
        let holders = shares
            .holders()
            .map(|(name, held)| (Party::Queue(name.clone()), held));
        let limit = Limit {
            name: "queue_runs",
            unit: "runs",
            capacity: shares.capacity,
        };
        vec![Reading {
            limit,
            holders: holders.collect(),
            shortages: shares.shortages,
        }]
    }

    fn encode(record: &Record) -> (Bytes, Option<Bytes>) {
        codec::encode(record)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, impl Display> {
        codec::decode(key, value)
    }
}
