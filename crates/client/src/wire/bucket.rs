//! The calls of Admin that concern the bucket.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_api::v1;
use tidelog_types::bucket::RestorePoint;

use super::{accepted, unary};
use crate::connection::Channel;
use crate::error::Result;

pub(crate) async fn check(
    channel: Channel,
    timeout: Duration,
) -> Result<BTreeMap<u32, Result<Duration, String>>> {
    let response = unary(channel, v1::CheckBucketRequest {}, timeout).await?;
    accepted(response.error)?;
    let checks = response.brokers.into_iter().map(|check| {
        let took = Duration::from_millis(check.took_ms);
        (check.broker_id, check.failure.map_or(Ok(took), Err))
    });
    Ok(checks.collect())
}

pub(crate) async fn claim(channel: Channel, timeout: Duration) -> Result<bool> {
    let response = unary(channel, v1::ClaimBucketRequest {}, timeout).await?;
    accepted(response.error).map(|()| response.claimed)
}

pub(crate) async fn list_points(channel: Channel, timeout: Duration) -> Result<Vec<RestorePoint>> {
    let response = unary(channel, v1::ListRestorePointsRequest {}, timeout).await?;
    accepted(response.error)?;
    Ok(response.points.into_iter().map(Into::into).collect())
}

pub(crate) async fn create_topic(
    channel: Channel,
    message: v1::CreateTopicFromPointRequest,
    timeout: Duration,
) -> Result<i64> {
    let response = unary(channel, message, timeout).await?;
    accepted(response.error).map(|()| response.point_ms)
}

pub(crate) async fn refill(
    channel: Channel,
    message: v1::RefillPartitionsRequest,
    timeout: Duration,
) -> Result<Vec<v1::refill_partitions_response::Partition>> {
    let response = unary(channel, message, timeout).await?;
    accepted(response.error).map(|()| response.partitions)
}

pub(crate) async fn resume_retention(
    channel: Channel,
    dry_run: bool,
    timeout: Duration,
) -> Result<v1::ResumeRetentionResponse> {
    let mut response = unary(channel, v1::ResumeRetentionRequest { dry_run }, timeout).await?;
    accepted(response.error.take()).map(|()| response)
}
