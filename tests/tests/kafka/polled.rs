//! KIP-848 members, which poll for changes with heartbeats.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
    FetchRequest, LeaveGroupRequest, OffsetCommitRequest, OffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_record::Compression;
use tidelog_tests::kafka::KafkaClient;
use tidelog_tests::steps::kafka::{batch, serve, store, topic};
use tidelog_tests::wait;

use super::offsets::{commit, committed, group_id};
use super::order::long_poll;

const TIMEOUT: Duration = Duration::from_secs(20);
const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const UNKNOWN_MEMBER: i16 = 25;
const NOT_FOUND: i16 = 69;
const FENCED: i16 = 110;

/// Builds a heartbeat without any changes.
fn beat(member: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group_id("polled"))
        .with_member_id(StrBytes::from_string(member.to_owned()))
        .with_member_epoch(epoch)
        .with_rebalance_timeout_ms(-1)
        .with_subscribed_topic_names(None)
        .with_subscribed_topic_regex(None)
        .with_topic_partitions(None)
}

/// Builds the heartbeat with which a member joins.
fn join(member: &str) -> ConsumerGroupHeartbeatRequest {
    beat(member, 0)
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic("t")]))
        .with_topic_partitions(Some(Vec::new()))
}

/// Returns the number of assigned partitions, if the response has a new assignment.
fn given(answer: &ConsumerGroupHeartbeatResponse) -> Option<usize> {
    let topics = &answer.assignment.as_ref()?.topic_partitions;
    Some(topics.iter().map(|topic| topic.partitions.len()).sum())
}

/// Exercises an API with an unknown member or group.
pub(crate) async fn exercise(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    if key == ApiKey::ConsumerGroupHeartbeat {
        let request = join("nobody").with_member_epoch(3);
        let answer = client.call(version, &request).await?;
        ensure!(answer.error_code == UNKNOWN_MEMBER, "{answer:?}");
    } else {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id("missing")]);
        let answer = client.call(version, &request).await?;
        ensure!(answer.groups[0].error_code == NOT_FOUND, "{answer:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_removes_members_by_id_or_instance_id() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let text = StrBytes::from_static_str;
    for (member, instance) in [("stays", None), ("dynamic", None), ("static", Some("host"))] {
        let request = join(member).with_instance_id(instance.map(text));
        wait::until("a coordinator", TIMEOUT, async || {
            let joined = client.call(1, &request).await?;
            ensure!(joined.error_code == 0, "{joined:?}");
            Ok(())
        })
        .await?;
    }
    let named = [
        ("", None),
        ("stays", Some("host")),
        ("dynamic", None),
        ("", Some("host")),
    ];
    let named = named.map(|(member, instance)| {
        MemberIdentity::default()
            .with_member_id(text(member))
            .with_group_instance_id(instance.map(text))
    });
    let request = LeaveGroupRequest::default()
        .with_group_id(group_id("polled"))
        .with_members(named.into());
    let mut admin = KafkaClient::connect(&address).await?;
    let left = admin.call(5, &request).await?;
    let codes: Vec<_> = left.members.iter().map(|member| member.error_code).collect();
    ensure!(codes == [UNKNOWN_MEMBER, UNKNOWN_MEMBER, 0, 0], "{left:?}");
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id("polled")]);
    let members = admin.call(1, &request).await?.groups.remove(0).members;
    ensure!(
        members.len() == 1 && members[0].member_id == text("stays"),
        "{members:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_may_subscribe_to_thousands_of_topics() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let names = (0..3_000).map(|number| topic(&format!("{number:048}")));
    let request = join("one").with_subscribed_topic_names(Some(names.chain([topic("t")]).collect()));
    wait::until("a partition", TIMEOUT, async || {
        let joined = client.call(1, &request).await?;
        ensure!((joined.error_code, given(&joined)) == (0, Some(1)), "{joined:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_receives_changes_and_revokes_as_assigned() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let joined = wait::until("a coordinator", TIMEOUT, async || {
        let joined = client.call(1, &join("one")).await?;
        ensure!(joined.error_code == 0, "{joined:?}");
        Ok(joined)
    })
    .await?;
    let mut epoch = joined.member_epoch;
    let mut held = joined.assignment.clone();
    wait::until("a partition", TIMEOUT, async || {
        let answer = client.call(1, &beat("one", epoch)).await?;
        ensure!(answer.error_code == 0, "{answer:?}");
        (epoch, held) = (answer.member_epoch, answer.assignment.clone().or(held.clone()));
        ensure!(
            held.iter().any(|held| held.topic_partitions.len() == 1),
            "{held:?}"
        );
        Ok(())
    })
    .await?;
    let answer = client.call(1, &beat("one", epoch)).await?;
    ensure!(
        (answer.error_code, given(&answer)) == (0, None),
        "nothing changed: {answer:?}"
    );

    // The member continues on another connection, which gets the full assignment. The older
    // connection is now stale.
    let mut other = KafkaClient::connect(&address).await?;
    let answer = other.call(1, &beat("one", epoch)).await?;
    ensure!(
        answer.error_code == COORDINATOR_NOT_AVAILABLE,
        "it is to say all: {answer:?}"
    );
    let owned = held.iter().flat_map(|held| &held.topic_partitions).map(|held| {
        TopicPartitions::default()
            .with_topic_id(held.topic_id)
            .with_partitions(held.partitions.clone())
    });
    let says_all = join("one")
        .with_member_epoch(epoch)
        .with_topic_partitions(Some(owned.collect()));
    let answer = other.call(1, &says_all).await?;
    ensure!((answer.error_code, given(&answer)) == (0, Some(1)), "{answer:?}");
    for code in [FENCED, COORDINATOR_NOT_AVAILABLE, COORDINATOR_NOT_AVAILABLE] {
        let late = client.call(1, &beat("one", epoch)).await?;
        ensure!(late.error_code == code, "{late:?}");
    }
    let answer = other.call(1, &beat("one", epoch)).await?;
    ensure!((answer.error_code, given(&answer)) == (0, None), "{answer:?}");

    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id("polled")]);
    let described = other.call(1, &request).await?;
    let member = &described.groups[0].members[0];
    ensure!(
        member.assignment.topic_partitions[0].topic_name == topic("t"),
        "{described:?}"
    );

    // With only one partition, a second member gets nothing until the first leaves.
    let joined = client.call(1, &join("two")).await?;
    ensure!((joined.error_code, given(&joined)) == (0, Some(0)), "{joined:?}");
    let mut epoch_of_two = joined.member_epoch;
    let left = other.call(1, &beat("one", -1)).await?;
    ensure!((left.error_code, left.member_epoch) == (0, -1), "{left:?}");
    wait::until("the partition", TIMEOUT, async || {
        let answer = client.call(1, &beat("two", epoch_of_two)).await?;
        epoch_of_two = answer.member_epoch;
        ensure!((answer.error_code, given(&answer)) == (0, Some(1)), "{answer:?}");
        Ok(())
    })
    .await
}

/// The member's connection closes when it dies, and another process continues under its instance
/// id. That process then leaves as Java's consumer does: on a new connection, and without its
/// topics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_static_member_is_replaced_at_once() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let named = |member: &str| join(member).with_instance_id(Some(StrBytes::from_static_str("till-1")));
    let mut epoch = 0;
    for member in ["one", "two"] {
        let mut client = KafkaClient::connect(&address).await?;
        epoch = wait::until("a place", TIMEOUT, async || {
            let joined = client.call(1, &named(member)).await?;
            ensure!(joined.error_code == 0, "{member}: {joined:?}");
            Ok(joined.member_epoch)
        })
        .await?;
    }
    ensure!(epoch > 0);
    let nothing = beat("two", -1)
        .with_subscribed_topic_names(Some(Vec::new()))
        .with_topic_partitions(Some(Vec::new()));
    let mut client = KafkaClient::connect(&address).await?;
    let left = client.call(1, &nothing).await?;
    ensure!((left.error_code, left.member_epoch) == (0, -1), "{left:?}");
    let program = tidelog_tests::program::Program::of(&cluster);
    let group = program.json(&["group", "describe", "polled", "-o", "json"])?;
    ensure!(group["state"] == "Empty", "{group}");
    // A client that evaluates its pattern itself may find no matching topic.
    let nothing = join("three").with_subscribed_topic_names(Some(Vec::new()));
    let joined = client.call(1, &nothing).await?;
    ensure!((joined.error_code, given(&joined)) == (0, Some(0)), "{joined:?}");
    Ok(())
}

/// A partition is not reassigned until its owner reports that it gave the partition up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_moves_after_owner_confirms_revocation() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = tidelog_tests::program::Program::of(&cluster);
    program.ok(&["topic", "add-partitions", "t", "--to", "2"])?;
    let mut client = KafkaClient::connect(&address).await?;
    let mut epoch = 0;
    let mut held = None;
    wait::until("both partitions", TIMEOUT, async || {
        let request = if epoch == 0 {
            join("one")
        } else {
            beat("one", epoch)
        };
        let answer = client.call(1, &request).await?;
        ensure!(answer.error_code == 0, "{answer:?}");
        epoch = answer.member_epoch;
        held = answer.assignment.clone().or(held.take());
        ensure!(
            held.iter()
                .any(|held| held.topic_partitions[..].iter().any(|t| t.partitions.len() == 2))
        );
        Ok(())
    })
    .await?;
    let mut second = KafkaClient::connect(&address).await?;
    let joined = second.call(1, &join("two")).await?;
    ensure!((joined.error_code, given(&joined)) == (0, Some(0)), "{joined:?}");
    let less = wait::until("what to give up", TIMEOUT, async || {
        let answer = client.call(1, &beat("one", epoch)).await?;
        ensure!((answer.error_code, given(&answer)) == (0, Some(1)), "{answer:?}");
        Ok(answer)
    })
    .await?;
    let waits = second.call(1, &beat("two", joined.member_epoch)).await?;
    ensure!((waits.error_code, given(&waits)) == (0, None), "{waits:?}");

    let assignment = less.assignment.as_ref().context("what is left")?;
    let index = assignment.topic_partitions[0].partitions[0];
    let kept = less.assignment.into_iter().flat_map(|kept| kept.topic_partitions);
    let kept = kept.map(|kept| {
        TopicPartitions::default()
            .with_topic_id(kept.topic_id)
            .with_partitions(kept.partitions)
    });
    let gave_up = beat("one", less.member_epoch).with_topic_partitions(Some(kept.collect()));
    // Java's consumer commits at the same time, with the epoch that it had when it reported the
    // revocation.
    let mut commit = commit("polled", 5).with_generation_id_or_member_epoch(less.member_epoch);
    commit.member_id = StrBytes::from_static_str("one");
    commit.topics[0].partitions[0].partition_index = index;
    let answer = client.call(1, &gave_up).await?;
    ensure!(
        answer.error_code == 0 && answer.member_epoch > less.member_epoch,
        "{answer:?}"
    );
    let code = |answer: &OffsetCommitResponse| answer.topics[0].partitions[0].error_code;
    let counts = client.call(9, &commit).await?;
    ensure!(code(&counts) == 0, "{counts:?}");
    // A commit in the old epoch must not undo a later one, even if its response is held up.
    let (late, mut newest) = (commit.clone(), commit);
    newest.generation_id_or_member_epoch = answer.member_epoch;
    newest.topics[0].partitions[0].committed_offset = 6;
    let fetch = client.send(12, &long_poll(0).with_max_wait_ms(60_000)).await?;
    let late = client.send(9, &late).await?;
    let newest = client.send(9, &newest).await?;
    wait::until("the newest commit", TIMEOUT, async || {
        let found = committed(&mut second, 7, "polled", &[index]).await?;
        ensure!(found == [(6, 0)], "{found:?}");
        Ok(())
    })
    .await?;
    store(&mut second, batch(Compression::None, &[b"v"])?).await?;
    client.response::<FetchRequest>(fetch).await?;
    let late = client.response::<OffsetCommitRequest>(late).await?;
    ensure!(code(&late) == 0, "{late:?}");
    let newest = client.response::<OffsetCommitRequest>(newest).await?;
    ensure!(code(&newest) == 0, "{newest:?}");
    ensure!(committed(&mut second, 7, "polled", &[index]).await? == [(6, 0)]);
    wait::until("the other partition", TIMEOUT, async || {
        let answer = second.call(1, &beat("two", joined.member_epoch)).await?;
        ensure!((answer.error_code, given(&answer)) == (0, Some(1)), "{answer:?}");
        Ok(())
    })
    .await
}
