//! A common interface for the two kinds of idempotent producer.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tidelog_client::{Error, Producer, Record};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::DELIVERY_TIMEOUT;
use crate::torture::librdkafka::{ProcessInput, ProcessOutput, numbers};
use crate::torture::{Clients, Kind, TOPIC};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// The errors of a producer's clock, which take turns. The last one leads to a time before 1970.
const CLOCK_ERRORS_MS: [i64; 4] = [0, -2 * DAY_MS, 2 * DAY_MS, -40_000 * DAY_MS];

/// The outcome of a send.
#[derive(Debug, Clone, Copy)]
pub(super) enum SendOutcome {
    /// The record is stored at this offset.
    Acknowledged(u64),
    /// No attempt appended the record.
    Refused,
    /// The record may have been stored, or may still be stored later.
    Unknown,
}

impl From<Error> for SendOutcome {
    fn from(error: Error) -> Self {
        if error.maybe_written() {
            Self::Unknown
        } else {
            Self::Refused
        }
    }
}

/// A producer of either kind.
pub(super) enum AnyProducer {
    Tidelog(Producer),
    Librdkafka(Process),
}

/// A librdkafka process, which gets each record on its input and reports each outcome on its
/// output.
pub(super) struct Process {
    input: ProcessInput,
    open: PendingOutcomes,
    reader_task: JoinHandle<Result<()>>,
}

/// The channel for each pending record's outcome, by record number.
type PendingOutcomes = Arc<Mutex<HashMap<u64, oneshot::Sender<SendOutcome>>>>;

impl AnyProducer {
    pub(super) async fn start(kind: Kind, clients: &Clients) -> Result<Self> {
        match kind {
            Kind::Tidelog => {
                let producer = clients.tidelog.producer().delivery_timeout(DELIVERY_TIMEOUT);
                let producer = producer.build().await.context("building a producer")?;
                Ok(Self::Tidelog(producer))
            }
            Kind::Librdkafka => {
                let (input, output) = clients.librdkafka.start("send", &[])?;
                let open = PendingOutcomes::default();
                let reader_task = tokio::spawn(read_outcomes(output, Arc::clone(&open)));
                Ok(Self::Librdkafka(Process {
                    input,
                    open,
                    reader_task,
                }))
            }
        }
    }

    /// Sends a record whose value starts with its number. An error carries the record's outcome,
    /// and means that the producer is unusable.
    pub(super) async fn send(
        &mut self,
        partition: u32,
        number: u64,
        value: Bytes,
    ) -> Result<BoxFuture<'static, SendOutcome>, SendOutcome> {
        match self {
            Self::Tidelog(producer) => {
                let mut record = Record::to(TOPIC).partition(partition).value(value);
                let error_ms = CLOCK_ERRORS_MS[number as usize / 100 % CLOCK_ERRORS_MS.len()];
                record.timestamp_ms = Some(jiff::Timestamp::now().as_millisecond() + error_ms);
                let delivery = producer.enqueue(record).await?;
                let outcome = delivery.map(|delivered| match delivered {
                    Ok(delivered) => SendOutcome::Acknowledged(delivered.offset),
                    Err(error) => error.into(),
                });
                Ok(outcome.boxed())
            }
            Self::Librdkafka(process) => {
                let (outcome_tx, outcome) = oneshot::channel();
                process.open.lock().insert(number, outcome_tx);
                let line = format!("{number} {partition} {}", value.len());
                process
                    .input
                    .send_line(&line)
                    .await
                    .map_err(|_| SendOutcome::Unknown)?;
                Ok(outcome
                    .map(|outcome| outcome.unwrap_or(SendOutcome::Unknown))
                    .boxed())
            }
        }
    }

    /// Waits until every sent record has an outcome. Fails if librdkafka hit a fatal error, which
    /// it does when records were lost.
    pub(super) async fn close(self) -> Result<()> {
        match self {
            Self::Tidelog(producer) => {
                // Every pending record gets an outcome within the delivery timeout.
                let _ = producer.close(DELIVERY_TIMEOUT).await;
                Ok(())
            }
            Self::Librdkafka(Process {
                input,
                open,
                reader_task,
            }) => {
                drop(input);
                reader_task.await??;
                ensure!(open.lock().is_empty(), "librdkafka forgot records");
                Ok(())
            }
        }
    }
}

async fn read_outcomes(mut output: ProcessOutput, open: PendingOutcomes) -> Result<()> {
    while let Some(line) = output.next().await? {
        let (number, outcome) = match line.strip_suffix(" unknown") {
            Some(number) => (numbers::<1>(number)?[0], SendOutcome::Unknown),
            None => {
                let [number, offset] = numbers(&line)?;
                (number, SendOutcome::Acknowledged(offset))
            }
        };
        let waiting = open.lock().remove(&number);
        let waiting = waiting.with_context(|| format!("librdkafka tells twice of record {number}"))?;
        // The receiver may have been dropped.
        let _ = waiting.send(outcome);
    }
    Ok(())
}
