//! Moving partitions, retiring brokers and choosing the voters.

use tidelog_client::admin::{Route, v1};
use tidelog_client::{Error, Result};
use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;

use super::Tools;

/// Returns the move of a partition to these brokers, the preferred leader first.
pub fn move_to(topic: impl Into<String>, partition: u32, replicas: impl Into<Vec<u32>>) -> v1::PartitionMove {
    v1::PartitionMove {
        topic: topic.into(),
        partition,
        replicas: replicas.into(),
        cancel: false,
    }
}

/// Returns the move that takes a moving partition back to the brokers that it had.
pub fn cancellation(topic: impl Into<String>, partition: u32) -> v1::PartitionMove {
    v1::PartitionMove {
        cancel: true,
        ..move_to(topic, partition, [])
    }
}

impl Tools<'_> {
    /// Starts, replaces or cancels moves, and returns one result for each.
    pub async fn move_partitions(self, moves: &[v1::PartitionMove]) -> Result<Vec<Result<()>>> {
        let mut results = Vec::with_capacity(moves.len());
        for chunk in moves.chunks(MAX_PARTITIONS_PER_REQUEST) {
            results.extend(self.move_some(chunk).await?);
        }
        Ok(results)
    }

    /// Repeats the moves that are refused with a retriable error, until the timeout.
    async fn move_some(self, moves: &[v1::PartitionMove]) -> Result<Vec<Result<()>>> {
        let (mut results, mut is_answered) = (vec![Ok(()); moves.len()], false);
        let mut pending: Vec<_> = (0..moves.len()).collect();
        let review = |request: &mut v1::MovePartitionsRequest,
                      outcome: Result<v1::MovePartitionsResponse>| {
            is_answered = outcome.is_ok();
            let mut refused = outcome?.refused;
            for (sent_at, at) in (0..).zip(&pending) {
                results[*at] = refused
                    .remove(&sent_at)
                    .map_or(Ok(()), |error| Err(Error::from(error)));
            }
            pending.retain(|at| results[*at].as_ref().is_err_and(Error::is_retriable));
            request.moves = pending.iter().map(|at| moves[*at].clone()).collect();
            pending.first().map_or(Ok(()), |at| results[*at].clone())
        };
        let request = v1::MovePartitionsRequest {
            moves: moves.to_vec(),
        };
        match self.0.call_with(Route::Any, request, review).await {
            Err(error) if !is_answered => Err(error),
            _ => Ok(results),
        }
    }

    /// Sets how many bytes per second each broker may copy for moves. `None` is the default.
    pub async fn set_move_rate(self, bytes_per_second: Option<u64>) -> Result<()> {
        self.call(v1::SetMoveRateRequest { bytes_per_second })
            .await
            .map(drop)
    }

    /// Marks a broker as retiring, or takes that back.
    pub async fn set_retiring(self, broker_id: u32, retiring: bool) -> Result<()> {
        let undo = !retiring;
        self.call(v1::RetireBrokerRequest { broker_id, undo })
            .await
            .map(drop)
    }

    /// Chooses the voters, and returns before they have taken over.
    pub async fn set_voters(self, brokers: &[u32]) -> Result<()> {
        let broker_ids = brokers.to_vec();
        self.call(v1::SetVotersRequest { broker_ids }).await.map(drop)
    }

    /// Returns where partitions are, as the broker at `address` knows it.
    pub async fn list_placements(
        self,
        address: &str,
        moving_only: bool,
    ) -> Result<v1::ListPlacementsResponse> {
        let request = v1::ListPlacementsRequest {
            moving_only,
            page: None,
        };
        self.0.call_pages(Route::Broker(address), request).await
    }
}
