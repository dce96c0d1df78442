//! Admin calls for a broker's load, now and in the past.

use std::collections::BTreeMap;

use super::Admin;
use crate::admin_types::load::{BrokerLoad, GroupLoad, HistoryQuery, LoadHistory};
use crate::error::Result;
use crate::wire::load as wire;

/// These calls go to the broker at `address` (`host:port`) only, and are not retried. A cluster's
/// figures are the sums over its brokers.
impl Admin {
    /// Returns a broker's current load.
    pub async fn describe_load(&self, address: &str) -> Result<BrokerLoad> {
        wire::load(self.client.inner.connections.to(address)?, None, self.timeout).await
    }

    /// Returns a group's lag and progress from its coordinator, or `None` if the broker at this
    /// address does not have the group.
    pub async fn describe_group_load(&self, address: &str, group: &str) -> Result<Option<GroupLoad>> {
        let load = wire::load(
            self.client.inner.connections.to(address)?,
            Some(group),
            self.timeout,
        )
        .await?;
        Ok(load.groups.into_iter().find(|load| load.group_id == group))
    }

    /// Returns the open connections of each of a broker's listeners for clients, by its name. It is
    /// empty if the broker is too old to report them.
    pub async fn describe_listeners(&self, address: &str) -> Result<BTreeMap<String, u64>> {
        wire::listeners(self.client.inner.connections.to(address)?, self.timeout).await
    }

    /// Returns a broker's load over the last hour or day.
    pub async fn describe_history(&self, address: &str, query: HistoryQuery) -> Result<LoadHistory> {
        wire::history(self.client.inner.connections.to(address)?, query, self.timeout).await
    }
}
