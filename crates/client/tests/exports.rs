//! Checks that a program that depends only on this crate can name every type in a public signature.
//!
//! The functions are never called: the test is that they compile, which fails if a type is not
//! exported.

#![allow(dead_code, reason = "that it compiles is what is tested")]

use tidelog_client::admin::{
    BrokerId, ClusterId, CommittedOffset, CreatedTopic, DirectoryId, InvalidName, PartitionIndex, Refusal,
    TopicDescription, TopicId, TopicListings, TopicName, v1,
};
use tidelog_client::consumer::{HeaderIter, HeaderView, Headers};
use tidelog_client::producer::RecordMetadata;
use tidelog_client::{Client, ConsumedRecord, Error, ErrorCode, TopicPartition};

fn of_client(client: &Client) -> Option<ClusterId> {
    client.cluster_id()
}

fn of_cluster(cluster: v1::DescribeClusterResponse) -> Option<ClusterId> {
    cluster.id()
}

fn of_broker(broker: &v1::BrokerDescription) -> (Option<DirectoryId>, Option<BrokerId>) {
    (broker.directory(), BrokerId::new(broker.broker_id))
}

fn of_topics(
    created: CreatedTopic,
    listed: &TopicListings,
    described: TopicDescription,
) -> (Option<TopicId>, TopicId, TopicId) {
    (created.topic_id, listed.topics[0].topic_id, described.topic_id)
}

fn of_group(offset: CommittedOffset) -> (PartitionIndex, TopicName) {
    let TopicPartition { topic, partition } = offset.partition;
    (partition, topic)
}

fn of_records(stored: RecordMetadata, read: ConsumedRecord) -> (TopicName, TopicName, Headers) {
    (stored.topic, read.topic, read.headers)
}

fn of_headers(headers: &Headers) -> (HeaderIter<'_>, Option<HeaderView<'_>>) {
    (headers.iter(), headers.iter().next())
}

fn of_errors(name: InvalidName, refused: Refusal, error: &Error) -> (Error, Error, Option<ErrorCode>) {
    (name.into(), refused.into(), error.code())
}
