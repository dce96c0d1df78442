//! Steps that make dead letters, and move them back.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_client::queue::Outcome;
use tidelog_client::{Client, Record};
use tidelog_toolkit::admin::{AdminExt as _, dead_letters_to};

use super::{HOUR, Queue, TIMEOUT};
use crate::sqs::client::{SqsClient, arn};
use crate::wait;

impl Queue {
    /// Creates a queue whose dead letters go to `NAME-dead`.
    pub async fn with_letters(client: &Client, name: &'static str, configs: &[(&str, &str)]) -> Result<Self> {
        let queue = Self::create(client, name, configs).await?;
        let change = dead_letters_to(format!("{name}-dead"));
        queue.admin.tools().alter_queue(name, change).await?;
        Ok(queue)
    }

    pub fn record(&self, value: &'static str) -> Record {
        Record::to(self.name).key(value).value(value)
    }

    /// Sends a record, and makes a dead letter of it.
    pub async fn kill(&self, record: Record) -> Result<()> {
        self.producer.send(record).await?;
        let (message, reason) = (self.next(HOUR).await?, String::new());
        self.acknowledge(&message.receipt, Outcome::Reject { reason })
            .await?;
        self.until_counts([0; 4]).await
    }

    pub async fn end_of(&self, topic: &str) -> Result<u64> {
        let end = self.admin.describe_topic(topic).await?.partitions[0].high_watermark;
        end.context("the leader did not answer")
    }

    /// Runs SQS's move task, and returns it once it has ended.
    pub async fn move_back(&self, sqs: &SqsClient) -> Result<Value> {
        let source = json!({"SourceArn": arn(&format!("{}-dead", self.name))});
        sqs.call("StartMessageMoveTask", &source).await?;
        wait::until("the move task's end", TIMEOUT, async || {
            let task = sqs.call("ListMessageMoveTasks", &source).await?["Results"][0].take();
            ensure!(task["Status"] != "RUNNING", "{task}");
            Ok(task)
        })
        .await
    }
}
