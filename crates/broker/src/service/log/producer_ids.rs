//! Allocates idempotent producer ids from blocks that the metadata log reserves for this broker.

use std::time::Duration;

use tidelog_cluster::ids::BrokerIncarnation;
use tidelog_cluster::proposal;
use tidelog_metadata::{Metadata, ProposeError};
use tidelog_types::{ErrorCode, ProducerId, Refusal};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::service::change::refused_proposal;

/// The producer id that a request has if the client sets none, because protobuf fields default
/// to 0. This id is never allocated. Otherwise the records of all such clients would be attributed
/// to the producer that got id 0.
pub const UNSET_ID: ProducerId = ProducerId(0);

/// Allocates producer ids, each at most once in the cluster's lifetime. The unused ids of the
/// current block are discarded when the broker stops.
pub(super) struct ProducerIds {
    metadata: Metadata,
    block: Mutex<std::ops::Range<u64>>,
}

impl ProducerIds {
    /// Creates an allocator without a block.
    pub(super) fn new(metadata: Metadata) -> Self {
        Self {
            metadata,
            block: Mutex::new(0..0),
        }
    }

    /// Returns the next id, reserving a new block if the current one is exhausted.
    pub(super) async fn next(
        &self,
        broker: BrokerIncarnation,
        within: Duration,
    ) -> Result<ProducerId, Refusal> {
        let deadline = Instant::now() + within;
        // Hold the lock while reserving, so that many new producers share one block instead of
        // reserving one each.
        let Ok(mut block) = timeout_at(deadline, self.block.lock()).await else {
            return Err(refused_proposal(ProposeError::NoLeader(within)));
        };
        if let Some(id) = next_of(&mut block) {
            return Ok(id);
        }
        let rest = deadline.saturating_duration_since(Instant::now());
        let reserved = self
            .metadata
            .propose(proposal::allocate_producer_ids(broker), rest)
            .await
            .map_err(refused_proposal)?;
        *block = reserved.result?;
        next_of(&mut block).ok_or_else(|| {
            let text = "the metadata leader did not reserve producer ids";
            Refusal::new(ErrorCode::UnknownServerError, text)
                .with_advice("check that all brokers run the same version")
        })
    }
}

fn next_of(block: &mut std::ops::Range<u64>) -> Option<ProducerId> {
    block.map(ProducerId).find(|id| *id != UNSET_ID)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tidelog_metadata::peer::PeerPool;
    use tidelog_metadata::{MetadataConfig, RaftConfig};
    use tidelog_types::{BrokerEpoch, BrokerId, DirectoryId};
    use uuid::Uuid;

    use super::*;

    /// Only one of the voters runs, so there is no leader.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn without_leader_each_caller_times_out_independently() {
        let folder = tempfile::tempdir().unwrap();
        let id = |broker| BrokerId::new(broker).unwrap();
        let voters: BTreeMap<_, _> = (1..=3).map(|at| (id(at), format!("127.0.0.1:{at}"))).collect();
        let config = MetadataConfig {
            broker: id(1),
            directory: DirectoryId(Uuid::new_v4()),
            cluster: None,
            path: folder.path().join("metadata"),
            voters: voters.clone(),
            peer_address: voters[&id(1)].clone(),
            raft: RaftConfig::default(),
        };
        let peers = PeerPool::new(id(1), voters);
        let metadata = Metadata::start(config, peers, &tidelog_fair::Resources::default())
            .await
            .unwrap();
        let ids = ProducerIds::new(metadata.clone());
        let broker = BrokerIncarnation {
            broker: id(1),
            epoch: BrokerEpoch(1),
        };
        let patient = ids.next(broker, Duration::from_secs(30));
        let hasty = async {
            // Yield so that the other caller takes the lock first. Without a leader, that caller
            // holds the lock for its whole timeout.
            tokio::task::yield_now().await;
            ids.next(broker, Duration::from_millis(100)).await
        };
        let refused = tokio::select! {
            biased;
            id = patient => panic!("{id:?} comes first"),
            refused = hasty => refused.unwrap_err(),
        };
        assert_eq!(refused.code, ErrorCode::NotController);
        let refused = ids.next(broker, Duration::from_millis(100)).await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::NotController);
        metadata.shutdown().await;
    }
}
