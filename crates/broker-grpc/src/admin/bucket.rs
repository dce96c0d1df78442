//! The calls that bring records back from the bucket.

use std::time::Duration;

use tidelog_broker::service::Caller;
use tidelog_broker::service::bucket::{BucketService, Refills, TopicFromPoint};
use tidelog_proto::v1;
use tidelog_types::Refusal;

pub(super) async fn list_points(
    service: &BucketService,
    caller: &Caller,
) -> Result<v1::ListRestorePointsResponse, Refusal> {
    let points = service.restore_points(caller).await?;
    Ok(v1::ListRestorePointsResponse {
        error: None,
        points: points.into_iter().map(Into::into).collect(),
    })
}

pub(super) async fn create_topic(
    service: &BucketService,
    caller: &Caller,
    request: v1::CreateTopicFromPointRequest,
    within: Duration,
) -> Result<v1::CreateTopicFromPointResponse, Refusal> {
    let request = TopicFromPoint {
        topic: request.topic,
        name: request.name,
        at_ms: request.at_ms,
        accepts_loss: request.accept_loss,
    };
    let point_ms = service.create_from_point(caller, request, within).await?;
    Ok(v1::CreateTopicFromPointResponse {
        error: None,
        point_ms,
    })
}

pub(super) async fn refill(
    service: &BucketService,
    caller: &Caller,
    request: v1::RefillPartitionsRequest,
) -> Result<v1::RefillPartitionsResponse, Refusal> {
    let request = Refills {
        topic: request.topic,
        positions: request
            .partitions
            .iter()
            .copied()
            .zip(request.positions)
            .collect(),
        partitions: request.partitions,
        is_dry_run: request.dry_run,
        point_ms: request.point_ms,
        accepts_loss: request.accept_loss,
    };
    let done = service.refill(caller, request).await?.into_iter();
    let partitions = done.map(|one| v1::refill_partitions_response::Partition {
        partition: one.partition.0,
        end_offset: one.end.0,
        lacks_records: one.lacks_records,
        last_epoch: one.last_epoch.map(|epoch| epoch.0),
    });
    Ok(v1::RefillPartitionsResponse {
        error: None,
        partitions: partitions.collect(),
    })
}

pub(super) async fn resume_retention(
    service: &BucketService,
    caller: &Caller,
    is_dry_run: bool,
    within: Duration,
) -> Result<v1::ResumeRetentionResponse, Refusal> {
    let spared = service.resume_retention(caller, is_dry_run, within).await?;
    let was_resting = spared.is_some();
    let topics = spared
        .into_iter()
        .flatten()
        .map(|(topic, spared)| v1::resume_retention_response::Topic {
            topic,
            records: spared.records,
            size_bytes: spared.size_bytes,
            unchecked: spared.is_unchecked,
        });
    Ok(v1::ResumeRetentionResponse {
        error: None,
        was_resting,
        topics: topics.collect(),
    })
}
