//! Stores and lists consumer groups of both protocols, with and without a member.
//!
//! Each group has committed [`COMMITTED`] in partitions 0 and 1 of [`CLICKS`]. Partition 2 was
//! empty until then, and has no commit. Two more records followed in all three.

use anyhow::{Context, Result, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupId, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use tidelog_client::{Admin, Client, Consumer, NewTopic, OffsetReset, Record};
use tidelog_toolkit::admin::{AdminExt as _, partitions_in};
use tokio::time::timeout;

use super::PASSWORD;
use crate::cluster::{Cluster, READY};
use crate::kafka::{self, KafkaClient};
use crate::secure::ADMIN;
use crate::steps::kafka::topic;

/// The topic that the groups read.
pub const CLICKS: &str = "clicks";
/// The offset that each group has committed, except in the last partition.
pub const COMMITTED: u64 = 2;
/// The group of the consumer protocol whose member held a lease when the brokers stopped.
pub const LEASED_GROUP: &str = "consumer-running";
/// The classic group whose member was in its first generation when the brokers stopped.
pub const CLASSIC_GROUP: &str = "classic-running";
/// The groups whose member has left.
pub const STOPPED_GROUPS: [&str; 2] = ["consumer-stopped", "classic-stopped"];

/// The session outlasts a test of the stored cluster.
const SESSION_MS: i32 = 30 * 60 * 1000;

/// Stores everything, and returns the member of [`LEASED_GROUP`].
pub(super) async fn write(cluster: &Cluster, client: &Client) -> Result<Consumer> {
    let admin = client.admin();
    let clicks = NewTopic::new(CLICKS).partitions(3).config("retention.ms", "-1");
    admin.create_topic(clicks).await?;
    send(client, &[0, 1]).await?;
    commit_as_consumer(client, STOPPED_GROUPS[0])
        .await?
        .close(READY)
        .await?;
    let member = commit_as_consumer(client, LEASED_GROUP).await?;
    let (mut connection, member_id) = commit_as_classic(cluster, &admin, STOPPED_GROUPS[1]).await?;
    let leave = LeaveGroupRequest::default()
        .with_group_id(GroupId(STOPPED_GROUPS[1].into()))
        .with_member_id(member_id);
    let left = connection.call(2, &leave).await?;
    ensure!(left.error_code == 0, "{left:?}");
    commit_as_classic(cluster, &admin, CLASSIC_GROUP).await?;
    send(client, &[0, 1, 2]).await?;

    for group in STOPPED_GROUPS.into_iter().chain([LEASED_GROUP, CLASSIC_GROUP]) {
        let all = admin.group_offsets(group).await?;
        let found = all.iter().map(|one| (one.partition.partition.0, one.offset));
        ensure!(found.eq([(0, COMMITTED), (1, COMMITTED)]), "{group}: {all:?}");
    }
    Ok(member)
}

async fn send(client: &Client, partitions: &[u32]) -> Result<()> {
    let producer = client.producer().build().await?;
    for &partition in partitions {
        for _ in 0..COMMITTED {
            let click = Record::to(CLICKS).partition(partition).value("click");
            producer.send(click).await?;
        }
    }
    Ok(())
}

async fn commit_as_consumer(client: &Client, group: &str) -> Result<Consumer> {
    let member = client.group(group).topics([CLICKS]);
    let mut member = member.auto_offset_reset(OffsetReset::Earliest).build().await?;
    for _ in 0..2 * COMMITTED {
        let record = timeout(READY, member.recv()).await??;
        member.mark(&record);
    }
    member.commit().await?;
    Ok(member)
}

/// Joins, takes all partitions and commits. Returns the connection and the member's id.
async fn commit_as_classic(
    cluster: &Cluster,
    admin: &Admin,
    group: &'static str,
) -> Result<(KafkaClient, StrBytes)> {
    let coordinator = admin.tools().group_coordinator(group).await?.broker_id;
    let broker = cluster.brokers().iter().find(|broker| broker.id == coordinator);
    let address = kafka::address(broker.context("the coordinator")?)?;
    let mut connection = KafkaClient::connect(&address).await?;
    ensure!(connection.log_in(ADMIN, PASSWORD).await? == 0, "the login failed");

    let subscription = ConsumerProtocolSubscription::default().with_topics(vec![CLICKS.into()]);
    let range = JoinGroupRequestProtocol::default()
        .with_name("range".into())
        .with_metadata(versioned(&subscription)?);
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(group.into()))
        .with_session_timeout_ms(SESSION_MS)
        .with_rebalance_timeout_ms(SESSION_MS)
        .with_protocol_type("consumer".into())
        .with_protocols(vec![range]);
    // Up to version 3, the first request gets a member id and joins.
    let joined = connection.call(3, &join).await?;
    ensure!((joined.error_code, joined.generation_id) == (0, 1), "{joined:?}");

    let all = TopicPartition::default()
        .with_topic(topic(CLICKS))
        .with_partitions(vec![0, 1, 2]);
    let all = ConsumerProtocolAssignment::default().with_assigned_partitions(vec![all]);
    let own = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(versioned(&all)?);
    let sync = SyncGroupRequest::default()
        .with_group_id(join.group_id)
        .with_generation_id(1)
        .with_member_id(joined.member_id.clone())
        .with_assignments(vec![own]);
    let synced = connection.call(3, &sync).await?;
    ensure!(synced.error_code == 0, "{synced:?}");

    let offsets = [0, 1].map(|index| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(COMMITTED.cast_signed())
    });
    let offsets = OffsetCommitRequestTopic::default()
        .with_name(topic(CLICKS))
        .with_partitions(offsets.to_vec());
    let commit = OffsetCommitRequest::default()
        .with_group_id(sync.group_id)
        .with_generation_id_or_member_epoch(1)
        .with_member_id(sync.member_id)
        .with_topics(vec![offsets]);
    connection.call(7, &commit).await?;
    Ok((connection, joined.member_id))
}

/// Encodes a subscription or an assignment, behind its version 0.
fn versioned(message: &impl Encodable) -> Result<Bytes> {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    message.encode(&mut bytes, 0)?;
    Ok(bytes.freeze())
}

/// Returns one line for each classic member. A member with a lease is removed too soon for that.
pub(super) async fn facts(admin: &Admin) -> Result<Vec<String>> {
    let members = admin
        .tools()
        .describe_group(CLASSIC_GROUP)
        .await?
        .members
        .into_iter();
    let lines = members.map(|one| {
        let assigned: Vec<_> = partitions_in(&one.assigned).map(|it| it.to_string()).collect();
        format!("member {CLASSIC_GROUP} {} {assigned:?}", one.member_id)
    });
    Ok(lines.collect())
}
