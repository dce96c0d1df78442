//! The list of a broker's coordinators. Each gets role changes, metadata images and ticks.

use std::sync::Arc;

use tidelog_cluster::ClusterImage;
use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};

use super::Process;
use super::groups::Groups;
use super::kind::Kind;
use super::queues::Queues;
use super::shard::Shards;
use super::transactions::Transactions;
use crate::context::Context;

/// Every kind of coordinator. A new kind implements [`Kind`] in a file of its own, and gets a line
/// here.
const KINDS: &[Entry] = &[
    Entry::of::<Groups>(),
    Entry::of::<Queues>(),
    Entry::of::<Transactions>(),
];

/// An event of the broker that coordinators react to.
#[derive(Clone, Copy)]
pub(super) enum CoordinatorEvent<'a> {
    /// This broker has become a partition's leader, and its epoch starts at offset `start`.
    Leads {
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        start: Offset,
    },
    /// This broker no longer leads the partition.
    Resigned(TopicIdPartition),
    /// The partition's high watermark has moved.
    Progress(TopicIdPartition),
    /// The timer of the partition's shard has fired.
    Due(TopicIdPartition),
    /// The metadata has changed. This comes before the image's leader changes, so that a new shard
    /// does not start with an older view.
    Image(&'a Arc<ClusterImage>),
    Tick,
}

/// The functions of one [`Kind`].
struct Entry {
    start: fn(&mut Process),
    handle: fn(&mut Process, CoordinatorEvent<'_>, &mut Context),
}

impl Entry {
    const fn of<K: Kind>() -> Self {
        Self {
            start: |process| process.shards.push(Box::new(Shards::<K>::default())),
            handle: handle::<K>,
        }
    }
}

impl Process {
    pub(super) fn start_coordinators(&mut self) {
        for kind in KINDS {
            (kind.start)(self);
        }
    }

    pub(super) fn notify_coordinators(&mut self, event: CoordinatorEvent<'_>, context: &mut Context) {
        for kind in KINDS {
            (kind.handle)(self, event, context);
        }
    }
}

fn handle<K: Kind>(process: &mut Process, event: CoordinatorEvent<'_>, context: &mut Context) {
    use CoordinatorEvent::{Due, Image, Leads, Progress, Resigned, Tick};
    match event {
        Leads { id, .. } | Resigned(id) | Progress(id) | Due(id)
            if id.topic_id != K::state_topic(&context.config) => {}
        Leads { id, epoch, start } => process.start_shard::<K>(id, epoch, start, context),
        Resigned(id) => process.stop_shard::<K>(id.partition, context),
        Progress(id) => process.shard_soon::<K>(id.partition, context),
        Due(id) => process.run_shard::<K>(id.partition, context),
        Image(image) => process.set_view::<K>(image, context),
        Tick => process.run_shards::<K>(context),
    }
}
