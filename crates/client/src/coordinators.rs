//! Finds group coordinators, and keeps their addresses up to date.

use std::time::Duration;

use crate::client::Inner;
use crate::connection::{Channel, Lane};
use crate::error::{Error, ErrorKind, Result};
use crate::metadata::LeaderHint;
use crate::wire::RefusalWithHint;
use crate::wire::groups::find_coordinator;

/// Time after which a member that is about to lose its partitions asks the next broker.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two lookups while a coordinator is silent.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);

impl Inner {
    /// Returns the coordinator's address and a channel to it. Looks the coordinator up at any
    /// broker if it is not cached, or sick.
    pub(crate) async fn coordinator_channel(
        &self,
        group: &str,
        timeout: Duration,
    ) -> Result<(String, Channel)> {
        let known = self
            .coordinators
            .lock()
            .get(group)
            .map(|hint| hint.address.clone());
        let address = match known {
            Some(address) if !self.metadata.is_sick(&address) => address,
            _ => self.find_coordinator(group, timeout).await?.address,
        };
        let channel = self.connections.to_coordinator(&address)?;
        Ok((address, channel))
    }

    /// Makes a call to `address` that waits for no write. Returns how the link failed, if it did.
    pub(crate) async fn link_failure(&self, group: &str, address: &str) -> Option<ErrorKind> {
        let Ok(channel) = self.connections.in_lane(Lane::Sessions, address) else {
            return Some(ErrorKind::Unreachable);
        };
        let error = find_coordinator(channel, group, LOOKUP_TIMEOUT)
            .await
            .err()?
            .error;
        error.is_lost_connection().then(|| error.kind())
    }

    /// Returns once the link to the coordinator at `address` is fast, or it has a successor.
    pub(crate) async fn until_fast_link(&self, group: &str, address: &str) {
        let recovery = async {
            while self.link_failure(group, address).await.is_some() {
                crate::runtime::sleep(LOOKUP_TIMEOUT).await;
            }
        };
        tokio::select! {
            () = recovery => {}
            _ = self.until_coordinator_moved(group, address) => {}
        }
    }

    /// Looks up the coordinator at any broker, bypassing the cache.
    pub(crate) async fn find_coordinator(&self, group: &str, timeout: Duration) -> Result<LeaderHint> {
        let hint = self.look_up_coordinator(group, timeout).await?;
        self.coordinators.lock().insert(group.to_owned(), hint.clone());
        Ok(hint)
    }

    /// Asks the brokers in turn, until one names a successor of the coordinator at `address`.
    pub(crate) async fn until_coordinator_moved(&self, group: &str, address: &str) -> Error {
        let epoch = self.coordinators.lock().get(group).map(|hint| hint.epoch);
        loop {
            if let Ok(hint) = self.look_up_coordinator(group, LOOKUP_TIMEOUT).await
                && hint.address != address
                && Some(hint.epoch) >= epoch
            {
                self.coordinators.lock().insert(group.to_owned(), hint);
                let text = format!("the group coordinator at {address} was replaced before it responded");
                return Error::new(ErrorKind::Unreachable, text);
            }
            crate::runtime::sleep(LOOKUP_INTERVAL).await;
        }
    }

    async fn look_up_coordinator(&self, group: &str, timeout: Duration) -> Result<LeaderHint> {
        let call = |channel| find_coordinator(channel, group, timeout);
        let found = self.metadata.unless_sick(self.any_channel()?, call).await;
        let hint = found.map_err(|refusal| refusal.error)?;
        let address = if hint.address.is_empty() {
            // The responding broker does not know the coordinator's address for the listener that
            // this client uses. Take the address from the metadata instead.
            self.address_of(hint.broker)?
        } else {
            hint.address.clone()
        };
        Ok(LeaderHint { address, ..hint })
    }

    /// Updates the cache after a failed request to the coordinator at `address`. If that broker did
    /// not respond or does not coordinate the group, its entry is dropped, or replaced by the
    /// coordinator that the refusal names.
    pub(crate) fn coordinator_refused(&self, group: &str, address: &str, refusal: &RefusalWithHint) {
        if !refusal.error.needs_metadata() && !refusal.error.is_lost_connection() {
            return;
        }
        self.metadata.request_refresh();
        let mut known = self.coordinators.lock();
        let is_cached = known.get(group).is_some_and(|hint| hint.address == address);
        if !is_cached {
            return;
        }
        match &refusal.leader {
            Some(hint) if !hint.address.is_empty() && hint.address != address => {
                known.insert(group.to_owned(), hint.clone());
            }
            _ => {
                known.remove(group);
            }
        }
    }
}
