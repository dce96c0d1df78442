//! Idempotent producers of numbered records, using Tidelog's own client or librdkafka.

mod any_producer;
mod recovery;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use parking_lot::Mutex;
use tidelog_history::EventKind;
use tidelog_history::event::{SendId, Sender, Value};
use tidelog_types::{LeaderEpoch, Offset};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::recorder::Recorder;
use super::{ByKind, Clients, Kind, PARTITIONS, Topic};
use any_producer::{AnyProducer, SendOutcome};
pub use recovery::Recovery;

/// The epoch recorded for all acknowledgements and end-offset queries of Tidelog's client. One
/// client does both, and sends the newest epoch that it knows without exposing it. So every end
/// offset that it gets must cover all records acknowledged to it.
pub const EPOCH: LeaderEpoch = LeaderEpoch(0);
/// The epoch recorded for acknowledgements to librdkafka, which neither exposes its epoch nor
/// shares it with other clients. No end-offset query carries this epoch.
const UNKNOWN_EPOCH: LeaderEpoch = LeaderEpoch(u32::MAX);
/// The client of each producer.
const SENDERS: [Kind; 3] = [Kind::Tidelog, Kind::Tidelog, Kind::Librdkafka];
/// Time between two records of a producer.
const PACE: Duration = Duration::from_millis(4);
/// Maximum number of records per producer without an outcome.
const MAX_OPEN: usize = 2_000;
/// Time for which a record is retried.
const DELIVERY_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum size of a value, in bytes.
const MAX_VALUE: usize = 2_000;

/// The running producers.
pub struct Senders {
    tasks: JoinSet<Result<()>>,
    shared: Arc<Shared>,
}

struct Shared {
    topic: Topic,
    recorder: Recorder,
    next_value: AtomicU64,
    next_sender: AtomicU32,
    acknowledged: Mutex<ByKind>,
    unknown: AtomicUsize,
    recovery: Arc<Recovery>,
}

impl Senders {
    /// Starts the producers, which run until `stop` is cancelled.
    pub fn start(clients: &Clients, topic: &Topic, recorder: &Recorder, stop: &CancellationToken) -> Self {
        let shared = Arc::new(Shared {
            topic: topic.clone(),
            recorder: recorder.clone(),
            next_value: AtomicU64::new(1),
            next_sender: AtomicU32::new(1),
            acknowledged: Mutex::default(),
            unknown: AtomicUsize::default(),
            recovery: Arc::default(),
        });
        let mut tasks = JoinSet::new();
        for kind in SENDERS {
            tasks.spawn(send(kind, clients.clone(), Arc::clone(&shared), stop.clone()));
        }
        Self { tasks, shared }
    }

    /// Returns the tracker of recovery times.
    pub fn recovery(&self) -> &Arc<Recovery> {
        &self.shared.recovery
    }

    /// Returns the number of acknowledged records, and the number with an unknown outcome.
    pub fn counts(&self) -> (ByKind, usize) {
        let acknowledged = self.shared.acknowledged.lock().clone();
        (acknowledged, self.shared.unknown.load(Ordering::Relaxed))
    }

    /// Waits until every record has an outcome, after `stop` was cancelled.
    pub async fn done(&mut self) -> Result<()> {
        while let Some(done) = self.tasks.join_next().await {
            done??;
        }
        Ok(())
    }
}

/// Sends records, and replaces the producer whenever it fails permanently.
async fn send(kind: Kind, clients: Clients, shared: Arc<Shared>, stop: CancellationToken) -> Result<()> {
    let room = Arc::new(Semaphore::new(MAX_OPEN));
    while !stop.is_cancelled() {
        let mut producer = AnyProducer::start(kind, &clients).await?;
        send_with(&mut producer, kind, &shared, &room, &stop).await?;
        producer.close().await?;
    }
    let _all = room.acquire_many(MAX_OPEN as u32).await?;
    Ok(())
}

async fn send_with(
    producer: &mut AnyProducer,
    kind: Kind,
    shared: &Arc<Shared>,
    room: &Arc<Semaphore>,
    stop: &CancellationToken,
) -> Result<()> {
    let sender = Sender(shared.next_sender.fetch_add(1, Ordering::Relaxed));
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut partition = sender.0 % PARTITIONS;
    loop {
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            _ = pace.tick() => {}
        }
        let permit = Arc::clone(room).acquire_owned().await?;
        partition = (partition + 1) % PARTITIONS;
        let number = shared.next_value.fetch_add(1, Ordering::Relaxed);
        let sent = SentRecord {
            id: SendId(number),
            partition,
            at: Instant::now(),
            kind,
        };
        shared.recorder.note(EventKind::SendBegan {
            sender,
            send: sent.id,
            partition: shared.topic.named(partition),
            values: vec![Value(number)],
            idempotent: true,
        });
        match producer.send(partition, number, value(number)).await {
            Ok(outcome) => {
                let shared = Arc::clone(shared);
                tokio::spawn(async move {
                    shared.ended(sent, outcome.await);
                    drop(permit);
                });
            }
            Err(outcome) => {
                shared.ended(sent, outcome);
                return Ok(());
            }
        }
    }
}

fn value(number: u64) -> Bytes {
    let mut value = number.to_be_bytes().to_vec();
    // Vary the size, based only on the record's number.
    value.resize(
        8 + (number.wrapping_mul(2_654_435_761) as usize) % MAX_VALUE,
        b'.',
    );
    value.into()
}

/// Extracts the number from a record's value.
pub fn number_of(value: Option<&Bytes>) -> Result<Value> {
    let bytes = value.and_then(|value| value.first_chunk::<8>());
    Ok(Value(u64::from_be_bytes(
        *bytes.context("a record that nobody sent: it has no number")?,
    )))
}

struct SentRecord {
    id: SendId,
    partition: u32,
    at: Instant,
    kind: Kind,
}

impl Shared {
    fn ended(&self, sent: SentRecord, outcome: SendOutcome) {
        let send = sent.id;
        self.recorder.note(match outcome {
            SendOutcome::Acknowledged(offset) => EventKind::SendAcknowledged {
                send,
                base_offset: Offset(offset),
                leader_epoch: match sent.kind {
                    Kind::Tidelog => EPOCH,
                    Kind::Librdkafka => UNKNOWN_EPOCH,
                },
            },
            SendOutcome::Refused => EventKind::SendRefused { send },
            SendOutcome::Unknown => EventKind::SendUnknown { send },
        });
        match outcome {
            SendOutcome::Acknowledged(_) => {
                *self.acknowledged.lock().entry(sent.kind).or_default() += 1;
                self.recovery.acknowledged(sent.partition, sent.at);
            }
            SendOutcome::Refused => {}
            SendOutcome::Unknown => {
                self.unknown.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}
