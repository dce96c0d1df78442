//! Admin calls about the cluster's object store.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Admin;
use crate::error::Result;
use crate::wire::bucket as wire;

impl Admin {
    /// Has every broker write, read, list and delete an object in the bucket. Returns the time that
    /// each took, or the cause of its failure, by the broker's id.
    pub async fn check_bucket(&self) -> Result<BTreeMap<u32, Result<Duration, String>>> {
        self.call_any_broker(self.timeout, wire::check).await
    }

    /// Makes the cluster use its folder in the bucket again, after it has stopped because its
    /// newest restore point is missing or has a successor. It then deletes the objects that it does
    /// not need, even if another cluster does. Returns false if it had not stopped.
    pub async fn claim_bucket(&self) -> Result<bool> {
        self.call_any_broker(self.timeout, wire::claim).await
    }
}
