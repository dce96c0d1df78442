//! Admin calls about clients' connections.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tidelog_types::ConnectionListing;

use super::Admin;
use crate::error::{Error, Result};
use crate::wire::connections as wire;

/// Time that a broker gets for a page of its list.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);

impl Admin {
    /// Lists the connections at each live broker, by the broker's id. Without the right to describe
    /// the cluster, only this user's are listed.
    pub async fn list_connections(&self) -> Result<BTreeMap<u32, Result<Vec<ConnectionListing>>>> {
        let brokers = self.describe_cluster().await?.brokers.into_iter();
        let lists = brokers.filter(|broker| broker.alive).map(|broker| async move {
            let list = async {
                wire::list(
                    self.client.inner.connections.to(&broker.address)?,
                    self.timeout.min(PAGE_TIMEOUT),
                )
                .await
            };
            (broker.broker_id, list.await)
        });
        Ok(join_all(lists).await.into_iter().collect())
    }

    /// Closes connections by their ids, and returns the number of those that were open. Another
    /// user's need the right to alter the cluster. After an error, some may be closed.
    pub async fn close_connections(&self, ids: &[String]) -> Result<u32> {
        let mut by_broker = BTreeMap::<u32, Vec<_>>::new();
        for id in ids {
            let broker = id.split_once('-').and_then(|(broker, _)| broker.parse().ok());
            let broker = broker.ok_or_else(|| {
                Error::invalid(format!(
                    "{id:?} is not the id of a connection: take one from their list"
                ))
            })?;
            by_broker.entry(broker).or_default().push(id.clone());
        }
        let brokers = self.describe_cluster().await?.brokers.into_iter();
        let calls = brokers.filter_map(|broker| {
            let ids = by_broker.remove(&broker.broker_id)?;
            Some(async move {
                wire::close(
                    self.client.inner.connections.to(&broker.address)?,
                    &ids,
                    self.timeout,
                )
                .await
            })
        });
        join_all(calls).await.into_iter().sum()
    }
}
