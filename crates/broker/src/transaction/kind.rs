//! The `Kind` implementation for transaction coordinators.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use tidelog_cluster::image::ClusterImage;
use tidelog_fair::{Limit, Reading};
use tidelog_transaction::{Command, Coordinator, Record, Settings, View};
use tidelog_types::{LeaderEpoch, PartitionIndex, TopicName};
use tokio::sync::mpsc;

use super::codec;
use super::jobs::Jobs;
use super::markers::Markers;
use super::metrics::TransactionMetrics;
use crate::coordinator::{ConnectionNumbers, Kind};

/// Transaction coordinators on `__transaction_state`.
pub(super) struct TransactionKind {
    pub(super) settings: Settings,
    pub(super) markers: Markers,
    pub(super) metrics: TransactionMetrics,
    pub(super) connections: Arc<ConnectionNumbers>,
}

impl Kind for TransactionKind {
    type Machine = Coordinator;
    type View = View;
    type Replies = Jobs;

    const NOUN: &'static str = "transaction";

    fn state_topic() -> TopicName {
        TopicName::transaction_state()
    }

    fn update_view(view: &mut View, earlier: &ClusterImage, image: &ClusterImage) {
        view.update(earlier, image);
    }

    fn machine(&self, _: (PartitionIndex, LeaderEpoch), view: Arc<View>) -> Coordinator {
        Coordinator::new(self.settings, view).with_first_connection(self.connections.take())
    }

    fn replies(&self, results: mpsc::Sender<Command>) -> Jobs {
        Jobs::new(self.markers.clone(), self.metrics.clone(), results)
    }

    fn follow(coordinator: &mut Coordinator, view: Arc<View>) {
        coordinator.follow(view);
    }

    fn coordinated_count(coordinator: &Coordinator) -> usize {
        coordinator.ids().len()
    }

    fn readings(coordinator: &Coordinator) -> Vec<Reading> {
        let limits = [
            ("transactional_ids", "transactional ids", coordinator.shares()),
            (
                "transaction_bytes",
                "bytes of ids and transactions",
                coordinator.byte_shares(),
            ),
        ];
        let readings = limits.map(|(name, unit, (capacity, creators, shortages))| {
            Reading::of_users(Limit { name, unit, capacity }, creators.all(), shortages)
        });
        readings.into()
    }

    fn encode(record: &Record) -> (Bytes, Option<Bytes>) {
        codec::encode(record)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, impl Display> {
        codec::decode(key, value).map(Some)
    }
}
