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
use crate::torture::librdkafka::{Tells, Told, numbers};
use crate::torture::{Clients, Kind, TOPIC};

/// The outcome of a send.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fate {
    /// The record is stored at this offset.
    Acknowledged(u64),
    /// No attempt appended the record.
    Refused,
    /// The record may have been stored, or may still be stored later.
    Unknown,
}

impl From<Error> for Fate {
    fn from(error: Error) -> Self {
        if error.maybe_written() {
            Self::Unknown
        } else {
            Self::Refused
        }
    }
}

/// A producer of either kind.
pub(super) enum Producing {
    Tidelog(Producer),
    Librdkafka(Process),
}

/// A librdkafka process, which gets each record on its input and reports each outcome on its
/// output.
pub(super) struct Process {
    told: Told,
    open: Open,
    heard: JoinHandle<Result<()>>,
}

/// The channel for each pending record's outcome, by record number.
type Open = Arc<Mutex<HashMap<u64, oneshot::Sender<Fate>>>>;

impl Producing {
    pub(super) async fn start(kind: Kind, clients: &Clients) -> Result<Self> {
        match kind {
            Kind::Tidelog => {
                let producer = clients.tidelog.producer().delivery_timeout(DELIVERY_TIMEOUT);
                let producer = producer.build().await.context("building a producer")?;
                Ok(Self::Tidelog(producer))
            }
            Kind::Librdkafka => {
                let (told, tells) = clients.librdkafka.start("send", &[])?;
                let open = Open::default();
                let heard = tokio::spawn(hear(tells, Arc::clone(&open)));
                Ok(Self::Librdkafka(Process { told, open, heard }))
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
    ) -> Result<BoxFuture<'static, Fate>, Fate> {
        match self {
            Self::Tidelog(producer) => {
                let record = Record::to(TOPIC).partition(partition).value(value);
                let delivery = producer.enqueue(record).await?;
                let fate = delivery.map(|delivered| match delivered {
                    Ok(delivered) => Fate::Acknowledged(delivered.offset),
                    Err(error) => error.into(),
                });
                Ok(fate.boxed())
            }
            Self::Librdkafka(process) => {
                let (tell, fate) = oneshot::channel();
                process.open.lock().insert(number, tell);
                let line = format!("{number} {partition} {}", value.len());
                process.told.tell(&line).await.map_err(|_| Fate::Unknown)?;
                Ok(fate.map(|fate| fate.unwrap_or(Fate::Unknown)).boxed())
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
            Self::Librdkafka(Process { told, open, heard }) => {
                drop(told);
                heard.await??;
                ensure!(open.lock().is_empty(), "librdkafka forgot records");
                Ok(())
            }
        }
    }
}

async fn hear(mut tells: Tells, open: Open) -> Result<()> {
    while let Some(line) = tells.next().await? {
        let (number, fate) = match line.strip_suffix(" unknown") {
            Some(number) => (numbers::<1>(number)?[0], Fate::Unknown),
            None => {
                let [number, offset] = numbers(&line)?;
                (number, Fate::Acknowledged(offset))
            }
        };
        let waiting = open.lock().remove(&number);
        let waiting = waiting.with_context(|| format!("librdkafka tells twice of record {number}"))?;
        // The receiver may have been dropped.
        let _ = waiting.send(fate);
    }
    Ok(())
}
