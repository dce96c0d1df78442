//! Puts the loads on Tidelog, with its Rust client. `tests/clients/queues` does so for the others.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};
use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tidelog_client::{Client, Message, NewQueue, NewTopic, Record, Worker};
use tidelog_tests::cluster::{Cluster, READY};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::load::{BACKLOG, BROKERS, LONE_PAUSE, LONE_RECORDS, PARTITIONS, PREFETCH, Pass, TIMEOUT, Tally};
use crate::payload::payload;
use crate::process;

const LONE: &str = "lone";
/// Records that the producer may have sent without a confirmation.
const WINDOW: usize = 4096;
/// Number of different values. They repeat too rarely for compression.
const VALUES: usize = 4096;

pub(super) struct Tidelog {
    cluster: Cluster,
    client: Client,
    record_bytes: usize,
    is_for_jobs: bool,
}

/// The state that the workers of a pass share.
struct Progress {
    pass: Pass,
    /// Number of unconfirmed accepts at which a worker waits.
    max_unconfirmed: usize,
    accepts: AtomicU64,
    /// Cancelled when the pass reaches either limit.
    end: CancellationToken,
}

impl Tidelog {
    pub(super) async fn start(record_bytes: usize) -> Result<Self> {
        Self::start_program(None, record_bytes).await
    }

    /// `None` is the program of this build.
    pub(super) async fn start_program(program: Option<&Path>, record_bytes: usize) -> Result<Self> {
        let mut cluster = Cluster::prepare(BROKERS, false, &[])?;
        (1..=BROKERS).for_each(|id| cluster.broker(id).run_program(program));
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        for name in [LONE, BACKLOG] {
            let topic = NewTopic::new(name).partitions(PARTITIONS);
            client
                .admin()
                .create_topic(topic.replication_factor(BROKERS))
                .await?;
        }
        Ok(Self {
            cluster,
            client,
            record_bytes,
            is_for_jobs: false,
        })
    }

    pub(super) const fn for_jobs(mut self) -> Self {
        self.is_for_jobs = true;
        self
    }

    pub(super) const fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        process::pids(&self.cluster)
    }

    /// Adds records to the topic of the backlog.
    pub(super) async fn produce(&self, records: u64) -> Result<()> {
        let producer = self.client.producer().build().await?;
        let values: Vec<_> = (0..VALUES).map(|_| payload(self.record_bytes)).collect();
        let sends = futures::stream::iter((0..records).zip(values.iter().cycle()))
            .map(|(_, value)| producer.send(Record::to(BACKLOG).value(value.clone())));
        let mut sends = sends.buffer_unordered(WINDOW);
        while let Some(sent) = sends.next().await {
            sent?;
        }
        Ok(())
    }

    /// Creates a queue on the topic of the backlog. `start` is `earliest` or `latest`.
    pub(super) async fn create_queue(&self, name: &str, start: &str) -> Result<()> {
        let queue = NewQueue::new(name, [BACKLOG]).config("share.auto.offset.reset", start);
        self.client.admin().create_queue(queue).await?;
        Ok(())
    }

    /// Runs a pass on a new queue, whose backlog is the whole topic.
    pub(super) async fn work_from_start(&self, pass: Pass) -> Result<Tally> {
        let queue = format!("pass-{}", rand::random::<u64>());
        self.create_queue(&queue, "earliest").await?;
        let tally = self.work(&queue, pass).await?;
        self.client.admin().delete_queue(&queue).await?;
        Ok(tally)
    }

    pub(super) async fn work(&self, queue: &str, pass: Pass) -> Result<Tally> {
        let joins = (0..pass.workers.count).map(async |_| {
            let worker = self.worker(queue, pass.workers.prefetch).await?;
            let first = receive(&worker).await?;
            anyhow::Ok((worker, first))
        });
        let (workers, firsts): (Vec<_>, Vec<_>) = try_join_all(joins).await?.into_iter().unzip();

        let progress = Arc::new(Progress {
            pass,
            max_unconfirmed: pass.workers.prefetch + usize::from(self.is_for_jobs),
            accepts: AtomicU64::new(0),
            end: CancellationToken::new(),
        });
        let (cpu_before, began) = (process::cpu_time(&self.cluster)?, Instant::now());
        let tasks: Vec<_> = (workers.iter().zip(firsts))
            .map(|(worker, first)| tokio::spawn(Arc::clone(&progress).take_part(worker.clone(), first)))
            .collect();
        progress.end.run_until_cancelled(sleep(pass.duration)).await;
        progress.end.cancel();
        let ends = timeout(TIMEOUT, try_join_all(tasks)).await;
        ends.context("Tidelog did not confirm all accepts")??
            .into_iter()
            .collect::<Result<()>>()?;
        let tally = Tally {
            records: progress.accepts.load(Ordering::Relaxed),
            took: began.elapsed(),
            brokers_cpu: process::cpu_time(&self.cluster)?.saturating_sub(cpu_before),
        };
        try_join_all(workers.iter().map(|worker| worker.close(TIMEOUT))).await?;
        Ok(tally)
    }

    /// Returns the time of each lone record from its send to a waiting worker, in milliseconds.
    pub(super) async fn lone_records(&self) -> Result<Vec<f64>> {
        let queue = format!("{LONE}-{}", rand::random::<u64>());
        let (new, topic) = if self.is_for_jobs {
            (NewQueue::with_own_topic(&queue), queue.as_str())
        } else {
            (
                NewQueue::new(&queue, [LONE]).config("share.auto.offset.reset", "latest"),
                LONE,
            )
        };
        self.client.admin().create_queue(new).await?;
        let worker = self.worker(&queue, PREFETCH).await?;
        let producer = self.client.producer().build().await?;
        let (value, mut took, mut accepts) = (payload(self.record_bytes), Vec::new(), Vec::new());
        for _ in 0..=LONE_RECORDS {
            let sending = async {
                sleep(LONE_PAUSE).await;
                let began = Instant::now();
                producer.send(Record::to(topic).value(value.clone())).await?;
                anyhow::Ok(began)
            };
            let receiving = async { Ok((receive(&worker).await?, Instant::now())) };
            let (began, (message, arrived)) = tokio::try_join!(sending, receiving)?;
            took.push((arrived - began).as_secs_f64() * 1e3);
            accepts.push(message.accept());
        }
        try_join_all(accepts).await?;
        worker.close(TIMEOUT).await?;
        self.client.admin().delete_queue(&queue).await?;
        // The first record has waited for the worker to join.
        Ok(took.split_off(1))
    }

    async fn worker(&self, queue: &str, prefetch: usize) -> Result<Worker> {
        let client = Client::builder(self.cluster.bootstrap()).connect().await?;
        // The client's prefetch does not count the record that the worker asks for.
        Ok(client.queue(queue).prefetch(prefetch - 1).build().await?)
    }
}

impl Progress {
    /// Accepts records until the pass ends, and returns when all accepts are confirmed.
    async fn take_part(self: Arc<Self>, worker: Worker, first: Message) -> Result<()> {
        let (mut unconfirmed, mut next) = (FuturesUnordered::new(), Some(first));
        while let Some(message) = next {
            unconfirmed.push(message.accept());
            if unconfirmed.len() >= self.max_unconfirmed {
                unconfirmed.next().await.transpose()?;
            }
            if self.accepts.fetch_add(1, Ordering::Relaxed) + 1 >= self.pass.records {
                self.end.cancel();
            }
            next = self.end.run_until_cancelled(worker.recv()).await.transpose()?;
        }
        while unconfirmed.next().await.transpose()?.is_some() {}
        Ok(())
    }
}

async fn receive(worker: &Worker) -> Result<Message> {
    let received = timeout(TIMEOUT, worker.recv()).await;
    Ok(received.context("a worker of Tidelog got no record")??)
}
