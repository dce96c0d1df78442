//! The metadata leader's calls to the brokers, in their order within a cut.

use std::collections::BTreeMap;

use tidelog_cluster::bucket::Lag;
use tidelog_cluster::image::TopicImage;
use tidelog_types::{LeaderEpoch, TopicIdPartition, TopicName};

use super::point::{Pack, PackName, Row};

/// A later cut has a greater id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct CutId {
    pub round: u64,
    pub attempt: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// Waits for the round's metadata, and checks that the broker sees the cluster's folder.
    Prepare,
    /// Notes high watermarks. The first stage also begins the [hold](super::Hold).
    Note(Stage),
    /// Ends the hold.
    Release,
    Pack(Vec<Order>),
    /// Lets trims and compaction go on.
    End,
}

/// The logs that are noted together. A record refers only to earlier records of later stages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Transactions,
    /// The logs of groups and queues.
    Readers,
    Records,
}

/// A request for one partition's row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    pub partition: TopicIdPartition,
    /// The epoch after the cut. A high watermark of another epoch may have been outdated.
    pub leader_epoch: LeaderEpoch,
    pub previous: Row,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Reply {
    /// The length of the history in the broker's settings, in milliseconds.
    pub history_ms: u64,
    /// True if the released hold had let a transaction pass.
    pub has_leaked: bool,
    pub rows: BTreeMap<TopicIdPartition, Result<Row, Lag>>,
    /// The new packs.
    pub packs: BTreeMap<PackName, Pack>,
}

impl Stage {
    pub const ALL: [Self; 3] = [Self::Transactions, Self::Readers, Self::Records];

    pub(super) fn of(topic: &TopicImage) -> Self {
        match topic.name.as_str() {
            _ if !topic.is_internal => Self::Records,
            TopicName::TRANSACTION_STATE => Self::Transactions,
            _ => Self::Readers,
        }
    }
}
