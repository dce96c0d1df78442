//! Committed offsets of clients that assign their partitions manually.

use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId, ListGroupsRequest, OffsetCommitRequest,
    OffsetFetchRequest,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_tests::kafka::KafkaClient;
use tidelog_tests::program::Program;
use tidelog_tests::steps::kafka::{serve, topic};
use tidelog_tests::wait;

pub(crate) fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}

/// Builds a commit for partition 0 of `t`, without a member id.
pub(crate) fn commit(group: &str, offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic("t"))
        .with_partitions(vec![partition]);
    OffsetCommitRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}

/// Fetches the committed offset and error code for partitions of `t`. The metadata may be empty but
/// not null, because sarama cannot read null.
pub(crate) async fn committed(
    client: &mut KafkaClient,
    version: i16,
    group: &str,
    partitions: &[i32],
) -> Result<Vec<(i64, i16)>> {
    let (id, name) = (group_id(group), topic("t"));
    if version < 8 {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(name)
            .with_partition_indexes(partitions.to_vec());
        let request = OffsetFetchRequest::default()
            .with_group_id(id)
            .with_topics(Some(vec![topic]));
        let answer = client.call(version, &request).await?;
        let found = answer.topics.iter().flat_map(|topic| &topic.partitions);
        let found = found.map(|found| {
            ensure!(found.metadata.is_some(), "{found:?}");
            Ok((found.committed_offset, found.error_code))
        });
        return found.collect();
    }
    let topic = OffsetFetchRequestTopics::default()
        .with_name(name)
        .with_partition_indexes(partitions.to_vec());
    let of_group = OffsetFetchRequestGroup::default()
        .with_group_id(id)
        .with_member_id(None)
        .with_member_epoch(-1)
        .with_topics(Some(vec![topic]));
    let request = OffsetFetchRequest::default().with_groups(vec![of_group]);
    let answer = client.call(version, &request).await?;
    let group = &answer.groups[0];
    let found = group.topics.iter().flat_map(|topic| &topic.partitions);
    let found = found.map(|found| {
        ensure!(found.metadata.is_some(), "{found:?}");
        Ok((found.committed_offset, found.error_code))
    });
    found.collect()
}

/// kafkajs resets a group by committing offset -2, and then starts at the offset that it fetches.
/// If it gets no offset, it goes to the end and commits that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_reset_to_beginning_reads_everything() -> Result<()> {
    const BEGINNING: i64 = -2;
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    let produced = program.run_with_input(&["produce", "t"], "a\nb\nc\nd\ne\n")?;
    ensure!(produced.status.success(), "{produced:?}");
    let mut client = KafkaClient::connect(&address).await?;
    wait::until("the commit of the end", Duration::from_secs(20), async || {
        let answer = client.call(8, &commit("readers", 5)).await?;
        ensure!(answer.topics[0].partitions[0].error_code == 0, "{answer:?}");
        Ok(())
    })
    .await?;
    let answer = client.call(8, &commit("readers", BEGINNING)).await?;
    ensure!(answer.topics[0].partitions[0].error_code == 0, "{answer:?}");
    for version in [1, 7, 9] {
        let found = committed(&mut client, version, "readers", &[0]).await?;
        ensure!(found == [(BEGINNING, 0)], "version {version}: {found:?}");
    }
    let lag = program.ok(&["group", "lag", "-o", "json"])?;
    ensure!(lag.contains("\"lag\": 5") || lag.contains("\"lag\":5"), "{lag}");
    // Members of Tidelog's protocol start there too. Without a committed offset they would start at
    // the end.
    let read = program.ok(&[
        "consume",
        "t",
        "--group",
        "readers",
        "--from",
        "latest",
        "--until-end",
    ])?;
    ensure!(read.lines().count() == 5, "{read}");
    Ok(())
}

/// sarama and aiokafka read only the partitions' codes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_offset_fetch_has_its_code_in_each_partition() -> Result<()> {
    const INVALID_GROUP_ID: i16 = 24;
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    for version in [1, 2, 7, 9] {
        let found = committed(&mut client, version, "", &[0]).await?;
        ensure!(found == [(-1, INVALID_GROUP_ID)], "version {version}: {found:?}");
    }
    Ok(())
}

/// Clients commit all their partitions in one request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_may_exceed_coordinator_request_limit() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    Program::of(&cluster).ok(&["topic", "add-partitions", "t", "--to", "100"])?;
    let mut client = KafkaClient::connect(&address).await?;
    let note = StrBytes::from_string("n".repeat(3_000));
    let mut request = commit("readers", 0);
    request.topics[0].partitions = (0..100)
        .map(|number| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(number)
                .with_committed_offset(i64::from(number) + 1)
                .with_committed_metadata(Some(note.clone()))
        })
        .collect();
    wait::until("the commit", Duration::from_secs(20), async || {
        let answer = client.call(8, &request).await?;
        let partitions = &answer.topics[0].partitions;
        let refused = partitions.iter().find(|partition| partition.error_code != 0);
        ensure!(partitions.len() == 100 && refused.is_none(), "{refused:?}");
        Ok(())
    })
    .await?;
    let found = committed(&mut client, 7, "readers", &[0, 86, 87, 99]).await?;
    ensure!(found == [(1, 0), (87, 0), (88, 0), (100, 0)], "{found:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_w16_missing_commit_is_no_error() -> Result<()> {
    const NEVER: (i64, i16) = (-1, 0);
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    let mut client = KafkaClient::connect(&address).await?;
    for version in [1, 2, 7, 9] {
        let found = wait::until("a coordinator", Duration::from_secs(20), async || {
            let found = committed(&mut client, version, "new", &[0, 1, 77]).await?;
            ensure!(found.iter().all(|(_, code)| *code == 0), "{found:?}");
            Ok(found)
        });
        ensure!(found.await? == [NEVER; 3], "version {version}");
    }
    let answer = client.call(8, &commit("new", 5)).await?;
    ensure!(answer.topics[0].partitions[0].error_code == 0, "{answer:?}");
    let found = committed(&mut client, 7, "new", &[1, 0]).await?;
    ensure!(found == [NEVER, (5, 0)], "{found:?}");
    let answer = client.call(8, &commit("new", -1)).await?;
    ensure!(answer.topics[0].partitions[0].error_code == 0, "{answer:?}");
    ensure!(committed(&mut client, 7, "new", &[0]).await? == [NEVER]);
    client.call(8, &commit("new", 5)).await?;
    // A partition that is newer than the group is read from its start, regardless of the client's
    // reset policy.
    program.ok(&["topic", "add-partitions", "t", "--to", "2", "--force"])?;
    let found = committed(&mut client, 7, "new", &[1, 0]).await?;
    ensure!(found == [(0, 0), (5, 0)], "{found:?}");
    let produced = program.run_with_input(&["produce", "t", "--partition", "1"], "gone\n")?;
    ensure!(produced.status.success(), "{produced:?}");
    program.ok(&["topic", "trim", "t", "--to", "end", "--yes"])?;
    let found = committed(&mut client, 7, "new", &[1]).await?;
    ensure!(
        found == [(1, 0)],
        "where nothing is a client might go to the end: {found:?}"
    );
    let description = program.ok(&["group", "describe", "new", "-o", "json"])?;
    ensure!(
        description.contains("\"t\""),
        "both protocols know one group: {description}"
    );
    // Tools query the group's type, and treat a dead group as nonexistent.
    let listed = client.call(5, &ListGroupsRequest::default()).await?;
    let listed = &listed.groups[0];
    ensure!(
        (&*listed.protocol_type, &*listed.group_type) == ("", "classic"),
        "{listed:?}"
    );
    let request = DescribeGroupsRequest::default().with_groups(vec![group_id("new")]);
    let described = client.call(5, &request).await?;
    ensure!(&*described.groups[0].group_state == "Empty", "{described:?}");
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id("new")]);
    let described = client.call(1, &request).await?;
    ensure!(described.groups[0].error_code == 69, "it is none: {described:?}");
    Ok(())
}
