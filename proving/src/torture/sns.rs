//! Publishes to a standard and a FIFO topic of SNS, while two subscriptions keep changing.
//!
//! Every confirmed message must reach each queue that it matches, and no other. A FIFO queue must
//! have it once, and in the order of its group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use futures::future::try_join_all;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tidelog_tests::sqs::client::{SqsClient, elements, topic_arn, url};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const STANDARD: &str = "sqs-events";
const FIFO: &str = "sqs-events.fifo";
/// The topic of each group. A group has one publisher, which counts from 0.
const GROUPS: [&str; 4] = [STANDARD, STANDARD, FIFO, FIFO];
const PACE: Duration = Duration::from_millis(400);
/// A message whose attempts took longer may be stored twice: ids count for five minutes, and a
/// paused broker may serve an attempt late.
const MAX_RETRY_TIME: Duration = Duration::from_mins(3);
const SETTLE_TIMEOUT: Duration = Duration::from_mins(4);

const RAW: (&str, &str) = ("RawMessageDelivery", "true");
const IN_BODY: (&str, &str) = ("FilterPolicyScope", "MessageBody");
const EVEN: (&str, &str) = ("FilterPolicy", r#"{"parity":["even"]}"#);
const THIRD: (&str, &str) = ("FilterPolicy", r#"{"rest":{"of3":[{"numeric":["<",1]}]}}"#);
/// None of these changes the matches of [`EVEN`], because bodies have the parity too.
const CHANGES: [(&str, &str); 6] = [
    ("FilterPolicy", r#"{"parity":[{"anything-but":"odd"}]}"#),
    IN_BODY,
    RAW,
    EVEN,
    ("FilterPolicyScope", "MessageAttributes"),
    ("RawMessageDelivery", "false"),
];
const SUBSCRIBERS: [Subscriber; 5] = [
    Subscriber::new(STANDARD, "sqs-all", 1, &[]),
    Subscriber::new(STANDARD, "sqs-even", 2, &[EVEN]),
    Subscriber::new(STANDARD, "sqs-third", 3, &[RAW, IN_BODY, THIRD]),
    Subscriber::new(FIFO, "sqs-all.fifo", 1, &[RAW]),
    Subscriber::new(FIFO, "sqs-even.fifo", 2, &[EVEN]),
];

struct Subscriber {
    topic: &'static str,
    queue: &'static str,
    /// It takes the multiples of this number.
    step: u64,
    attributes: &'static [(&'static str, &'static str)],
}

impl Subscriber {
    const fn new(
        topic: &'static str,
        queue: &'static str,
        step: u64,
        attributes: &'static [(&str, &str)],
    ) -> Self {
        Self {
            topic,
            queue,
            step,
            attributes,
        }
    }

    fn changes(&self) -> bool {
        self.attributes == [EVEN]
    }

    fn takes(&self, (group, number): Id) -> bool {
        GROUPS.get(group) == Some(&self.topic) && number.is_multiple_of(self.step)
    }
}

/// A group, and a number in it.
type Id = (usize, u64);

#[derive(Debug, Clone, Copy, Default)]
pub struct SnsCounts {
    pub confirmed: usize,
    /// Requests that were sent again.
    pub repeated: usize,
    /// Different messages that the queues delivered.
    pub copies: usize,
    pub changes: usize,
}

/// The running load.
pub struct SnsLoad(JoinHandle<Result<SnsCounts>>);

struct Load {
    sqs: Arc<SqsClient>,
    stop: CancellationToken,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    confirmed: BTreeSet<Id>,
    /// The time of the first attempt, unless the message was confirmed in [`MAX_RETRY_TIME`].
    open_since: BTreeMap<Id, Instant>,
    /// The SequenceNumber of each queue's copies. It is null in a standard queue.
    received: BTreeMap<(&'static str, Id), Value>,
    counts: SnsCounts,
}

impl SnsLoad {
    /// Creates the topics and queues, and publishes until `stop` is cancelled.
    pub async fn start(sqs: Arc<SqsClient>, stop: &CancellationToken) -> Result<Self> {
        sqs.sns("CreateTopic", &[("Name", STANDARD)]).await?;
        let fifo = [
            ("Name", FIFO),
            ("Attributes.entry.1.key", "FifoTopic"),
            ("Attributes.entry.1.value", "true"),
        ];
        sqs.sns("CreateTopic", &fifo).await?;
        let mut changing = Vec::new();
        for one in &SUBSCRIBERS {
            let mut attributes = json!({"VisibilityTimeout": "5", "MessageRetentionPeriod": "1209600"});
            if one.topic == FIFO {
                attributes["FifoQueue"] = "true".into();
            }
            sqs.call(
                "CreateQueue",
                &json!({"QueueName": one.queue, "Attributes": attributes}),
            )
            .await?;
            let arn = sqs.subscribe(one.topic, one.queue, one.attributes).await?;
            changing.extend(one.changes().then_some(arn));
        }
        let load = Load {
            sqs,
            stop: stop.clone(),
            tally: Mutex::default(),
        };
        Ok(Self(tokio::spawn(async move {
            load.run(&changing).await.context("the load of SNS")
        })))
    }

    /// Waits until a check fails.
    pub async fn failed(&mut self) -> Error {
        self.settle()
            .await
            .err()
            .unwrap_or_else(|| anyhow!("the load of SNS ended early"))
    }

    /// Waits for the last checks after `stop` was cancelled.
    pub async fn settle(&mut self) -> Result<SnsCounts> {
        (&mut self.0).await?
    }
}

impl Load {
    async fn run(&self, changing: &[String]) -> Result<SnsCounts> {
        let main = async {
            let publishers = try_join_all((0..GROUPS.len()).map(|group| self.publish(group)));
            tokio::try_join!(publishers, self.change(changing))?;
            // A copy too many may stand behind the last one that is due.
            while !self.tally.lock().missing().is_empty() || !self.are_queues_empty().await? {
                sleep(PACE).await;
            }
            Ok(self.tally.lock().counts)
        };
        let too_late = async {
            self.stop.cancelled().await;
            sleep(SETTLE_TIMEOUT).await;
        };
        tokio::select! {
            counts = main => counts,
            Err(error) = try_join_all(SUBSCRIBERS.iter().map(|one| self.work(one))) => Err(error),
            () = too_late => bail!("it does not finish; the queues lack {:?}", self.tally.lock().missing()),
        }
    }

    /// Repeats each message until it is confirmed, and some of the FIFO topic's once more.
    async fn publish(&self, group: usize) -> Result<()> {
        let mut next = 0;
        while self.stop.run_until_cancelled(sleep(PACE)).await.is_some() {
            let count = if rand::random() {
                1
            } else {
                rand::random_range(2..=5)
            };
            let ids: Vec<_> = (next..next + count).map(|number| (group, number)).collect();
            let (began, mut open) = (Instant::now(), ids.clone());
            next += count;
            self.tally
                .lock()
                .open_since
                .extend(ids.iter().map(|id| (*id, began)));
            self.attempt(&mut open).await?;
            while !open.is_empty() {
                sleep(PACE).await;
                self.tally.lock().counts.repeated += 1;
                self.attempt(&mut open).await?;
            }
            if GROUPS[group] == FIFO && rand::random_ratio(1, 10) {
                self.tally.lock().counts.repeated += 1;
                self.attempt(&mut ids.clone()).await?;
            }
            let mut tally = self.tally.lock();
            if began.elapsed() < MAX_RETRY_TIME {
                tally.open_since.retain(|id, _| !ids.contains(id));
            }
            tally.counts.confirmed += ids.len();
            tally.confirmed.extend(ids);
        }
        Ok(())
    }

    /// Publishes messages of one group, and removes those that are confirmed.
    async fn attempt(&self, open: &mut Vec<Id>) -> Result<()> {
        let (topic, is_batch) = (GROUPS[open[0].0], open.len() > 1);
        let mut form = vec![("TopicArn".to_owned(), topic_arn(topic))];
        for (at, id) in (1..).zip(open.iter()) {
            let mut fields = fields_of(*id);
            let mut prefix = String::new();
            if is_batch {
                prefix = format!("PublishBatchRequestEntries.member.{at}.");
                fields.push(("Id", id.1.to_string()));
            }
            form.extend(
                fields
                    .into_iter()
                    .map(|(name, text)| ([&prefix, name].concat(), text)),
            );
        }
        let form: Vec<_> = form.iter().map(|(name, text)| (&**name, &**text)).collect();
        let action = if is_batch { "PublishBatch" } else { "Publish" };
        if let Some(xml) = self.sqs.sns_attempt(action, &form).await? {
            ensure!(
                !elements(&xml, "SenderFault").contains(&"true"),
                "an entry is refused: {xml}"
            );
            let successful = elements(&xml, "Successful").concat();
            open.retain(|id| is_batch && !elements(&successful, "Id").contains(&&*id.1.to_string()));
        }
        Ok(())
    }

    async fn change(&self, subscriptions: &[String]) -> Result<()> {
        for (name, text) in CHANGES.into_iter().cycle() {
            for arn in subscriptions {
                if self.stop.run_until_cancelled(sleep(PACE)).await.is_none() {
                    return Ok(());
                }
                let form = [
                    ("SubscriptionArn", &**arn),
                    ("AttributeName", name),
                    ("AttributeValue", text),
                ];
                let response = self.sqs.sns_attempt("SetSubscriptionAttributes", &form).await?;
                self.tally.lock().counts.changes += usize::from(response.is_some());
            }
        }
        Ok(())
    }

    async fn work(&self, subscriber: &Subscriber) -> Result<()> {
        let queue = url(subscriber.queue);
        let poll = json!({
            "QueueUrl": queue,
            "MaxNumberOfMessages": 10,
            "MessageSystemAttributeNames": ["SequenceNumber"],
        });
        loop {
            let response = self
                .sqs
                .attempt("ReceiveMessage", &poll)
                .await?
                .unwrap_or_default();
            let mut entries = Vec::new();
            for message in response["Messages"].as_array().into_iter().flatten() {
                let noted = self.tally.lock().note(subscriber, message);
                noted.with_context(|| format!("queue {} delivered {message}", subscriber.queue))?;
                entries.push(
                    json!({"Id": entries.len().to_string(), "ReceiptHandle": message["ReceiptHandle"]}),
                );
            }
            if !entries.is_empty() {
                let batch = json!({"QueueUrl": queue, "Entries": entries});
                self.sqs.attempt("DeleteMessageBatch", &batch).await?;
            }
            if entries.len() < 10 {
                sleep(PACE).await;
            }
        }
    }

    async fn are_queues_empty(&self) -> Result<bool> {
        let names = [
            "ApproximateNumberOfMessages",
            "ApproximateNumberOfMessagesNotVisible",
        ];
        for one in &SUBSCRIBERS {
            let request = json!({"QueueUrl": url(one.queue), "AttributeNames": names});
            let response = self.sqs.call("GetQueueAttributes", &request).await?;
            if names.iter().any(|name| response["Attributes"][name] != "0") {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn fields_of(id @ (group, number): Id) -> Vec<(&'static str, String)> {
    let parity = if number.is_multiple_of(2) { "even" } else { "odd" };
    let body = json!({"id": id, "parity": parity, "rest": {"of3": number % 3}});
    let mut fields = vec![
        ("Message", body.to_string()),
        ("MessageAttributes.entry.1.Name", "parity".to_owned()),
        ("MessageAttributes.entry.1.Value.DataType", "String".to_owned()),
        ("MessageAttributes.entry.1.Value.StringValue", parity.to_owned()),
    ];
    if GROUPS[group] == FIFO {
        fields.push(("MessageGroupId", group.to_string()));
        fields.push(("MessageDeduplicationId", format!("{group}-{number}")));
    }
    fields
}

impl Tally {
    fn note(&mut self, subscriber: &Subscriber, message: &Value) -> Result<()> {
        let outer: Value = serde_json::from_str(message["Body"].as_str().unwrap_or_default())?;
        let inner: Option<Value> = outer["Message"].as_str().map(serde_json::from_str).transpose()?;
        let is_in_form = inner.is_none() == subscriber.attributes.contains(&RAW);
        ensure!(
            is_in_form || subscriber.changes(),
            "the message has the wrong form"
        );
        let id @ (group, number): Id = serde_json::from_value(inner.unwrap_or(outer)["id"].take())?;
        ensure!(subscriber.takes(id), "the message does not match");
        let place = &message["Attributes"]["SequenceNumber"];
        if subscriber.topic == FIFO {
            ensure!(place.is_string(), "the message has no SequenceNumber");
            if let Some(earlier) = number.checked_sub(subscriber.step) {
                let is_in_order = self.received.contains_key(&(subscriber.queue, (group, earlier)));
                ensure!(is_in_order, "message {earlier} of its group is lost or overtaken");
            }
        }
        let first = self
            .received
            .entry((subscriber.queue, id))
            .or_insert_with(|| place.clone());
        let may_repeat = self
            .open_since
            .get(&id)
            .is_some_and(|began| began.elapsed() >= MAX_RETRY_TIME);
        ensure!(
            first == place || may_repeat,
            "the queue has the message at {first} too"
        );
        self.counts.copies = self.received.len();
        Ok(())
    }

    /// Returns the first copies that are due, and were not received.
    fn missing(&self) -> Vec<(&'static str, Id)> {
        let due = self.confirmed.iter().flat_map(|id| {
            let takers = SUBSCRIBERS.iter().filter(|one| one.takes(*id));
            takers.map(|one| (one.queue, *id))
        });
        due.filter(|copy| !self.received.contains_key(copy))
            .take(20)
            .collect()
    }
}
