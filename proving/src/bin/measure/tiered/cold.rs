//! librdkafka reads evicted records from one broker with a directory store: Tidelog, and Kafka with
//! its `LocalTieredStorage`. The objects are in the page cache.

use anyhow::{Result, ensure};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{CreateTopicsRequest, ListOffsetsRequest};
use tidelog_proving::apache::{self, ApacheKafka};
use tidelog_tests::kafka::java::ClassPath;
use tidelog_tests::kafka::{self, KafkaClient, sources};
use tidelog_tests::steps::kafka::topic;
use tidelog_tests::{python, wait};

use super::options::Options;
use super::row::{self, Aim};
use super::site::{Site, TIMEOUT, USUAL_INTERVAL};
use crate::kafka::system::JVM;
use crate::librdkafka::Performance;
use crate::machine;

const TOPIC: &str = "cold";
const CONFIGS: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("segment.bytes", "16777216"),
    ("segment.ms", "10000"),
    ("local.retention.ms", "3000"),
];
const PROPERTIES: &str = "broker.id=1
remote.log.storage.system.enable=true
remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
remote.log.metadata.manager.listener.name=PLAINTEXT
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.min.isr=1
remote.log.manager.task.interval.ms=1000
log.initial.task.delay.ms=1000
log.retention.check.interval.ms=1000";
/// The timestamp with which ListOffsets asks for the local start.
const EARLIEST_LOCAL: i64 = -4;

pub(super) async fn measure(options: &Options) -> Result<()> {
    let (jars, records) = (
        ClassPath::tiered_kafka(&python::scratch()?)?,
        1024 * options.cold_mib,
    );
    for partitions in [1, 64] {
        let mut site = Site::with_directory(options, 1, USUAL_INTERVAL).await?;
        let (client, mut rates) = (
            fill(&kafka::addresses(&site.cluster)?, partitions, records).await?,
            Vec::new(),
        );
        for _ in 0..options.rounds {
            site.restart().await?;
            rates.push(client.consume(TOPIC, records, partitions)?);
        }
        drop(site);

        let folder = tempfile::tempdir_in(&options.buckets_in)?;
        let place = format!("rsm.config.dir={}", folder.path().display());
        let settings = apache::Options {
            properties: &[PROPERTIES, &place],
            jvm: JVM,
            ..apache::Options::default()
        };
        let kafka = ApacheKafka::start(&jars, settings).await?;
        let client = fill(&kafka.bootstrap(), partitions, records).await?;
        let theirs = (0..options.rounds).map(|_| client.consume(TOPIC, records, partitions));
        let theirs = theirs.collect::<Result<Vec<_>>>()?;
        let name = format!(
            "cold read of {}, directory, MB/s",
            tidelog_types::plural(partitions as usize, "partition")
        );
        row::compare((&name, &rates), ("Kafka", &theirs), Aim::AtLeast(1.0));
    }
    Ok(())
}

/// Writes the topic, and waits until the broker has evicted all of it.
async fn fill(address: &str, partitions: u32, records: u32) -> Result<Performance> {
    let performance = Performance::new(sources::librdkafka().await?, address.to_owned());
    let configs = CONFIGS.map(|(name, value)| {
        CreatableTopicConfig::default()
            .with_name(name.into())
            .with_value(Some(value.into()))
    });
    let new = CreatableTopic::default()
        .with_name(topic(TOPIC))
        .with_num_partitions(partitions.cast_signed())
        .with_replication_factor(1)
        .with_configs(configs.into());
    let mut client = KafkaClient::connect(address).await?;
    let created = client
        .call(5, &CreateTopicsRequest::default().with_topics(vec![new]))
        .await?;
    ensure!(created.topics[0].error_code == 0, "{created:?}");
    performance.produce(TOPIC, records, &["batch.size=262144"])?;
    let each = |index| {
        ListOffsetsPartition::default()
            .with_partition_index(index)
            .with_timestamp(EARLIEST_LOCAL)
    };
    let all = ListOffsetsTopic::default()
        .with_name(topic(TOPIC))
        .with_partitions((0..partitions.cast_signed()).map(each).collect());
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![all]);
    wait::until("the eviction", TIMEOUT, async || {
        let starts = client.call(8, &request).await?;
        let evicted: i64 = starts.topics[0].partitions.iter().map(|one| one.offset).sum();
        ensure!(
            evicted == i64::from(records),
            "{evicted} of {records} records are evicted"
        );
        Ok(())
    })
    .await?;
    machine::write_back();
    Ok(performance)
}
