//! Admin.CheckBucket and Admin.ClaimBucket.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_proto::v1;

use super::admin::client;
use super::{accepted, request, status_error};
use crate::connection::Channel;
use crate::error::Result;

pub(crate) async fn check(
    channel: Channel,
    timeout: Duration,
) -> Result<BTreeMap<u32, Result<Duration, String>>> {
    let result = client(channel)
        .check_bucket(request(v1::CheckBucketRequest {}, timeout))
        .await;
    let response = result.map_err(|status| status_error(&status))?.into_inner();
    accepted(response.error)?;
    let checks = response.brokers.into_iter().map(|check| {
        let took = Duration::from_millis(check.took_ms);
        (check.broker_id, check.failure.map_or(Ok(took), Err))
    });
    Ok(checks.collect())
}

pub(crate) async fn claim(channel: Channel, timeout: Duration) -> Result<bool> {
    let result = client(channel)
        .claim_bucket(request(v1::ClaimBucketRequest {}, timeout))
        .await;
    let response = result.map_err(|status| status_error(&status))?.into_inner();
    accepted(response.error).map(|()| response.claimed)
}
