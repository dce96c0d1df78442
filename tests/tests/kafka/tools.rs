//! The APIs that Kafka's own tools use, apart from those for topics and groups.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, ApiKey, ApiVersionsRequest, CreateAclsRequest, DeleteAclsRequest,
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeClusterRequest, DescribeLogDirsRequest,
    DescribeProducersRequest, DescribeQuorumRequest, DescribeTopicPartitionsRequest, ElectLeadersRequest,
    InitProducerIdRequest, ListConfigResourcesRequest, ListPartitionReassignmentsRequest, MetadataRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest, TopicName, describe_producers_request,
};
use kafka_protocol::protocol::StrBytes;
use tidelog_record::{BatchBuilder, Compression, NewRecord};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::program::Program;
use tidelog_tests::steps::kafka::{TIMEOUT, batch, serve, store, topic};
use tidelog_tests::wait;
use tidelog_types::{ProducerEpoch, ProducerId, ProducerStamp, Sequence};

use super::{absent, offsets};

const UNKNOWN_TOPIC: i16 = 3;
const ILLEGAL_SASL_STATE: i16 = 34;
const SECURITY_DISABLED: i16 = 54;
const ELECTION_NOT_NEEDED: i16 = 84;

/// Exercises one of these APIs in the given version.
pub(crate) async fn exercise(client: &mut KafkaClient, key: ApiKey, version: i16) -> Result<()> {
    let code = match key {
        ApiKey::SaslHandshake => {
            let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
            (
                client.call(version, &request).await?.error_code,
                ILLEGAL_SASL_STATE,
            )
        }
        ApiKey::SaslAuthenticate => {
            let answer = client.call(version, &SaslAuthenticateRequest::default()).await?;
            (answer.error_code, ILLEGAL_SASL_STATE)
        }
        ApiKey::DescribeAcls => {
            let answer = client.call(version, &DescribeAclsRequest::default()).await?;
            (answer.error_code, SECURITY_DISABLED)
        }
        ApiKey::CreateAcls => {
            let request = CreateAclsRequest::default().with_creations(vec![AclCreation::default()]);
            let answer = client.call(version, &request).await?;
            (answer.results[0].error_code, SECURITY_DISABLED)
        }
        ApiKey::DeleteAcls => {
            let request = DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default()]);
            let answer = client.call(version, &request).await?;
            (answer.filter_results[0].error_code, SECURITY_DISABLED)
        }
        ApiKey::DescribeClientQuotas => {
            let answer = client
                .call(version, &DescribeClientQuotasRequest::default())
                .await?;
            ensure!(answer.entries.as_ref().is_some_and(Vec::is_empty), "{answer:?}");
            (answer.error_code, 0)
        }
        ApiKey::AlterPartitionReassignments => {
            let cancellation = ReassignablePartition::default().with_replicas(None);
            let topic = ReassignableTopic::default()
                .with_name(TopicName("no-such-topic".into()))
                .with_partitions(vec![cancellation]);
            let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
            let answer = client.call(version, &request).await?;
            (answer.responses[0].partitions[0].error_code, 3)
        }
        ApiKey::ListPartitionReassignments => {
            let request = ListPartitionReassignmentsRequest::default().with_topics(None);
            let answer = client.call(version, &request).await?;
            ensure!(
                answer.topics.is_empty() && answer.error_message.is_none(),
                "{answer:?}"
            );
            (answer.error_code, 0)
        }
        ApiKey::UnregisterBroker => {
            let request =
                kafka_protocol::messages::UnregisterBrokerRequest::default().with_broker_id(9.into());
            (client.call(version, &request).await?.error_code, 102)
        }
        ApiKey::DescribeLogDirs => {
            let answer = client
                .call(version, &DescribeLogDirsRequest::default().with_topics(None))
                .await?;
            let directory = &answer.results[0];
            ensure!(
                directory.topics.iter().any(|found| found.name == topic("t")),
                "{answer:?}"
            );
            ensure!(
                version < 4 || directory.total_bytes > directory.usable_bytes,
                "{answer:?}"
            );
            (directory.error_code, 0)
        }
        ApiKey::DescribeQuorum => {
            let answer = client.call(version, &DescribeQuorumRequest::default()).await?;
            let log = &answer.topics[0].partitions[0];
            ensure!(
                log.leader_id.0 == 1 && log.current_voters.len() == 1,
                "{answer:?}"
            );
            ensure!(
                log.high_watermark > 0 && log.current_voters[0].log_end_offset > 0,
                "{answer:?}"
            );
            let has_message = answer.error_message.is_some() || log.error_message.is_some();
            ensure!(version < 2 || !has_message, "{answer:?}");
            (log.error_code, 0)
        }
        ApiKey::ListConfigResources => {
            let answer = client
                .call(version, &ListConfigResourcesRequest::default())
                .await?;
            let names = answer.config_resources.iter();
            let names: Vec<_> = names.map(|found| found.resource_name.as_str()).collect();
            ensure!(
                names == if version == 0 { &[][..] } else { &["t", "1"] },
                "{answer:?}"
            );
            (answer.error_code, 0)
        }
        ApiKey::ElectLeaders => {
            let wanted = TopicPartitions::default()
                .with_topic(topic("t"))
                .with_partitions(vec![0]);
            let request = ElectLeadersRequest::default()
                .with_topic_partitions(Some(vec![wanted]))
                .with_timeout_ms(10_000);
            let answer = client.call(version, &request).await?;
            let elected = &answer.replica_election_results[0].partition_result[0];
            (elected.error_code, ELECTION_NOT_NEEDED)
        }
        ApiKey::DescribeTopicPartitions => {
            let answer = client
                .call(version, &DescribeTopicPartitionsRequest::default())
                .await?;
            (answer.topics[0].error_code, 0)
        }
        ApiKey::DescribeProducers => {
            let answer = client.call(version, &producers_of(&[9])).await?;
            (answer.topics[0].partitions[0].error_code, UNKNOWN_TOPIC)
        }
        ApiKey::AlterClientQuotas
        | ApiKey::DescribeUserScramCredentials
        | ApiKey::AlterUserScramCredentials => {
            return crate::security::exercise(client, key, version).await;
        }
        _ => return absent::exercise(client, key, version).await,
    };
    ensure!(code.0 == code.1, "{key:?} {version}: {code:?}");
    Ok(())
}

/// Some clients ask whether they must authenticate, and continue if they need not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sasl_handshake_is_declined_and_connection_continues() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    for version in [0, 1] {
        let mut client = KafkaClient::connect(&address).await?;
        exercise(&mut client, ApiKey::SaslHandshake, version).await?;
        ensure!(client.call(0, &ApiVersionsRequest::default()).await?.error_code == 0);
    }
    Ok(())
}

/// Monitoring tools for Kafka would parse this topic's records in Kafka's format.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_topic_is_hidden() -> Result<()> {
    const HIDDEN: &str = "__consumer_offsets";
    let (cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    wait::until("a commit", Duration::from_secs(20), async || {
        let answer = client.call(8, &offsets::commit("readers", 5)).await?;
        ensure!(answer.topics[0].partitions[0].error_code == 0, "{answer:?}");
        Ok(())
    })
    .await?;
    let listed = Program::of(&cluster).ok(&["topic", "describe", HIDDEN])?;
    ensure!(listed.contains(HIDDEN), "it is there: {listed}");
    let all = client
        .call(12, &MetadataRequest::default().with_topics(None))
        .await?;
    ensure!(
        all.topics.len() == 1 && all.topics[0].name == Some(topic("t")),
        "{all:?}"
    );
    let named = MetadataRequestTopic::default().with_name(Some(topic(HIDDEN)));
    let request = MetadataRequest::default().with_topics(Some(vec![named]));
    let found = client.call(12, &request).await?;
    ensure!(found.topics[0].error_code == UNKNOWN_TOPIC, "{found:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_are_described_in_pages() -> Result<()> {
    let (cluster, address) = serve(&[]).await?;
    Program::of(&cluster).ok(&["topic", "create", "orders", "-p", "5"])?;
    let mut client = KafkaClient::connect(&address).await?;
    let named = ["t", "missing", "orders"].map(|name| TopicRequest::default().with_name(topic(name)));
    let mut request = DescribeTopicPartitionsRequest::default()
        .with_topics(named.into())
        .with_response_partition_limit(2);
    let mut described = Vec::new();
    loop {
        let page = client.call(0, &request).await?;
        for found in &page.topics {
            let name = found.name.as_ref().context("a name")?.to_string();
            let numbers = found.partitions.iter().map(|partition| partition.partition_index);
            described.push((name, found.error_code, numbers.collect::<Vec<_>>()));
        }
        let Some(next) = page.next_cursor else { break };
        let cursor = kafka_protocol::messages::describe_topic_partitions_request::Cursor::default()
            .with_topic_name(next.topic_name)
            .with_partition_index(next.partition_index);
        request = request.with_cursor(Some(cursor));
    }
    let described: Vec<_> = described
        .iter()
        .map(|(name, code, numbers)| (&**name, *code, &numbers[..]))
        .collect();
    let expected = [
        ("missing", UNKNOWN_TOPIC, &[][..]),
        ("orders", 0, &[0, 1]),
        ("orders", 0, &[2, 3]),
        ("orders", 0, &[4]),
        ("t", 0, &[0]),
    ];
    ensure!(described == expected, "{described:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_reports_partition_sizes() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    store(&mut client, batch(Compression::None, &[&[b'a'; 10_000]])?).await?;
    wait::until("its size", Duration::from_secs(20), async || {
        let answer = client
            .call(4, &DescribeLogDirsRequest::default().with_topics(None))
            .await?;
        let size = answer.results[0].topics[0].partitions[0].partition_size;
        ensure!((10_000..11_000).contains(&size), "{answer:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fenced_broker_is_listed_only_on_request() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &kafka::LISTEN)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    cluster.broker(3).kill()?;
    let mut client = KafkaClient::connect(&kafka::address(cluster.broker(1))?).await?;
    let all = [(1, false), (2, false), (3, true)];
    for (with_fenced, expected) in [(true, &all[..]), (false, &all[..2])] {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(with_fenced);
        wait::until("the list of brokers", TIMEOUT, async || {
            let brokers = client.call(2, &request).await?.brokers;
            let listed: Vec<_> = brokers
                .iter()
                .map(|one| (one.broker_id.0, one.is_fenced))
                .collect();
            ensure!(listed == expected, "{listed:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_lists_producers_with_last_sequence() -> Result<()> {
    let (_cluster, address) = serve(&[]).await?;
    let mut client = KafkaClient::connect(&address).await?;
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let id = client.call(4, &request).await?.producer_id;
    let mut builder = BatchBuilder::new(Compression::None);
    for timestamp_ms in [5, 6, 7] {
        builder.append(NewRecord::new(timestamp_ms, None, Some(b"v")))?;
    }
    let stamp = ProducerStamp {
        id: ProducerId(id.0.cast_unsigned()),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::ZERO,
    };
    store(&mut client, builder.build(Some(stamp))?.into_bytes()).await?;
    let answer = client.call(0, &producers_of(&[0, 0])).await?;
    let partitions = answer.topics[0].partitions.iter();
    let listed: Vec<_> = partitions
        .flat_map(|partition| &partition.active_producers)
        .map(|one| (one.producer_id, one.last_sequence, one.last_timestamp))
        .collect();
    ensure!(listed == [(id, 2, 7)], "{answer:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_broker_elects_leaders_and_lists_producers() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &kafka::LISTEN)?;
    cluster.disable_sick_marks();
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Program::of(&cluster).ok(&["topic", "create", "t", "-p", "1"])?;
    let elect = ElectLeadersRequest::default().with_topic_partitions(None);
    for id in 1..=3 {
        let mut client = KafkaClient::connect(&kafka::address(cluster.broker(id))?).await?;
        wait::until("answers without errors", TIMEOUT, async || {
            let answer = client.call(0, &producers_of(&[0])).await?;
            ensure!(answer.topics[0].partitions[0].error_code == 0, "{answer:?}");
            let answer = client.call(2, &elect).await?;
            ensure!(answer.replica_election_results.is_empty(), "{answer:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn election_of_one_partition_reports_and_moves_it() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &kafka::LISTEN)?;
    cluster.disable_sick_marks();
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Program::of(&cluster).ok(&["topic", "create", "t", "-p", "6"])?;
    cluster.broker(3).stop().await?;
    cluster.start_all()?;
    let mut client = KafkaClient::connect(&kafka::address(cluster.broker(1))?).await?;
    let named = MetadataRequestTopic::default().with_name(Some(topic("t")));
    let metadata = MetadataRequest::default().with_topics(Some(vec![named]));
    let first = wait::until("broker 3 to be in sync", READY, async || {
        let partitions = client.call(9, &metadata).await?.topics.remove(0).partitions;
        ensure!(partitions.iter().all(|one| one.isr_nodes.len() == 3));
        let mut own = partitions.into_iter().filter(|one| one.replica_nodes[0].0 == 3);
        Ok(own.next().context("a partition of broker 3")?.partition_index)
    });
    let first = first.await?;
    let wanted = TopicPartitions::default()
        .with_topic(topic("t"))
        .with_partitions(vec![first, 99]);
    let elect = ElectLeadersRequest::default()
        .with_topic_partitions(Some(vec![wanted]))
        .with_timeout_ms(10_000);
    let results = client
        .call(2, &elect)
        .await?
        .replica_election_results
        .remove(0)
        .partition_result;
    // The cluster's own election may have come first, so the count is taken from the broker's log.
    let moved = u64::from(results[0].error_code == 0);
    ensure!(
        [0, ELECTION_NOT_NEEDED].contains(&results[0].error_code),
        "{results:?}"
    );
    assert_eq!(results[1].error_code, UNKNOWN_TOPIC);
    let logged = wait::until("the election's log line", TIMEOUT, async || {
        let mut lines = cluster.broker(1).log_lines()?.into_iter();
        let line = lines.find(|line| line["caller"].is_string() && line["moved"].is_u64());
        line.and_then(|line| line["moved"].as_u64()).context("none")
    });
    ensure!(logged.await? <= moved, "another partition was moved");
    let partitions = client.call(9, &metadata).await?.topics.remove(0).partitions;
    assert_eq!(partitions[first as usize].leader_id.0, 3);
    Ok(())
}

fn producers_of(partitions: &[i32]) -> DescribeProducersRequest {
    let wanted = describe_producers_request::TopicRequest::default()
        .with_name(topic("t"))
        .with_partition_indexes(partitions.to_vec());
    DescribeProducersRequest::default().with_topics(vec![wanted])
}
