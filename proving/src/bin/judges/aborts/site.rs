//! A single broker, of Tidelog or of Kafka.

use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{CreateTopicsRequest, ListOffsetsRequest, TopicName};
use tidelog_tests::kafka::KafkaClient;

use crate::jvm;

/// Time allowed for any one step.
pub(super) const TIMEOUT: Duration = Duration::from_mins(2);

pub(super) struct Site {
    pub(super) name: &'static str,
    pub(super) address: String,
}

impl Site {
    /// Creates a topic of one partition, and waits for its leader.
    pub(super) async fn create(&self, topic: &str) -> Result<()> {
        let new = CreatableTopic::default()
            .with_name(TopicName(topic.to_owned().into()))
            .with_num_partitions(1)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![new]);
        let response = KafkaClient::connect(&self.address)
            .await?
            .call(5, &request)
            .await?;
        ensure!(response.topics[0].error_code == 0, "{response:?}");
        self.until_stable(topic, 0).await
    }

    /// Waits until a topic's stable offset has reached `offset`.
    pub(super) async fn until_stable(&self, topic: &str, offset: i64) -> Result<()> {
        let latest = ListOffsetsPartition::default().with_timestamp(-1);
        let of_topic = ListOffsetsTopic::default()
            .with_name(TopicName(topic.to_owned().into()))
            .with_partitions(vec![latest]);
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_isolation_level(1)
            .with_topics(vec![of_topic]);
        let mut client = KafkaClient::connect(&self.address).await?;
        jvm::until(
            &format!("offset {offset} of {topic} at {}", self.name),
            TIMEOUT,
            async || {
                let response = client.call(5, &request).await?;
                ensure!(response.topics[0].partitions[0].offset >= offset, "{response:?}");
                Ok(())
            },
        )
        .await
    }
}
