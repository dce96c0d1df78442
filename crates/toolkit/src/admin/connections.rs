//! Clients' connections at all brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tidelog_client::Result;
use tidelog_client::admin::{Route, v1};
use tidelog_types::ConnectionListing;

use super::{Tools, invalid};

/// Time that a broker gets for a page of its list.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// The most ids that a broker takes in one request.
const MAX_IDS: usize = 10_000;

impl Tools<'_> {
    /// Lists the connections at each live broker, by the broker's id.
    pub async fn list_connections(self) -> Result<BTreeMap<u32, Result<Vec<ConnectionListing>>>> {
        let brokers = self.describe_cluster().await?.brokers.into_iter();
        let quick = &self.0.clone().timeout(PAGE_TIMEOUT);
        let lists = brokers.filter(|broker| broker.alive).map(|broker| async move {
            let request = v1::ListConnectionsRequest::default();
            let listed = quick.call_pages(Route::Broker(&broker.address), request).await;
            (
                broker.broker_id,
                listed.map(|all| all.connections.into_iter().map(Into::into).collect()),
            )
        });
        Ok(join_all(lists).await.into_iter().collect())
    }

    /// Closes connections, and returns the number of those that were open. After an error, some may
    /// be closed.
    pub async fn close_connections(self, ids: &[String]) -> Result<u32> {
        let mut by_broker = BTreeMap::<u32, Vec<_>>::new();
        for id in ids {
            let broker = id.split_once('-').and_then(|(broker, _)| broker.parse().ok());
            let broker = broker.ok_or_else(|| {
                invalid(format!(
                    "{id:?} is not the id of a connection: take one from their list"
                ))
            })?;
            by_broker.entry(broker).or_default().push(id.clone());
        }
        let brokers = self.describe_cluster().await?.brokers.into_iter();
        let calls = brokers
            .filter_map(|broker| Some(self.close_at(by_broker.remove(&broker.broker_id)?, broker.address)));
        join_all(calls).await.into_iter().sum()
    }

    async fn close_at(self, ids: Vec<String>, address: String) -> Result<u32> {
        let mut closed = 0;
        for some in ids.chunks(MAX_IDS) {
            let request = v1::CloseConnectionsRequest { ids: some.to_vec() };
            closed += self.0.call(Route::Broker(&address), request).await?.closed;
        }
        Ok(closed)
    }
}
