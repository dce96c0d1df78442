//! Quotas over both protocols. The rate is so low that a debt outlasts each test.

use std::sync::Arc;

use tidelog_cluster::security::{Edit, Operation, Rate, Resource};

use super::kafka_calls;
use super::rig::{GROUP, Rig, TOPIC, allow, fetch, produce, user};

const RATE: usize = 1_000;

async fn limited(rate: Rate) -> Arc<Rig> {
    let rig = Rig::start().await;
    let resources = [Resource::Topic(TOPIC), Resource::Group(GROUP)];
    rig.set_rules(resources.map(|resource| allow(Operation::All, resource)))
        .await;
    rig.edit(vec![Edit::SetRate(Some(user()), rate, Some(RATE as u64))])
        .await;
    rig
}

#[tokio::test]
async fn produces_share_one_quota_that_does_not_stall_a_members_connection() {
    let rig = limited(Rate::Produce).await;
    let mut kafka = rig.kafka().await;
    let request = kafka_calls::produce(TOPIC, 1);
    assert_eq!(kafka.call(12, &request).await.throttle_time_ms, 0);
    kafka.call(4, &kafka_calls::heartbeat(GROUP)).await;
    let produced = rig.user.log().produce(produce(TOPIC, 10 * RATE)).await;
    assert_eq!(produced.unwrap().into_inner().partitions[0].error, None);
    // If this produce waited, the debt of about ten seconds would be paid before its response.
    let response = kafka.call(12, &request).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert!(
        (1_000..=10_000).contains(&response.throttle_time_ms),
        "{response:?}"
    );
}

#[tokio::test]
async fn fetch_over_quota_is_empty_until_quota_is_removed() {
    let rig = limited(Rate::Fetch).await;
    rig.append(TOPIC, 50 * RATE).await;
    let batches = async || {
        let response = rig.user.log().fetch(fetch(TOPIC, 1)).await;
        let partition = response.unwrap().into_inner().partitions.remove(0);
        assert_eq!((partition.error, partition.high_watermark), (None, 2));
        (partition.batches.len(), partition.next_offset)
    };
    assert_eq!([batches().await, batches().await], [(1, 2), (0, 1)]);
    let request = kafka_calls::fetch(TOPIC, rig.topic_id(TOPIC).0);
    let response = rig.kafka().await.call(16, &request).await;
    let partition = &response.responses[0].partitions[0];
    let record_bytes = partition.records.as_ref().map_or(0, bytes::Bytes::len);
    assert_eq!(
        (response.throttle_time_ms, partition.error_code, record_bytes),
        (10_000, 0, 0)
    );
    rig.edit(vec![Edit::SetRate(Some(user()), Rate::Fetch, None)])
        .await;
    assert_eq!(batches().await, (1, 2));
}
