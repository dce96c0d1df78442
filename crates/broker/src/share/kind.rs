//! The `Kind` implementation for queue coordinators.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_cluster::image::ClusterImage;
use tidelog_fair::{Limit, Party, Reading, Resources};
use tidelog_share::{Command, Coordinator, Limits, Record, Shares};
use tidelog_types::limits::SHARE_GROUP_STATE_PARTITIONS;
use tidelog_types::{LeaderEpoch, PartitionIndex, TopicName};
use tokio::sync::mpsc;

use super::codec;
use super::copy_job::Copier;
use super::dead_letters::CopyRights;
use super::jobs::Jobs;
use super::leaders::PartitionLeaders;
use crate::coordinator::Kind;

/// Queue coordinators on `__share_group_state`.
pub(super) struct QueueKind {
    pub(super) leaders: PartitionLeaders,
    copier: Arc<Copier>,
    shares: Shares,
    limits: Limits,
}

/// The memory of a run with its indexes, in bytes.
const RUN_BYTES: usize = 448;
/// The least memory for the runs of all coordinators, in bytes.
const MIN_RUNS_BYTES: usize = 256 * 1024 * 1024;

impl QueueKind {
    pub(super) fn new(
        leaders: PartitionLeaders,
        rights: Arc<dyn CopyRights>,
        resources: &Resources,
        memory_budget_bytes: usize,
    ) -> Self {
        let shares = Shares::default();
        let all = shares.clone();
        resources.report(move || {
            let holders = all
                .holders()
                .into_iter()
                .map(|(name, held)| (Party::Queue(name), held));
            Some(Reading {
                limit: Limit {
                    name: "queue_runs",
                    unit: "runs",
                    capacity: all.capacity(),
                },
                holders: holders.collect(),
                shortages: all.shortages(),
            })
        });
        let runs = memory_budget_bytes.max(MIN_RUNS_BYTES) / RUN_BYTES;
        Self {
            copier: Copier::new(leaders.clone(), rights, resources, memory_budget_bytes),
            leaders,
            shares,
            limits: Limits {
                coordinator_entries: runs / SHARE_GROUP_STATE_PARTITIONS as usize,
                ..Limits::default()
            },
        }
    }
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
        Coordinator::new(leadership, image, self.limits).sharing(self.shares.clone())
    }

    fn replies(&self, results: mpsc::Sender<Command>) -> Jobs {
        Jobs::new(self.leaders.clone(), Arc::clone(&self.copier), results)
    }

    fn follow(coordinator: &mut Coordinator, image: Arc<ClusterImage>) {
        coordinator.follow(image);
    }

    fn coordinated_count(coordinator: &Coordinator) -> usize {
        coordinator.queue_count()
    }

    /// The coordinators share one limit, which reports itself.
    fn readings(_: &Coordinator) -> Vec<Reading> {
        Vec::new()
    }

    fn encode(record: &Record) -> (Bytes, Option<Bytes>) {
        codec::encode(record)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, impl Display> {
        codec::decode(key, value)
    }
}
