//! A queue on the topic under load. Its workers poll, and accept, release, reject, renew and drop
//! their records. Now and then an operator peeks and frees their locks. The checker judges what the
//! workers see.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use tidelog_client::queue::{Acknowledgement, QueueMessage, ReceiveOptions};
use tidelog_client::{Admin, Client, NewQueue, OffsetAt};
use tidelog_history::EventKind;
use tidelog_history::event::{self, CommitResult, Outcome, Place, QueueEvent, QueueRules, Request, Session};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::Offset;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::recorder::Recorder;
use super::senders::number_of;
use super::{PARTITIONS, TOPIC, Topic};

const QUEUE: &str = "torture-queue";
const DEAD_LETTERS: &str = "torture-dead";
const WORKERS: u64 = 4;
const DELIVERY_LIMIT: u32 = 3;
const LOCK: Duration = Duration::from_secs(5);
const DELAY: Duration = Duration::from_millis(500);
/// Pause of a worker after each poll, which leaves processor time to the brokers.
const PACE: Duration = Duration::from_millis(50);
/// Time for working off the backlog of the last fault.
const TIMEOUT: Duration = Duration::from_mins(3);

/// The running workers.
pub struct Workers {
    shared: Arc<Shared>,
    tasks: JoinSet<Result<()>>,
    stop: CancellationToken,
}

struct Shared {
    client: Client,
    topic: Topic,
    recorder: Recorder,
    deliveries: AtomicU64,
}

/// The numbers of deliveries and of dead letters in a run.
#[derive(Debug, Clone, Copy)]
pub struct QueueCounts {
    pub deliveries: u64,
    pub dead_letters: u64,
}

fn queue_event(event: QueueEvent) -> EventKind {
    EventKind::Queue {
        queue: QUEUE.into(),
        event: Box::new(event),
    }
}

/// Waits until a queue is empty.
pub(super) async fn wait_worked_off(admin: Admin, name: &str) -> Result<()> {
    // A probe that borrows cannot run in a task.
    let name = name.to_owned();
    wait::until("the queue to be worked off", TIMEOUT, move || {
        let (admin, name) = (admin.clone(), name.clone());
        async move {
            let queue = admin.tools().queue_summary(&name).await?;
            let counts = queue.counts.context("the coordinator did not answer")?;
            let open = counts.available + counts.acquired + counts.delayed + counts.dead;
            ensure!(
                open == 0 && queue.hindrance.is_none(),
                "it has {counts:?}, {:?}",
                queue.hindrance
            );
            Ok(())
        }
    })
    .await
}

impl Workers {
    /// Creates the queue and starts its workers. The topic must still be empty.
    pub async fn start(client: &Client, topic: &Topic, recorder: &Recorder, seed: u64) -> Result<Self> {
        recorder.note(queue_event(QueueEvent::Declared(QueueRules {
            delivery_limit: Some(DELIVERY_LIMIT),
            holds_retention: true,
            has_dead_letter_topic: true,
            ..QueueRules::default()
        })));
        let queue = NewQueue::new(QUEUE, [TOPIC])
            .config("share.delivery.count.limit", DELIVERY_LIMIT.to_string())
            // By the producers' wrong clocks, records would expire at once, or wait for days.
            .config("share.message.ttl.ms", "86400000")
            .config("share.delay.ms", "1")
            .dead_letters(DEAD_LETTERS);
        client
            .admin()
            .create_queue(queue)
            .await
            .context("creating the queue")?;
        let shared = Arc::new(Shared {
            client: client.clone(),
            topic: topic.clone(),
            recorder: recorder.clone(),
            deliveries: AtomicU64::new(0),
        });
        for partition in 0..PARTITIONS {
            shared.note(QueueEvent::Started(shared.place(partition, 0)));
        }
        let (mut tasks, stop) = (JoinSet::new(), CancellationToken::new());
        for number in 0..WORKERS {
            let random = StdRng::seed_from_u64(seed.wrapping_add(number));
            tasks.spawn(Arc::clone(&shared).work(random, stop.clone()));
        }
        Ok(Self { shared, tasks, stop })
    }

    /// Waits until the queue is empty, and reads its dead letters. The topic must have been read to
    /// its end.
    pub async fn settle(&mut self) -> Result<QueueCounts> {
        wait_worked_off(self.shared.client.admin(), QUEUE).await?;
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        let dead_letters = self.shared.read_dead_letters().await?;
        self.shared.note(QueueEvent::Settled {
            dead: Vec::new(),
            unfinished: Vec::new(),
        });
        Ok(QueueCounts {
            deliveries: self.shared.deliveries.load(Ordering::Relaxed),
            dead_letters,
        })
    }
}

impl Shared {
    fn note(&self, event: QueueEvent) {
        self.recorder.note(queue_event(event));
    }

    fn place(&self, partition: u32, offset: u64) -> Place {
        Place {
            partition: self.topic.named(partition),
            offset: Offset(offset),
        }
    }

    async fn work(self: Arc<Self>, mut random: StdRng, stop: CancellationToken) -> Result<()> {
        let mut options = ReceiveOptions::default();
        (options.max_messages, options.wait, options.lock) = (200, Duration::from_secs(1), Some(LOCK));
        while !stop.is_cancelled() {
            let request = self.recorder.note_request(|request| {
                let (session, lock) = (Session(request.0), LOCK);
                queue_event(QueueEvent::ReceiveBegan {
                    request,
                    session,
                    lock,
                })
            });
            // With a name for each poll, a late request to free its locks cannot reach later ones.
            options.worker = format!("poll-{}", request.0);
            let received = self.client.admin().receive(QUEUE, &options).await;
            let received = received.map_or_default(|received| received.messages);
            let seen = received.iter().map(|message| {
                Ok(event::QueueMessage {
                    place: self.place(message.record.partition, message.record.offset),
                    value: number_of(message.record.value.as_ref())?,
                    delivery: message.delivery,
                })
            });
            let messages = seen.collect::<Result<_>>()?;
            self.note(QueueEvent::Received { request, messages });
            self.deliveries
                .fetch_add(received.len() as u64, Ordering::Relaxed);
            if !received.is_empty() && random.random_range(0..50) == 0 {
                self.peek_and_free(request, &options.worker, &received).await;
                continue;
            }
            let verdicts: Vec<_> = received
                .iter()
                .filter_map(|message| Some((message, verdict(&mut random)?)))
                .collect();
            self.acknowledge(request, &verdicts).await;
            let renewed = verdicts
                .iter()
                .filter(|(_, outcome)| matches!(outcome, Outcome::Renew(_)));
            let accepts: Vec<_> = renewed.map(|(message, _)| (*message, Outcome::Accept)).collect();
            self.acknowledge(request, &accepts).await;
            tokio::time::sleep(PACE).await;
        }
        Ok(())
    }

    fn note_began(&self, receipt: Request, message: &QueueMessage, outcome: Outcome) -> Request {
        let place = self.place(message.record.partition, message.record.offset);
        self.recorder.note_request(|request| {
            queue_event(QueueEvent::AcknowledgeBegan {
                request,
                receipt,
                place,
                outcome,
            })
        })
    }

    /// To the checker, a freed lock is a release with an unknown result, and a peek is nothing. It
    /// thus notices if either ends another poll's lock, or loses a record.
    async fn peek_and_free(&self, receipt: Request, worker: &str, held: &[QueueMessage]) {
        let (admin, release) = (self.client.admin(), Outcome::Release(Duration::ZERO));
        // Both calls may fail during a fault. The locks then end in time.
        let _ = admin.tools().peek(QUEUE, &[], None).await;
        let requests: Vec<_> = held
            .iter()
            .map(|message| self.note_began(receipt, message, release))
            .collect();
        let _ = admin.tools().free_locks(QUEUE, worker).await;
        for request in requests {
            let result = CommitResult::Unknown;
            self.note(QueueEvent::AcknowledgeEnded { request, result });
        }
    }

    async fn acknowledge(&self, receipt: Request, verdicts: &[(&QueueMessage, Outcome)]) {
        let (mut requests, mut all) = (Vec::new(), Vec::new());
        for &(message, outcome) in verdicts {
            requests.push(self.note_began(receipt, message, outcome));
            all.push(Acknowledgement {
                receipt: message.receipt.clone(),
                outcome: for_client(outcome),
            });
        }
        let results = self
            .client
            .admin()
            .acknowledge(Some(QUEUE), &all)
            .await
            .unwrap_or_default();
        for (index, request) in requests.into_iter().enumerate() {
            // The client repeats a request, so even a refused one may have taken effect before.
            let result = match results.get(index) {
                Some(Ok(())) => CommitResult::Acknowledged,
                _ => CommitResult::Unknown,
            };
            self.note(QueueEvent::AcknowledgeEnded { request, result });
        }
    }

    /// Reports the original of each dead letter, and returns their number.
    async fn read_dead_letters(&self) -> Result<u64> {
        let mut consumer = self
            .client
            .consumer()
            .topic(DEAD_LETTERS, OffsetAt::Earliest)
            .build()
            .await?;
        let (ends, mut count) = (consumer.end_offsets().await?, 0);
        while let Some(letter) = tokio::time::timeout(TIMEOUT, consumer.recv_until(&ends)).await?? {
            let number = |name: &str| {
                let header = letter.headers.iter().find(|header| header.key == name.as_bytes());
                let value = header.and_then(|header| header.value);
                let value = value.with_context(|| format!("a dead letter lacks {name}"))?;
                anyhow::Ok(std::str::from_utf8(value)?.parse::<u64>()?)
            };
            ensure!(number("__dlq.errors.delivery.count")? > 0, "a record has expired");
            let partition = number("__dlq.errors.partition")? as u32;
            self.note(QueueEvent::DeadLetterRead(
                self.place(partition, number("__dlq.errors.offset")?),
            ));
            count += 1;
        }
        Ok(count)
    }
}

/// Draws a worker's verdict. `None` lets the lock end.
fn verdict(random: &mut StdRng) -> Option<Outcome> {
    Some(match random.random_range(0..100) {
        0 => return None,
        1 => Outcome::Reject,
        2 => Outcome::Unused,
        3 => Outcome::Renew(LOCK),
        4..7 => Outcome::Release(DELAY),
        7..10 => Outcome::Release(Duration::ZERO),
        _ => Outcome::Accept,
    })
}

fn for_client(outcome: Outcome) -> tidelog_client::queue::Outcome {
    let reason = String::new();
    match outcome {
        Outcome::Accept => tidelog_client::queue::Outcome::Accept,
        Outcome::Release(delay) => tidelog_client::queue::Outcome::Release {
            delay: Some(delay),
            reason,
        },
        Outcome::Reject => tidelog_client::queue::Outcome::Reject { reason },
        Outcome::Renew(lock) => tidelog_client::queue::Outcome::Renew { lock: Some(lock) },
        Outcome::Unused => tidelog_client::queue::Outcome::Unused,
    }
}
