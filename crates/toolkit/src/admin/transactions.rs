//! Lists and aborts transactions.

use std::time::Duration;

use futures::future::try_join_all;
use tidelog_client::Result;
use tidelog_client::admin::{Route, v1};

use super::Tools;

/// Timeout for one broker, which may itself wait for a coordinator.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(12);

impl Tools<'_> {
    /// Lists the ids that have a transaction open or ending. With `all`, it lists idle ones too.
    pub async fn list_transactions(self, all: bool) -> Result<Vec<v1::Transaction>> {
        let (admin, request) = (
            self.patient(ATTEMPT_TIMEOUT),
            v1::ListTransactionsRequest { all, page: None },
        );
        Ok(admin.call_pages(Route::Any, request).await?.transactions)
    }

    pub async fn describe_transaction(self, id: &str) -> Result<v1::Transaction> {
        let transactional_id = id.to_owned();
        let found = self
            .call_within(ATTEMPT_TIMEOUT, v1::TransactionRequest { transactional_id })
            .await?;
        found.transaction.ok_or_else(|| super::malformed("transaction"))
    }

    /// Aborts an id's open transaction, as its timeout would.
    pub async fn abort_transaction(self, id: &str) -> Result<()> {
        let transactional_id = id.to_owned();
        self.insist(v1::AbortTransactionRequest { transactional_id })
            .await
            .map(drop)
    }

    /// Lists the transactions that no coordinator will end, by partition. It fails if a live broker
    /// does not respond.
    pub async fn list_hanging_transactions(self) -> Result<Vec<v1::HangingTransaction>> {
        let brokers = self.describe_cluster().await?.brokers.into_iter();
        let calls = brokers.filter(|broker| broker.alive).map(|broker| async move {
            let found = self
                .0
                .call(Route::Broker(&broker.address), v1::ListHangingRequest {})
                .await;
            found
                .map(|found| found.transactions)
                .map_err(|error| error.context(format!("broker {}", broker.broker_id)))
        });
        let mut found = try_join_all(calls).await?.concat();
        found.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        Ok(found)
    }
}
