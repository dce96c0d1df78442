//! Readers without a group, using Tidelog's own client or librdkafka. Each queries the log ends,
//! starts at a random offset, reads for a while, and restarts elsewhere.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tidelog_client::{Client, Consumer, ErrorKind, OffsetAt};
use tidelog_history::EventKind;
use tidelog_history::event::{ReadRecord, Reader, Value};
use tidelog_types::{LeaderEpoch, Offset, TopicIdPartition};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::librdkafka::{ProcessInput, ProcessOutput, numbers};
use super::recorder::Recorder;
use super::senders::{EPOCH, number_of};
use super::{Clients, Kind, PARTITIONS, Topic};

/// The client of each concurrent reader.
const READERS: [Kind; 2] = [Kind::Tidelog, Kind::Librdkafka];
/// Time for which a reader runs before it restarts, in seconds.
const LIFETIME_SECS: std::ops::Range<u64> = 2..15;

/// The running readers.
pub struct Readers {
    tasks: JoinSet<Result<()>>,
}

impl Readers {
    /// Starts the readers, which run until `stop` is cancelled.
    pub fn start(
        clients: &Clients,
        topic: &Topic,
        recorder: &Recorder,
        seed: u64,
        stop: &CancellationToken,
    ) -> Self {
        let mut tasks = JoinSet::new();
        for (number, kind) in (0..).zip(READERS) {
            let reader_task = ReaderTask {
                kind,
                clients: clients.clone(),
                topic: topic.clone(),
                recorder: recorder.clone(),
                random: StdRng::seed_from_u64(seed.wrapping_add(u64::from(number))),
                furthest: BTreeMap::new(),
            };
            tasks.spawn(reader_task.run(number, stop.clone()));
        }
        Self { tasks }
    }

    /// Waits for the readers to end after `stop` was cancelled.
    pub async fn done(&mut self) -> Result<()> {
        while let Some(done) = self.tasks.join_next().await {
            done??;
        }
        Ok(())
    }
}

/// Reads two records of every partition. The running readers start at random offsets, so they may
/// need longer than L31 allows to reach each partition of a long run.
pub async fn visit_partitions(client: &Client, topic: &Topic, recorder: &Recorder) -> Result<()> {
    for partition in &topic.partitions {
        let number = partition.partition.0;
        let start = [(partition.clone(), OffsetAt::Earliest)];
        let mut consumer = client.consumer().assign(start).build().await?;
        let mut from = 0;
        for _ in 0..2 {
            let record = consumer.recv().await?;
            let read = (from, record.offset, number_of(record.value.as_ref())?);
            recorder.note(read_event(Reader(u32::MAX - number), topic.named(number), read));
            from = record.offset + 1;
        }
    }
    Ok(())
}

/// Returns the event of a reader at `from` that got the record at `offset`.
fn read_event(
    reader: Reader,
    partition: TopicIdPartition,
    (from, offset, value): (u64, u64, Value),
) -> EventKind {
    EventKind::Read {
        reader,
        partition,
        from: Offset(from),
        next: Offset(offset + 1),
        records: vec![ReadRecord {
            offset: Offset(offset),
            value,
        }],
        log_start: Offset::ZERO,
    }
}

struct ReaderTask {
    kind: Kind,
    clients: Clients,
    topic: Topic,
    recorder: Recorder,
    random: StdRng,
    /// The highest offset read in each partition.
    furthest: BTreeMap<u32, u64>,
}

impl ReaderTask {
    async fn run(mut self, number: u32, stop: CancellationToken) -> Result<()> {
        for life in 0.. {
            if stop.is_cancelled() {
                break;
            }
            let reader = Reader(number + life * READERS.len() as u32);
            let time = Duration::from_secs(self.random.random_range(LIFETIME_SECS));
            let working = async {
                self.query_ends().await;
                self.read(reader).await
            };
            tokio::select! {
                () = stop.cancelled() => break,
                () = tokio::time::sleep(time) => {}
                read = working => read?,
            }
        }
        Ok(())
    }

    /// Queries and records the partitions' end offsets. Tidelog's senders share this client, and it
    /// sends the newest epoch that it knows. So every record acknowledged to it earlier, in any
    /// epoch, must lie before the end. A query that times out records no response.
    async fn query_ends(&self) {
        for partition in &self.topic.partitions {
            let request = self.recorder.note_request(|request| EventKind::EndRequested {
                request,
                partition: self.topic.named(partition.partition.0),
                leader_epoch: Some(EPOCH),
            });
            let admin = self.clients.tidelog.admin();
            let Ok(ends) = admin.list_offsets([(partition.clone(), OffsetAt::Latest)]).await else {
                continue;
            };
            let end = ends[partition];
            self.recorder.note(EventKind::EndReturned {
                request,
                offset: Offset(end.offset),
                leader_epoch: LeaderEpoch(end.leader_epoch),
            });
        }
    }

    /// Reads from random offsets until an error occurs. An unavailable leader is not an error: the
    /// consumer waits.
    async fn read(&mut self, reader: Reader) -> Result<()> {
        let mut next = BTreeMap::new();
        for partition in 0..PARTITIONS {
            let furthest = self.furthest.get(&partition).copied().unwrap_or(0);
            next.insert(partition, self.random.random_range(0..=furthest));
        }
        let mut source = self.open(&next).await?;
        loop {
            let (partition, offset, value) = source.next().await?;
            let from = next.insert(partition, offset + 1).unwrap_or(offset);
            let event = read_event(reader, self.topic.named(partition), (from, offset, value));
            self.recorder.note(event);
            let furthest = self.furthest.entry(partition).or_default();
            *furthest = (*furthest).max(offset);
        }
    }

    async fn open(&self, from: &BTreeMap<u32, u64>) -> Result<Source> {
        match self.kind {
            // All brokers may be down for longer than a consumer waits at its start.
            Kind::Tidelog => loop {
                let partitions = self.topic.partitions.iter().cloned();
                let places = partitions.map(|partition| (partition.clone(), from[&partition.partition.0]));
                match self.clients.tidelog.consumer().assign(places).build().await {
                    Err(error) if error.kind() == ErrorKind::Unreachable => {}
                    built => return Ok(Source::Tidelog(built.context("building a reader")?)),
                }
            },
            Kind::Librdkafka => {
                let places = from.iter();
                let places: Vec<_> = places
                    .map(|(partition, offset)| format!("{partition}:{offset}"))
                    .collect();
                let started = self.clients.librdkafka.start("read", &places)?;
                Ok(Source::Librdkafka(Box::new(started)))
            }
        }
    }
}

enum Source {
    Tidelog(Consumer),
    /// The process reads for as long as its standard input is open.
    Librdkafka(Box<(ProcessInput, ProcessOutput)>),
}

impl Source {
    /// Returns the next record's partition, offset and number.
    async fn next(&mut self) -> Result<(u32, u64, Value)> {
        match self {
            Self::Tidelog(consumer) => {
                let record = consumer.recv().await?;
                Ok((record.partition, record.offset, number_of(record.value.as_ref())?))
            }
            Self::Librdkafka(process) => {
                let line = process
                    .1
                    .next()
                    .await?
                    .context("librdkafka ended while it read")?;
                let [partition, offset, number] = numbers(&line)?;
                Ok((u32::try_from(partition)?, offset, Value(number)))
            }
        }
    }
}
