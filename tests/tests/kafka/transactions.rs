//! Transactions in both of Kafka's dialects.

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiKey, ApiVersionsRequest,
    DescribeTransactionsRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest, GroupId,
    InitProducerIdRequest, ListTransactionsRequest, ProducerId, TransactionalId, TxnOffsetCommitRequest,
    WriteTxnMarkersRequest,
};
use tidelog_record::{Batch, Compression};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::Program;
use tidelog_tests::steps::kafka::{TIMEOUT, batch, produce_to, serve, topic};
use tidelog_tests::wait;
use tidelog_types::ProducerStamp;

use super::offsets;

/// The versions of Produce and of EndTxn in a dialect.
const OLD: (i16, i16) = (11, 4);
const NEW: (i16, i16) = (12, 5);

fn id() -> TransactionalId {
    TransactionalId("mine".into())
}

fn group() -> GroupId {
    GroupId("in-transactions".into())
}

#[derive(Debug, Clone, Copy)]
struct Producer {
    id: ProducerId,
    epoch: i16,
}

impl Producer {
    async fn init(client: &mut KafkaClient) -> Result<Self> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id()))
            .with_transaction_timeout_ms(600_000);
        wait::until("the coordinator", TIMEOUT, async || {
            let response = client.call(4, &request).await?;
            ensure!(response.error_code == 0, "{response:?}");
            Ok(Self {
                id: response.producer_id,
                epoch: response.producer_epoch,
            })
        })
        .await
    }

    async fn add(self, client: &mut KafkaClient, version: i16) -> Result<i16> {
        self.add_first(client, version, ("t", 1)).await
    }

    /// Adds the first `count` partitions of a topic.
    async fn add_first(
        self,
        client: &mut KafkaClient,
        version: i16,
        (name, count): (&str, i32),
    ) -> Result<i16> {
        let partition = AddPartitionsToTxnTopic::default()
            .with_name(topic(name))
            .with_partitions((0..count).collect());
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![partition]);
        let response = client.call(version, &request).await?;
        Ok(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)
    }

    async fn produce(self, client: &mut KafkaClient, version: i16, sequence: i32) -> Result<i16> {
        let stamp = ProducerStamp::from_wire(self.id.0, self.epoch, sequence).context("a stamp")?;
        let records = Batch::framed(batch(Compression::None, &[b"v"])?)?.stamped_in_transaction(stamp);
        let request = produce_to("t", -1, records.into_bytes()).with_transactional_id(Some(id()));
        Ok(client.call(version, &request).await?.responses[0].partition_responses[0].error_code)
    }

    async fn add_group(self, client: &mut KafkaClient, version: i16) -> Result<i16> {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(id())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(group());
        Ok(client.call(version, &request).await?.error_code)
    }

    async fn commit_offset(self, client: &mut KafkaClient, version: i16, offset: i64) -> Result<i16> {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let of_topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic("t"))
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(id())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(group())
            .with_topics(vec![of_topic]);
        Ok(client.call(version, &request).await?.topics[0].partitions[0].error_code)
    }

    async fn end(&mut self, client: &mut KafkaClient, version: i16, commit: bool) -> Result<i16> {
        let request = EndTxnRequest::default()
            .with_transactional_id(id())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(commit);
        let response = client.call(version, &request).await?;
        if version == NEW.1 && response.error_code == 0 {
            self.epoch = response.producer_epoch;
        }
        Ok(response.error_code)
    }
}

/// Returns the stable offset, and the number of records in each batch that a committed reader gets.
async fn read(client: &mut KafkaClient) -> Result<(i64, Vec<u32>)> {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let of_topic = FetchTopic::default()
        .with_topic(topic("t"))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_isolation_level(1)
        .with_max_bytes(1 << 20)
        .with_topics(vec![of_topic]);
    let fetched = client
        .call(12, &request)
        .await?
        .responses
        .remove(0)
        .partitions
        .remove(0);
    let (mut rest, mut counts) = (fetched.records.unwrap_or_default(), Vec::new());
    while !rest.is_empty() {
        let length = 12 + u32::from_be_bytes(rest[8..12].try_into()?) as usize;
        counts.push(Batch::framed(rest.split_to(length))?.header().record_count);
    }
    Ok((fetched.last_stable_offset, counts))
}

/// Exercises one of the APIs in the given version.
pub(crate) async fn exercise(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let mut producer = Producer::init(client).await?;
    let code = match key {
        ApiKey::AddPartitionsToTxn => producer.add(client, version).await?,
        ApiKey::AddOffsetsToTxn => producer.add_group(client, version).await?,
        ApiKey::TxnOffsetCommit => {
            producer.add_group(client, 0).await?;
            producer.commit_offset(client, version, 1).await?
        }
        ApiKey::EndTxn => {
            producer.add_group(client, 0).await?;
            producer.end(client, version, true).await?
        }
        ApiKey::DescribeTransactions => {
            let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
            client.call(version, &request).await?.transaction_states[0].error_code
        }
        ApiKey::ListTransactions => {
            let request = ListTransactionsRequest::default().with_producer_id_filters(vec![producer.id]);
            let listed = wait::until("every coordinator", TIMEOUT, async || {
                let listed = client.call(version, &request).await?;
                ensure!(listed.transaction_states.len() == 1, "{listed:?}");
                Ok(listed)
            });
            listed.await?.error_code
        }
        ApiKey::WriteTxnMarkers => {
            let partition = WritableTxnMarkerTopic::default()
                .with_name(topic("t"))
                .with_partition_indexes(vec![0]);
            let marker = WritableTxnMarker::default()
                .with_producer_id(producer.id)
                .with_topics(vec![partition]);
            let response = client
                .call(
                    version,
                    &WriteTxnMarkersRequest::default().with_markers(vec![marker]),
                )
                .await?;
            // Nothing hangs.
            response.markers[0].topics[0].partitions[0].error_code - 48
        }
        other => bail!("{other:?} is not about transactions"),
    };
    ensure!(code == 0, "{key:?} {version}: {code}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_id_changes_its_dialect_between_transactions() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let client = &mut KafkaClient::connect(&address).await?;
    let mut producer = Producer::init(client).await?;
    // In the old dialect, a batch without its partition would open what no coordinator ends.
    assert_eq!(producer.produce(client, OLD.0, 0).await?, 48);
    assert_eq!(producer.add(client, 3).await?, 0);
    assert_eq!(producer.produce(client, OLD.0, 0).await?, 0);
    assert_eq!(read(client).await?, (0, vec![]));
    assert_eq!(producer.end(client, OLD.1, false).await?, 0);
    assert_eq!(producer.produce(client, OLD.0, 1).await?, 48);

    let before = producer;
    assert_eq!(producer.produce(client, NEW.0, 1).await?, 0);
    wait::until("the group's coordinator", TIMEOUT, async || {
        ensure!(before.commit_offset(client, 5, 7).await? == 0);
        Ok(())
    })
    .await?;
    assert_eq!(
        offsets::committed(client, 6, "in-transactions", &[0]).await?,
        [(-1, 0)]
    );
    assert_eq!(producer.end(client, NEW.1, true).await?, 0);
    assert_eq!(producer.epoch, before.epoch + 1);
    assert_eq!(
        offsets::committed(client, 6, "in-transactions", &[0]).await?,
        [(7, 0)]
    );
    // The aborted batch has no records. Each marker has one.
    assert_eq!(read(client).await?, (4, vec![0, 1, 1, 1]));
    assert_eq!(before.produce(client, NEW.0, 2).await?, 47);

    Producer::init(client).await?;
    assert_eq!(
        (producer.add(client, 1).await?, producer.add(client, 2).await?),
        (47, 90)
    );
    Ok(())
}

/// An operator's abort stands for a timeout here. `cargo xtask judges aborts` waits for real ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abort_by_the_cluster_gives_the_codes_of_fencing() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let client = &mut KafkaClient::connect(&address).await?;
    let mut producer = Producer::init(client).await?;
    wait::until("the open transaction", TIMEOUT, async || {
        ensure!(producer.produce(client, NEW.0, 0).await? == 0);
        ensure!(producer.commit_offset(client, 5, 1).await? == 0);
        Ok(())
    })
    .await?;
    Program::of(&cluster).ok(&["transaction", "abort", "mine"])?;
    for (produce, others) in [OLD, NEW] {
        assert_eq!(producer.produce(client, produce, 1).await?, 47);
        assert_eq!(producer.commit_offset(client, others, 2).await?, 47);
        assert_eq!(producer.end(client, others, true).await?, 90);
    }
    for (version, code) in [(1, 47), (3, 90)] {
        assert_eq!(producer.add(client, version).await?, code);
        assert_eq!(producer.add_group(client, version).await?, code);
        assert_eq!(producer.end(client, version, false).await?, code);
    }
    assert_eq!(producer.end(client, NEW.1, false).await?, 0);
    assert_eq!(producer.produce(client, NEW.0, 0).await?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_end_does_not_end_the_next_transaction() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let older = &mut KafkaClient::connect(&address).await?;
    let mut producer = Producer::init(older).await?;
    let newer = &mut KafkaClient::connect(&address).await?;
    for sequence in [0, 1] {
        assert_eq!(producer.add(newer, 3).await?, 0);
        assert_eq!(producer.produce(newer, OLD.0, sequence).await?, 0);
        if sequence == 0 {
            assert_eq!(producer.end(newer, OLD.1, true).await?, 0);
        }
    }
    ensure!(
        producer.end(older, OLD.1, true).await.is_err(),
        "the connection stays open"
    );
    assert_eq!(read(newer).await?.0, 2);
    assert_eq!(producer.end(newer, OLD.1, false).await?, 0);
    assert_eq!(read(newer).await?, (4, vec![1, 1, 0, 1]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_offsets_do_not_count_for_the_next_transaction() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    // Like librdkafka, this client sends its offsets on a connection of their own.
    let older = &mut connect(&address).await?;
    let newer = &mut connect(&address).await?;
    let main = &mut connect(&address).await?;
    let mut producer = Producer::init(main).await?;
    for offset in [100, 20] {
        wait::until("the group's coordinator", TIMEOUT, async || {
            ensure!(producer.add_group(main, 3).await? == 0);
            ensure!(producer.commit_offset(newer, 3, offset).await? == 0);
            Ok(())
        })
        .await?;
        if offset == 100 {
            assert_eq!(producer.end(main, OLD.1, false).await?, 0);
        }
    }
    ensure!(
        producer.commit_offset(older, 3, 100).await.is_err(),
        "the connection stays open"
    );
    assert_eq!(producer.end(main, OLD.1, true).await?, 0);
    assert_eq!(
        offsets::committed(main, 6, "in-transactions", &[0]).await?,
        [(20, 0)]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_additions_open_no_transaction() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let for_partition = &mut connect(&address).await?;
    let for_group = &mut connect(&address).await?;
    let newer = &mut connect(&address).await?;
    let mut producer = Producer::init(newer).await?;
    wait::until("the group's coordinator", TIMEOUT, async || {
        ensure!(producer.add(newer, 3).await? == 0 && producer.add_group(newer, 3).await? == 0);
        Ok(())
    })
    .await?;
    assert_eq!(producer.end(newer, OLD.1, true).await?, 0);
    ensure!(producer.add(for_partition, 3).await.is_err() && producer.add_group(for_group, 3).await.is_err());
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
    let described = newer.call(0, &request).await?.transaction_states.remove(0);
    assert_eq!(described.transaction_state.as_str(), "CompleteCommit");
    Ok(())
}

/// Returns once the broker has accepted the connection, so that the next one is newer.
async fn connect(address: &str) -> Result<KafkaClient> {
    let mut client = KafkaClient::connect(address).await?;
    client.call(0, &ApiVersionsRequest::default()).await?;
    Ok(client)
}

/// Connects to each broker.
async fn connect_all(cluster: &Cluster) -> Result<Vec<KafkaClient>> {
    let mut clients = Vec::new();
    for broker in cluster.brokers() {
        clients.push(connect(&kafka::address(broker)?).await?);
    }
    Ok(clients)
}

/// Returns the index of the broker that coordinates the group, or else the transactional id.
async fn coordinator(client: &mut KafkaClient, of_group: bool) -> Result<usize> {
    let request = FindCoordinatorRequest::default()
        .with_key_type(i8::from(!of_group))
        .with_key(if of_group { group().0 } else { id().0 });
    wait::until("a coordinator", TIMEOUT, async || {
        let found = client.call(2, &request).await?;
        ensure!(found.error_code == 0, "{found:?}");
        Ok(usize::try_from(found.node_id.0 - 1)?)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_from_before_a_failover_is_closed_once() -> Result<()> {
    for of_group in [true, false] {
        let mut cluster = Cluster::prepare(3, false, &kafka::LISTEN)?;
        cluster.disable_sick_marks();
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        Program::of(&cluster).ok(&["topic", "create", "t", "-p", "1"])?;
        let mut older = connect_all(&cluster).await?;
        let at_id = coordinator(&mut older[0], false).await?;
        let at_group = coordinator(&mut older[0], true).await?;
        let producer = Producer::init(&mut older[at_id]).await?;
        wait::until("the offsets", TIMEOUT, async || {
            ensure!(producer.add_group(&mut older[at_id], 3).await? == 0);
            ensure!(producer.commit_offset(&mut older[at_group], 3, 1).await? == 0);
            Ok(())
        })
        .await?;
        let ask = async |client: &mut KafkaClient| {
            if of_group {
                producer.commit_offset(client, 3, 2).await
            } else {
                { producer }.end(client, OLD.1, true).await
            }
        };
        let before = if of_group { at_group } else { at_id };
        cluster.broker(before as u32 + 1).stop().await?;
        let (after, late) = wait::until("the next coordinator", TIMEOUT, async || {
            let after = coordinator(&mut older[(before + 1) % 3], of_group).await?;
            ensure!(after != before);
            let late = ask(&mut older[after]).await;
            ensure!(!matches!(late, Ok(1..)), "{late:?}");
            Ok((after, late))
        })
        .await?;
        ensure!(late.is_err(), "the connection stays open");
        let mut newer = connect(&kafka::address(&cluster.brokers()[after])?).await?;
        assert_eq!(ask(&mut newer).await?, 0);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_wide_transaction_is_refused_and_holds_up_no_reader() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    let client = &mut KafkaClient::connect(&address).await?;
    let mut producer = Producer::init(client).await?;
    wait::until("the first batch", TIMEOUT, async || {
        ensure!(producer.add(client, 3).await? == 0 && producer.produce(client, OLD.0, 0).await? == 0);
        Ok(())
    })
    .await?;
    wait::until("POLICY_VIOLATION", TIMEOUT, async || {
        // The topic need only be in the metadata, so its leaders are not waited for.
        Program::of(&cluster).run(&["topic", "create", "wide", "-p", "10000", "--timeout", "2"])?;
        let code = producer.add_first(client, 3, ("wide", 10_000)).await?;
        ensure!(code == 44, "{code}");
        Ok(())
    })
    .await?;
    assert_eq!(producer.end(client, OLD.1, false).await?, 0);
    wait::until("the marker", TIMEOUT, async || {
        ensure!(read(client).await? == (2, vec![0, 1]));
        Ok(())
    })
    .await
}

/// librdkafka retries every error of FindCoordinator until its timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlong_id_is_refused_where_its_client_stops() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let client = &mut KafkaClient::connect(&address).await?;
    let id = TransactionalId("x".repeat(1025).into());
    let find = FindCoordinatorRequest::default().with_key_type(1);
    let of_librdkafka = client.call(2, &find.clone().with_key(id.0.clone())).await?;
    assert_eq!(of_librdkafka.error_code, 0);
    let of_java = client
        .call(4, &find.with_coordinator_keys(vec![id.0.clone()]))
        .await?;
    assert_eq!(of_java.coordinators[0].error_code, 42);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(id))
        .with_transaction_timeout_ms(60_000);
    assert_eq!(client.call(4, &init).await?.error_code, 42);
    Ok(())
}
