//! A FIFO queue that is used through SQS's JSON protocol. Each request goes to a random broker.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tidelog_client::Client;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::request::{Key, request, status_and_body};
use super::tally::{Job, Tally};
use super::{LOCK, Load, PACE};
use crate::cluster::Cluster;
use crate::ports::{self, ReservedPort};
use crate::secure;
use crate::torture::BROKERS;
use crate::torture::security::Security;

const QUEUE: &str = "torture.fifo";
const URL: &str = "http://localhost/000000000000/torture.fifo";
const USER: &str = "sqs";
/// Timeout of a request. It is shorter than many faults, so that a paused broker later serves
/// requests that were repeated at another.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The ports of the brokers' SQS listeners.
pub struct SqsPorts(Vec<ReservedPort>);

impl SqsPorts {
    /// Gives each broker a listener that keeps its port across restarts.
    pub fn open(cluster: &mut Cluster) -> Result<Self> {
        let ports = (1..=BROKERS).map(|id| {
            let port = ports::reserve()?;
            let address = format!("127.0.0.1:{}", port.get());
            cluster.broker(id).set_env("TIDELOG__LISTENERS__SQS", address);
            Ok(port)
        });
        ports.collect::<Result<_>>().map(Self)
    }
}

pub(super) struct Fifo {
    ports: SqsPorts,
    key: Option<Key>,
}

impl Fifo {
    /// Creates the queue and, if clients log in, a user with an access key.
    pub(super) async fn create(
        cluster: &Cluster,
        operator: &Client,
        ports: SqsPorts,
        security: Security,
    ) -> Result<Self> {
        let mut fifo = Self { ports, key: None };
        if security.has_logins() {
            let (topic, group) = (format!("topic:{QUEUE}"), format!("group:{QUEUE}"));
            secure::create_user(cluster, USER, &[("all", &topic), ("all", &group)])?;
            let (admin, lifetime) = (operator.admin(), Duration::from_hours(48));
            let created = admin.create_access_key(USER, lifetime, "").await?;
            fifo.key = Some(Key {
                id: created.listing.id,
                secret: created.secret.expose().to_owned(),
            });
        }
        let attributes = json!({"FifoQueue": "true", "VisibilityTimeout": LOCK.as_secs().to_string()});
        let queue = json!({"QueueName": QUEUE, "Attributes": attributes});
        for _ in 0..10 {
            if fifo.call("CreateQueue", &queue).await?.is_some() {
                return Ok(fifo);
            }
            sleep(TIMEOUT).await;
        }
        anyhow::bail!("no broker creates {QUEUE}")
    }

    /// Makes one attempt. Returns `None` after an error that SDKs retry, and fails after any other.
    async fn call(&self, action: &str, body: &Value) -> Result<Option<Value>> {
        let port = self.ports.0[rand::random_range(0..self.ports.0.len())].get();
        let exchange = async {
            let mut socket = TcpStream::connect(("127.0.0.1", port)).await?;
            let request = request(self.key.as_ref(), action, body);
            socket.write_all(request.as_bytes()).await?;
            let mut response = String::new();
            socket.read_to_string(&mut response).await?;
            std::io::Result::Ok(response)
        };
        let Ok(Ok(response)) = timeout(TIMEOUT, exchange).await else {
            return Ok(None);
        };
        let Some((status, body)) = status_and_body(&response).filter(|(status, _)| *status < 500) else {
            return Ok(None);
        };
        ensure!(status == 200, "{action} at port {port} gets {status}: {body}");
        // A broker that is killed may leave a part of the body.
        Ok(serde_json::from_str(body).ok())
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
            self.call(action, &batch).await?;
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
            let sent = self.call("SendMessage", &message).await?;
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
                let response = self.call("ReceiveMessage", &poll).await?.unwrap_or_default();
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
