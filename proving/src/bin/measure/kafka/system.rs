//! A three-broker cluster of either system, and the Kafka requests that are sent to both.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, ensure};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    CreateTopicsRequest, IncrementalAlterConfigsRequest, ListOffsetsRequest, TopicName,
};
use tidelog_proving::apache::{ApacheKafka, Options};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::java::ClassPath;
use tidelog_tests::kafka::{self, KafkaClient};
use tidelog_tests::wait;

use super::probe;
use crate::process;

pub(crate) const REPLICAS: u32 = 3;
pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
/// Heap and collector as `kafka-server-start.sh` sets them.
pub(crate) const JVM: &[&str] = &[
    "-Xmx1G",
    "-Xms1G",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
];

pub(crate) enum System {
    Tidelog(Cluster),
    Kafka(ApacheKafka),
}

impl System {
    /// Starts the brokers of another `tidelog` program, or by default of this build.
    pub(crate) async fn tidelog(program: Option<&Path>) -> Result<Self> {
        Self::tidelog_through(None, program).await
    }

    pub(crate) async fn tidelog_through(launcher: Option<&Path>, program: Option<&Path>) -> Result<Self> {
        let mut cluster = Cluster::prepare(REPLICAS, false, &[])?;
        (1..=REPLICAS).for_each(|id| cluster.broker(id).run_program(program));
        (1..=REPLICAS).for_each(|id| cluster.broker(id).run_through(launcher));
        (1..=REPLICAS).try_for_each(|id| cluster.broker(id).serve_kafka())?;
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        Ok(Self::Tidelog(cluster))
    }

    /// Starts Apache Kafka with these lines added to each node's properties.
    pub(crate) async fn kafka(jars: &ClassPath, properties: &[&str]) -> Result<Self> {
        Self::kafka_through(None, jars, properties).await
    }

    pub(crate) async fn kafka_through(
        launcher: Option<&Path>,
        jars: &ClassPath,
        properties: &[&str],
    ) -> Result<Self> {
        let options = Options {
            can_cut: false,
            nodes: REPLICAS,
            properties,
            listeners: &[],
            jvm: JVM,
            launcher,
        };
        Ok(Self::Kafka(ApacheKafka::start(jars, options).await?))
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Tidelog(_) => "Tidelog",
            Self::Kafka(_) => "Kafka",
        }
    }

    /// Returns the Tidelog cluster, or `None` for Kafka.
    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        match self {
            Self::Tidelog(cluster) => Some(cluster),
            Self::Kafka(_) => None,
        }
    }

    pub(crate) fn bootstrap(&self) -> Result<String> {
        match self {
            Self::Tidelog(cluster) => kafka::addresses(cluster),
            Self::Kafka(kafka) => Ok(kafka.bootstrap()),
        }
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        match self {
            Self::Tidelog(cluster) => process::pids(cluster),
            Self::Kafka(kafka) => kafka.pids(),
        }
    }

    /// Returns the sum of a topic's offsets at [`EARLIEST`] or [`LATEST`].
    pub(crate) async fn offset_sum(&self, name: &str, at: i64) -> Result<u64> {
        Ok(self.offsets(name, at).await?.iter().sum())
    }

    /// Returns each partition's offset at [`EARLIEST`] or [`LATEST`].
    pub(crate) async fn offsets(&self, name: &str, at: i64) -> Result<Vec<u64>> {
        let mut all = BTreeMap::new();
        for broker in self.bootstrap()?.split(',') {
            let led = (0..)
                .zip(probe::leaders(broker, name).await?)
                .filter(|(_, leader)| leader == broker);
            let ends = led.map(|(index, _)| {
                ListOffsetsPartition::default()
                    .with_partition_index(index)
                    .with_timestamp(at)
            });
            let topic = ListOffsetsTopic::default()
                .with_name(TopicName(name.to_owned().into()))
                .with_partitions(ends.collect());
            let request = ListOffsetsRequest::default()
                .with_replica_id((-1).into())
                .with_topics(vec![topic]);
            let answer = KafkaClient::connect(broker).await?.call(5, &request).await?;
            for end in answer.topics.iter().flat_map(|topic| &topic.partitions) {
                ensure!(end.error_code == 0, "{end:?}");
                all.insert(end.partition_index, u64::try_from(end.offset)?);
            }
        }
        Ok(all.into_values().collect())
    }

    pub(crate) async fn alter_topic(&self, name: &str, configs: &[(&'static str, u32)]) -> Result<()> {
        const TOPIC: i8 = 2;
        let configs = configs.iter().map(|&(key, value)| {
            AlterableConfig::default()
                .with_name(key.into())
                .with_value(Some(value.to_string().into()))
        });
        let topic = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(name.to_owned().into())
            .with_configs(configs.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![topic]);
        let bootstrap = self.bootstrap()?;
        let broker = bootstrap.split(',').next().unwrap_or_default();
        let answer = KafkaClient::connect(broker).await?.call(1, &request).await?;
        ensure!(
            answer.responses.iter().all(|topic| topic.error_code == 0),
            "{answer:?}"
        );
        Ok(())
    }

    /// Creates a topic, and returns once every broker reports a leader for each partition.
    pub(crate) async fn create_topic(&self, name: &str, partitions: u32) -> Result<()> {
        let bootstrap = self.bootstrap()?;
        let brokers: Vec<&str> = bootstrap.split(',').collect();
        let two_in_sync = CreatableTopicConfig::default()
            .with_name("min.insync.replicas".into())
            .with_value(Some("2".into()));
        let topic = CreatableTopic::default()
            .with_name(TopicName(name.to_owned().into()))
            .with_num_partitions(partitions.cast_signed())
            .with_replication_factor(REPLICAS.min(brokers.len() as u32) as i16)
            .with_configs(vec![two_in_sync]);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(30_000);
        let answer = KafkaClient::connect(brokers[0]).await?.call(5, &request).await?;
        ensure!(
            answer.topics.iter().all(|topic| topic.error_code == 0),
            "{answer:?}"
        );
        for broker in brokers {
            wait::until("the topic to be served", READY, async || {
                probe::leaders(broker, name).await
            })
            .await?;
        }
        Ok(())
    }
}
