//! Admin calls that move partitions, retire brokers and choose the voters.

use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;

use super::Admin;
use super::retry::LagRetry;
use crate::admin_types::moves::{BrokerPlacements, PartitionMove};
use crate::error::Result;
use crate::wire::moves as wire;

impl Admin {
    /// Starts, replaces or cancels moves, and returns one result for each. The brokers then copy
    /// the partitions by themselves. Repeating a move changes nothing, so call this again after an
    /// error. A cancellation is refused with NO_REASSIGNMENT_IN_PROGRESS if the move has ended.
    ///
    /// ```no_run
    /// # async fn example(client: tidelog_client::Client) -> tidelog_client::Result<()> {
    /// use tidelog_client::admin::PartitionMove;
    ///
    /// for result in client.admin().move_partitions(&[PartitionMove::to("orders", 3, [1, 2, 4])]).await? {
    ///     result?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn move_partitions(&self, moves: &[PartitionMove]) -> Result<Vec<Result<()>>> {
        let mut results = Vec::with_capacity(moves.len());
        for chunk in moves.chunks(MAX_PARTITIONS_PER_REQUEST) {
            results.extend(self.move_some(chunk).await?);
        }
        Ok(results)
    }

    async fn move_some(&self, moves: &[PartitionMove]) -> Result<Vec<Result<()>>> {
        let (mut results, mut tries) = (vec![Ok(()); moves.len()], LagRetry::for_topics(self.timeout));
        let mut pending: Vec<_> = (0..moves.len()).collect();
        loop {
            let call = |channel, timeout| wire::start(channel, pending.iter().map(|at| &moves[*at]), timeout);
            let (mut refused, index) = self.call_any_broker(self.timeout, call).await?;
            self.client.inner.metadata.require_index(index);
            for (sent_at, at) in pending.iter().enumerate() {
                results[*at] = refused.remove(&sent_at).map_or(Ok(()), Err);
            }
            pending.retain(|at| results[*at].as_ref().is_err_and(crate::Error::is_retriable));
            let Some(Err(error)) = pending.first().map(|at| results[*at].clone()) else {
                return Ok(results);
            };
            if tries.backoff(error).await.is_err() {
                return Ok(results);
            }
        }
    }

    /// Sets how many bytes per second each broker may copy for moves. `None` is the default of
    /// 64 MiB. Replicas that are in sync are never limited.
    pub async fn set_move_rate(&self, bytes_per_second: Option<u64>) -> Result<()> {
        let call = |channel, timeout| wire::set_rate(channel, bytes_per_second, timeout);
        self.call_any_broker(self.timeout, call).await
    }

    /// Marks a broker as retiring, or takes that back. A retiring broker gets no new replica. Once
    /// you have moved its replicas and its vote away, the cluster removes it for good.
    pub async fn set_retiring(&self, broker: u32, retiring: bool) -> Result<()> {
        let call = |channel, timeout| wire::retire(channel, broker, retiring, timeout);
        self.call_any_broker(self.timeout, call).await
    }

    /// Chooses the 1, 3, 5, 7 or 9 brokers that vote on the metadata. It returns before they have
    /// taken over; [`Admin::list_placements`] shows when they have.
    pub async fn set_voters(&self, brokers: &[u32]) -> Result<()> {
        let call = |channel, timeout| wire::set_voters(channel, brokers.to_vec(), timeout);
        self.call_any_broker(self.timeout, call).await
    }

    /// Returns where partitions are as the broker at `address` (`host:port`) knows it, with its own
    /// replicas. The call goes to that broker only, and is not retried.
    pub async fn list_placements(&self, address: &str, moving_only: bool) -> Result<BrokerPlacements> {
        wire::placements(
            self.client.inner.connections.to(address)?,
            moving_only,
            self.timeout,
        )
        .await
    }
}
