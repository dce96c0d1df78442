//! A group has a position in every partition, whatever its members commit.

use anyhow::{Result, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ApiVersionsRequest, ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest,
    JoinGroupRequest, LeaveGroupRequest, ListOffsetsRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use serde_json::json;
use tidelog_tests::kafka::KafkaClient;
use tidelog_tests::program::Program;
use tidelog_tests::steps::kafka::{TIMEOUT, serve, topic};
use tidelog_tests::wait;

use super::fetch::fetch;
use super::offsets::{commit, committed, group_id};

const NONE: i64 = -1;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const OFFSET_OUT_OF_RANGE: i16 = 1;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const ILLEGAL_GENERATION: i16 = 22;
const UNKNOWN_MEMBER_ID: i16 = 25;
const REBALANCE_IN_PROGRESS: i16 = 27;

/// The only member of a classic group that reads `t`.
struct Member {
    client: KafkaClient,
    group: &'static str,
    partitions: Vec<i32>,
    id: StrBytes,
    generation: i32,
    /// The reset policy.
    timestamp: i64,
}

fn payload(message: &impl Encodable) -> Result<Bytes> {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    message.encode(&mut bytes, 0)?;
    Ok(bytes.freeze())
}

impl Member {
    /// Returns a consumer that has not joined, and so assigns its own partitions.
    async fn alone(address: &str, group: &'static str, partitions: &[i32]) -> Result<Self> {
        Ok(Self {
            client: KafkaClient::connect(address).await?,
            group,
            partitions: partitions.to_vec(),
            id: StrBytes::default(),
            generation: -1,
            timestamp: LATEST,
        })
    }

    async fn start(address: &str, group: &'static str, partitions: &[i32]) -> Result<Self> {
        let mut member = Self::alone(address, group, partitions).await?;
        wait::until("a coordinator", TIMEOUT, async || member.join().await).await?;
        Ok(member)
    }

    async fn join(&mut self) -> Result<()> {
        let subscription = ConsumerProtocolSubscription::default().with_topics(vec!["t".into()]);
        let protocol = JoinGroupRequestProtocol::default()
            .with_name("range".into())
            .with_metadata(payload(&subscription)?);
        let join = JoinGroupRequest::default()
            .with_group_id(group_id(self.group))
            .with_member_id(self.id.clone())
            .with_session_timeout_ms(60_000)
            .with_rebalance_timeout_ms(60_000)
            .with_protocol_type("consumer".into())
            .with_protocols(vec![protocol]);
        let joined = self.client.call(3, &join).await?;
        ensure!(joined.error_code == 0, "{joined:?}");
        (self.id, self.generation) = (joined.member_id, joined.generation_id);
        let owned = TopicPartition::default()
            .with_topic(topic("t"))
            .with_partitions(self.partitions.clone());
        let owned = ConsumerProtocolAssignment::default().with_assigned_partitions(vec![owned]);
        let assignment = SyncGroupRequestAssignment::default()
            .with_member_id(self.id.clone())
            .with_assignment(payload(&owned)?);
        let sync = SyncGroupRequest::default()
            .with_group_id(group_id(self.group))
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation)
            .with_assignments(vec![assignment]);
        let synced = self.client.call(2, &sync).await?;
        ensure!(synced.error_code == 0, "{synced:?}");
        Ok(())
    }

    async fn offsets(&mut self) -> Result<Vec<i64>> {
        offsets(&mut self.client, self.group, &self.partitions).await
    }

    /// Fetches from the group's offsets, or by the reset policy. Returns those offsets.
    async fn begin(&mut self) -> Result<Vec<i64>> {
        let mut starts = self.offsets().await?;
        for (partition, start) in self.partitions.iter().zip(&mut starts) {
            if *start == NONE {
                let end = ListOffsetsPartition::default()
                    .with_partition_index(*partition)
                    .with_timestamp(self.timestamp);
                let end = ListOffsetsTopic::default()
                    .with_name(topic("t"))
                    .with_partitions(vec![end]);
                let request = ListOffsetsRequest::default()
                    .with_replica_id((-1).into())
                    .with_topics(vec![end]);
                *start = self.client.call(5, &request).await?.topics[0].partitions[0].offset;
            }
            let request = fetch(&[(*partition, *start, 1000)]).with_max_wait_ms(0);
            let answer = self.client.call(12, &request).await?;
            ensure!(answer.responses[0].partitions[0].error_code == 0, "{answer:?}");
        }
        Ok(starts)
    }

    /// Fetches from partition 0, and returns the error code.
    async fn error_at(&mut self, offset: i64) -> Result<i16> {
        let request = fetch(&[(0, offset, 1000)]).with_max_wait_ms(0);
        Ok(self.client.call(12, &request).await?.responses[0].partitions[0].error_code)
    }

    /// Commits in partition 0.
    async fn commit(&mut self, offset: i64) -> Result<()> {
        let request = commit(self.group, offset)
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.generation);
        let answer = self.client.call(8, &request).await?;
        ensure!(answer.topics[0].partitions[0].error_code == 0, "{answer:?}");
        Ok(())
    }

    async fn heartbeat(&mut self) -> Result<i16> {
        let request = HeartbeatRequest::default()
            .with_group_id(group_id(self.group))
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation);
        Ok(self.client.call(2, &request).await?.error_code)
    }

    async fn leave(mut self) -> Result<()> {
        let request = LeaveGroupRequest::default()
            .with_group_id(group_id(self.group))
            .with_member_id(self.id);
        let answer = self.client.call(2, &request).await?;
        ensure!(answer.error_code == 0, "{answer:?}");
        Ok(())
    }
}

async fn offsets(client: &mut KafkaClient, group: &str, partitions: &[i32]) -> Result<Vec<i64>> {
    let found = committed(client, 7, group, partitions).await?;
    ensure!(found.iter().all(|(_, code)| *code == 0), "{found:?}");
    Ok(found.into_iter().map(|(offset, _)| offset).collect())
}

fn produce(program: &Program, partition: &str, count: usize) -> Result<()> {
    let produced =
        program.run_with_input(&["produce", "t", "--partition", partition], &"a\n".repeat(count))?;
    ensure!(produced.status.success(), "{produced:?}");
    Ok(())
}

/// librdkafka and sarama commit only the partitions that have delivered a record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_member_continues_where_it_began_in_a_quiet_partition() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "add-partitions", "t", "--to", "2"])?;
    produce(&program, "1", 3)?;
    let mut member = Member::start(&address, "billing", &[0, 1]).await?;
    assert_eq!(member.begin().await?, [0, 3]);
    produce(&program, "0", 2)?;
    member.commit(2).await?;
    member.leave().await?;

    produce(&program, "1", 4)?;
    let mut member = Member::start(&address, "billing", &[0, 1]).await?;
    assert_eq!(member.begin().await?, [2, 3]);
    let described = program.json(&["group", "describe", "billing", "-o", "json"])?;
    assert_eq!(described["offsets"][1]["lag"], 4, "{described}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_with_one_client_id_that_begin_together_keep_their_own_beginnings() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "add-partitions", "t", "--to", "2"])?;
    produce(&program, "1", 3)?;
    let start = |group| Member::start(&address, group, &[0, 1]);
    let (mut mails, mut archive) = tokio::try_join!(start("mails"), start("archive"))?;
    archive.timestamp = EARLIEST;
    let begun = tokio::try_join!(mails.begin(), archive.begin())?;
    assert_eq!(begun, (vec![0, 3], vec![0, 0]));
    produce(&program, "0", 1)?;
    for (mut member, beginning) in [(mails, 3), (archive, 0)] {
        member.commit(1).await?;
        assert_eq!(member.offsets().await?, [1, beginning]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_that_assigns_its_partitions_continues_where_it_began() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "delete", "t", "--yes"])?;
    program.ok(&["topic", "create", "t", "-p", "3"])?;
    produce(&program, "1", 3)?;
    let mut consumer = Member::alone(&address, "billing", &[0, 1]).await?;
    let begun = wait::until("a coordinator", TIMEOUT, async || consumer.begin().await).await?;
    assert_eq!(begun, [0, 3]);
    produce(&program, "0", 2)?;
    consumer.commit(2).await?;

    produce(&program, "1", 4)?;
    let mut consumer = Member::alone(&address, "billing", &[0, 1, 2]).await?;
    assert_eq!(consumer.offsets().await?, [2, 3, NONE]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_consumer_without_a_member_reads_a_recreated_topic_from_its_start() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    produce(&program, "0", 5)?;
    let mut consumer = Member::alone(&address, "billing", &[0]).await?;
    wait::until("a coordinator", TIMEOUT, async || consumer.commit(5).await).await?;
    let mut twin = Member::alone(&address, "without-offsets", &[0]).await?;
    program.ok(&["topic", "delete", "t", "--yes"])?;
    for reader in [&mut consumer, &mut twin] {
        assert_eq!(reader.error_at(5).await?, UNKNOWN_TOPIC_OR_PARTITION);
    }
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    produce(&program, "0", 8)?;

    consumer.commit(5).await?;
    assert_eq!(consumer.offsets().await?, [0], "the old position is not stored");
    consumer.group = twin.group;
    for reader in [&mut consumer, &mut twin] {
        assert_eq!(reader.error_at(5).await?, OFFSET_OUT_OF_RANGE);
        assert_eq!(reader.begin().await?, [0], "the end is answered with the start");
        assert_eq!((reader.error_at(5).await?, reader.begin().await?), (0, vec![8]));
    }
    consumer.group = "billing";
    consumer.commit(5).await?;
    assert_eq!(consumer.offsets().await?, [5]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_that_pauses_while_its_topic_is_recreated_reads_it_from_its_start() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    produce(&program, "0", 5)?;
    let mut consumer = Member::alone(&address, "billing", &[0]).await?;
    let mut ended = Member::alone(&address, "billing", &[0]).await?;
    assert_eq!(ended.error_at(0).await?, 0);
    drop(ended);
    produce(&program, "0", 1)?;
    assert_eq!(consumer.error_at(0).await?, 0);
    program.ok(&["topic", "delete", "t", "--yes"])?;
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    produce(&program, "0", 8)?;

    assert_eq!(consumer.error_at(6).await?, OFFSET_OUT_OF_RANGE);
    assert_eq!(consumer.begin().await?, [0]);
    let mut next = Member::alone(&address, "billing", &[0]).await?;
    assert_eq!(
        next.error_at(5).await?,
        0,
        "a closed connection leaves no position"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_that_dropped_its_buffer_starts_again_even_behind_a_neighbour() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    produce(&program, "0", 5)?;
    let mut paused = Member::alone(&address, "billing", &[0]).await?;
    assert_eq!(paused.error_at(0).await?, 0);
    program.ok(&["topic", "delete", "t", "--yes"])?;
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    produce(&program, "0", 8)?;

    wait::until("a coordinator", TIMEOUT, async || paused.commit(2).await).await?;
    assert_eq!(
        paused.offsets().await?,
        [0],
        "its first commit is of the deleted topic"
    );
    let mut neighbour = Member::alone(&address, "mail", &[0]).await?;
    assert_eq!(
        (neighbour.error_at(0).await?, neighbour.error_at(3).await?),
        (0, 0)
    );
    let mut reconnected = Member::alone(&address, "mail", &[0]).await?;
    assert_eq!(reconnected.error_at(3).await?, 0);
    paused.commit(3).await?;
    assert_eq!(
        paused.offsets().await?,
        [0],
        "its connection is from before the deletion"
    );
    wait::until("a coordinator", TIMEOUT, async || neighbour.commit(3).await).await?;
    assert_eq!(neighbour.offsets().await?, [3]);
    assert_eq!(paused.error_at(2).await?, OFFSET_OUT_OF_RANGE);
    assert_eq!(paused.begin().await?, [0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_offset_that_equals_a_position_in_the_deleted_topic_is_served() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    let mut reader = Member::alone(&address, "billing", &[0]).await?;
    program.ok(&["topic", "delete", "t", "--yes"])?;
    assert_eq!(reader.error_at(5).await?, UNKNOWN_TOPIC_OR_PARTITION);
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    produce(&program, "0", 5)?;
    program.ok(&["consume", "t", "--group", "billing", "-n", "5"])?;
    assert_eq!(reader.begin().await?, [5]);
    Ok(())
}

/// A member that started before the upgrade has left no note either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_whose_beginning_was_not_seen_rejoins_and_gets_a_position() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    program.ok(&["topic", "add-partitions", "t", "--to", "2"])?;
    produce(&program, "1", 3)?;
    let mut member = Member::start(&address, "billing", &[0, 1]).await?;
    member.commit(0).await?;
    let rebalance = async |member: &mut Member| {
        wait::until("a rebalance", 3 * TIMEOUT, async || {
            // Each description runs a round.
            program.ok(&["group", "describe", "billing"])?;
            ensure!(member.heartbeat().await? == REBALANCE_IN_PROGRESS);
            Ok(())
        })
        .await
    };
    rebalance(&mut member).await?;
    produce(&program, "1", 1)?;
    member.join().await?;
    assert_eq!(
        member.begin().await?,
        [0, 3],
        "it gets the record of the rebalance"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_python_is_refused_once_more_after_its_topic_was_recreated() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    let mut member = Member::start(&address, "billing", &[0]).await?;
    let versions = ApiVersionsRequest::default()
        .with_client_software_name("kafka-python".into())
        .with_client_software_version("3.0.13".into());
    member.client.call(3, &versions).await?;
    member.commit(5).await?;
    program.ok(&["topic", "delete", "t", "--yes"])?;
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    wait::until("a rebalance", TIMEOUT, async || {
        ensure!(member.heartbeat().await? == REBALANCE_IN_PROGRESS);
        Ok(())
    })
    .await?;
    ensure!(member.join().await.is_err());
    member.id = StrBytes::default();
    member.join().await?;
    ensure!(member.commit(5).await.is_err(), "it has kept this position");
    assert_eq!(member.heartbeat().await?, ILLEGAL_GENERATION);
    member.join().await?;
    assert_eq!((member.heartbeat().await?, member.offsets().await?), (0, vec![0]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_that_never_commits_starts_at_the_end_each_time() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    for end in [2, 4, 6] {
        produce(&program, "0", 2)?;
        let mut member = Member::start(&address, "console", &[0]).await?;
        assert_eq!(member.begin().await?, [end]);
        // A second request makes the coordinator look for the member's beginning.
        assert_eq!(member.offsets().await?, [NONE]);
        member.leave().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_and_stopped_groups_read_a_recreated_topic_from_its_start() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    produce(&program, "0", 5)?;
    let mut stopped = Member::start(&address, "stopped", &[0]).await?;
    stopped.commit(5).await?;
    stopped.leave().await?;
    let mut running = Member::start(&address, "running", &[0]).await?;
    running.commit(5).await?;

    program.ok(&["topic", "delete", "t", "--yes"])?;
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    produce(&program, "0", 8)?;
    wait::until("a rebalance", TIMEOUT, async || {
        ensure!(running.heartbeat().await? == REBALANCE_IN_PROGRESS);
        Ok(())
    })
    .await?;
    // aiokafka commits its old position just before it rejoins.
    running.commit(5).await?;
    // A cooperative member keeps its positions for as long as it is a member.
    ensure!(running.join().await.is_err() && running.heartbeat().await? == UNKNOWN_MEMBER_ID);
    let mut running = Member::start(&address, "running", &[0]).await?;
    assert_eq!(running.begin().await?, [0]);
    running.commit(1).await?;
    assert_eq!(running.offsets().await?, [1]);

    let lag = program.json(&["group", "describe", "stopped", "-o", "json"])?;
    assert_eq!(lag["offsets"][0]["lag"], 8, "{lag}");
    let mut stopped = Member::start(&address, "stopped", &[0]).await?;
    assert_eq!(stopped.begin().await?, [0]);
    Ok(())
}

/// With the deleted offset, most clients would jump to the end, past the stored records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_a_deleted_offset_gets_the_log_start_and_the_gap_is_counted() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let program = Program::of(&cluster);
    produce(&program, "0", 10)?;
    let mut member = Member::start(&address, "billing", &[0]).await?;
    member.commit(2).await?;
    member.leave().await?;
    program.ok(&["topic", "trim", "t", "--to", "7", "--yes"])?;

    let mut tool = KafkaClient::connect(&address).await?;
    assert_eq!(offsets(&mut tool, "billing", &[0]).await?, [2]);
    let mut member = Member::start(&address, "billing", &[0]).await?;
    assert_eq!(member.begin().await?, [7]);
    assert_eq!(member.begin().await?, [7]);
    wait::until("the count", TIMEOUT, async || {
        let described = program.json(&["group", "describe", "billing", "-o", "json"])?;
        let figures = &described["topics"][0];
        ensure!(
            figures["skipped"] == json!({"trim": 5}) && figures["lost"] == 0,
            "{described}"
        );
        Ok(())
    })
    .await
}
