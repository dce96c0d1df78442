//! A FIFO queue that is used through SQS.

use std::sync::Arc;

use anyhow::{Context, Result};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tidelog_tests::sqs::client::SqsClient;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::tally::{Job, Tally};
use super::{LOCK, Load, PACE};

const QUEUE: &str = "torture.fifo";
const URL: &str = "http://localhost/000000000000/torture.fifo";

pub(super) struct Fifo(Arc<SqsClient>);

impl Fifo {
    pub(super) async fn create(sqs: Arc<SqsClient>) -> Result<Self> {
        // The last check reads the whole log. With a chosen retention, a full disk spares that.
        let attributes = json!({
            "FifoQueue": "true",
            "VisibilityTimeout": LOCK.as_secs().to_string(),
            "MessageRetentionPeriod": "1209600",
        });
        let queue = json!({"QueueName": QUEUE, "Attributes": attributes});
        sqs.call("CreateQueue", &queue).await?;
        Ok(Self(sqs))
    }

    /// Calls a batch action with these messages' receipt handles, and with the fields of `entry`.
    async fn call_for(&self, action: &str, messages: &[Value], entry: Value) -> Result<()> {
        let entries = messages.iter().enumerate().map(|(id, message)| {
            let mut entry = entry.clone();
            entry["Id"] = id.to_string().into();
            entry["ReceiptHandle"] = message["ReceiptHandle"].clone();
            entry
        });
        if !messages.is_empty() {
            let batch = json!({"QueueUrl": URL, "Entries": entries.collect::<Value>()});
            self.0.attempt(action, &batch).await?;
        }
        Ok(())
    }

    /// Deletes the first messages of a response. The others are given back, or left to their locks.
    async fn finish(&self, tally: &Mutex<Tally>, messages: &[Value]) -> Result<()> {
        let deleted = if rand::random_ratio(1, 20) {
            rand::random_range(0..=messages.len())
        } else {
            messages.len()
        };
        let (deleted, rest) = messages.split_at(deleted);
        for message in deleted {
            tally.lock().accepting(placed(message)?.0)?;
        }
        self.call_for("DeleteMessageBatch", deleted, json!({})).await?;
        if rand::random_ratio(1, 5) {
            return Ok(());
        }
        let at_once = json!({"VisibilityTimeout": 0});
        self.call_for("ChangeMessageVisibilityBatch", rest, at_once).await
    }
}

impl Load for Fifo {
    const QUEUE: &str = QUEUE;
    const TOPIC: &str = QUEUE;

    fn is_wanted(_: Job) -> bool {
        true
    }

    fn send(&self, job: Job) -> BoxFuture<'_, Result<Option<u64>>> {
        Box::pin(async move {
            let message = json!({
                "QueueUrl": URL,
                "MessageBody": job.to_string(),
                "MessageGroupId": job.key.to_string(),
                "MessageDeduplicationId": job.to_string(),
            });
            let sent = self.0.attempt("SendMessage", &message).await?;
            sent.as_ref().map(offset_in).transpose()
        })
    }

    fn work<'a>(&'a self, tally: &'a Mutex<Tally>, stop: &'a CancellationToken) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            while stop.run_until_cancelled(sleep(PACE)).await.is_some() {
                let poll = json!({
                    "QueueUrl": URL,
                    "MaxNumberOfMessages": rand::random_range(1..=10),
                    "WaitTimeSeconds": rand::random_range(0..=1),
                    "MessageSystemAttributeNames": ["SequenceNumber"],
                });
                let before = tally.lock().floors();
                let response = self.0.attempt("ReceiveMessage", &poll).await?.unwrap_or_default();
                let messages = response["Messages"].as_array().map_or(&[][..], Vec::as_slice);
                let seen = messages.iter().map(placed).collect::<Result<Vec<_>>>()?;
                tally.lock().received(&before, &seen)?;
                self.finish(tally, messages).await?;
            }
            Ok(())
        })
    }
}

fn placed(message: &Value) -> Result<(Job, u64)> {
    let body = message["Body"].as_str().context("a message has no body")?;
    Ok((body.parse()?, offset_in(&message["Attributes"])?))
}

fn offset_in(fields: &Value) -> Result<u64> {
    let number = fields["SequenceNumber"].as_str();
    let number = number.with_context(|| format!("{fields} has no SequenceNumber"))?;
    Ok(number.parse()?)
}
