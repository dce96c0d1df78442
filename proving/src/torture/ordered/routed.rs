//! A queue with a subject filter, priorities and fair shares, which is used through Tidelog's
//! client. Its workers hold streams.

use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tidelog_client::{Client, NewQueue, NewTopic, Producer, Record};
use tokio_util::sync::CancellationToken;

use super::tally::{Job, Tally};
use super::{LOCK, Load, WINDOW, job_in};
use crate::torture::BROKERS;

const PATTERNS: &str = "order.*.eu,refund.#";
/// The subjects in turn, each with true if it matches the patterns.
const SUBJECTS: [(&str, bool); 5] = [
    ("order.books.eu", true),
    ("order.books.us", false),
    ("refund", true),
    ("order.eu", false),
    ("refund.books.us", true),
];
const MAX_PRIORITY: usize = 3;
/// Time for which the producer retries by itself. It is shorter than many faults, so that the
/// sender also repeats ids.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);
const DELAY: Duration = Duration::from_millis(500);

pub(super) struct RoutedQueue {
    client: Client,
    producer: Producer,
}

impl RoutedQueue {
    pub(super) async fn create(client: &Client) -> Result<Self> {
        let topic = NewTopic::new(Self::TOPIC)
            .partitions(2)
            .replication_factor(BROKERS)
            .config("message.id.window.ms", WINDOW.as_millis().to_string());
        client.admin().create_topic(topic).await?;
        let queue = NewQueue::new(Self::QUEUE, [Self::TOPIC])
            .config("share.filter.subjects", PATTERNS)
            .config("share.order", "key")
            .config("share.priority.max", MAX_PRIORITY.to_string())
            .config("share.fair", "header:tenant")
            .config("share.delivery.count.limit", "-1");
        client.admin().create_queue(queue).await?;
        let producer = client.producer().delivery_timeout(DELIVERY_TIMEOUT);
        Ok(Self {
            client: client.clone(),
            producer: producer.build().await?,
        })
    }
}

const fn subject(job: Job) -> (&'static str, bool) {
    SUBJECTS[(job.key + job.number) % SUBJECTS.len()]
}

impl Load for RoutedQueue {
    const QUEUE: &str = "torture-routed";
    const TOPIC: &str = "torture-subjects";

    fn is_wanted(job: Job) -> bool {
        subject(job).1
    }

    fn send(&self, job: Job) -> BoxFuture<'_, Result<Option<u64>>> {
        Box::pin(async move {
            // Priorities and tenants vary within a key, so both would break its order if they
            // could.
            let record = Record::to(Self::TOPIC)
                .key(job.key.to_string())
                .value(job.to_string())
                .message_id(job.to_string())
                .header("tidelog.subject", subject(job).0)
                .header("tidelog.priority", (job.number % (MAX_PRIORITY + 1)).to_string())
                .header("tenant", (job.number % 3).to_string());
            let sent = self.producer.send_once(record).await;
            Ok(sent.ok().map(|sent| sent.stored.offset))
        })
    }

    fn work<'a>(&'a self, tally: &'a Mutex<Tally>, stop: &'a CancellationToken) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // Without a prefetch, a message is granted only after the worker has asked for it.
            let worker = self.client.queue(Self::QUEUE).lock(LOCK).build().await?;
            loop {
                let before = tally.lock().floors();
                let Some(message) = stop.run_until_cancelled(worker.recv()).await.transpose()? else {
                    return Ok(());
                };
                let job = job_in(message.value.as_deref())?;
                tally.lock().received(&before, &[(job, message.offset)])?;
                let confirmation = match rand::random_range(0..50) {
                    0 => message.release_after(DELAY),
                    1 => message.release_unused(),
                    2 => message.release(),
                    _ => {
                        tally.lock().accepting(job)?;
                        message.accept()
                    }
                };
                // After an error the message is finished, or comes again.
                let _ = confirmation.await;
            }
        })
    }
}
