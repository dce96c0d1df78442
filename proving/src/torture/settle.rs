//! The end of a run: heals all faults, waits for recovery, reads everything and compares the
//! replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tidelog_client::{Client, OffsetAt};
use tidelog_history::EventKind;
use tidelog_history::event::{Obligation, ReadRecord};
use tidelog_tests::cluster::Broker;
use tidelog_tests::copiers::Copiers;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::{replicas, wait};
use tidelog_types::{BrokerId, Offset};
use tokio_util::sync::CancellationToken;

use super::changes::Changes;
use super::keys::Keys;
use super::log_files::wait_replicated;
use super::members::{GROUP, Members, record_committed_offsets};
use super::nemesis::Nemesis;
use super::ordered::OrderedQueues;
use super::readers::{Readers, visit_partitions};
use super::recorder::Recorder;
use super::security::Churn;
use super::senders::{Recovery, Senders, number_of};
use super::workers::Workers;
use super::{BROKERS, PARTITIONS, Plan, Report, TOPIC, Topic, disaster};

/// Timeout for each step. A member that died without leaving holds its partitions for its session
/// of 45 s.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Time after healing within which every partition must serve the load again (L31).
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// All running parts of a torture run.
pub struct ActiveRun {
    /// The nemesis, which holds the brokers.
    pub nemesis: Nemesis,
    pub client: Client,
    /// The topic under load.
    pub topic: Topic,
    /// The recorder of all events.
    pub recorder: Recorder,
    pub senders: Senders,
    /// The compacted topic.
    pub keys: Keys,
    /// The topic that changes.
    pub changes: Changes,
    /// The changes of users, rights and certificates.
    pub churn: Churn,
    pub readers: Readers,
    /// Members of the group.
    pub members: Members,
    /// Workers of the queue.
    pub workers: Workers,
    pub ordered: OrderedQueues,
    pub redrives: super::redrives::Redrives,
    pub sns: super::sns::SnsLoad,
    pub amqp: super::amqp::AmqpLoad,
    pub copiers: Copiers,
    pub registrar: super::registrar::Registrar,
    pub mirror: super::mirror::MirrorLoad,
    /// Stops the producers and readers.
    pub stop: CancellationToken,
    pub plan: Plan,
}

/// Runs the final checks. On failure the error names the folder with the brokers' logs.
pub async fn settle(mut running: ActiveRun) -> Result<Report> {
    let settled = running.settle().await;
    let violated = running.recorder.violation();
    if let Some(reason) = violated {
        let folder = running.nemesis.keep();
        bail!("{reason}\nthe brokers' data and logs are in {}", folder.display());
    }
    settled.with_context(|| {
        let folder = running.nemesis.keep();
        format!(
            "settling failed; the brokers' data and logs are in {}",
            folder.display()
        )
    })
}

impl ActiveRun {
    async fn settle(&mut self) -> Result<Report> {
        if let Some(bucket) = &mut self.nemesis.bucket {
            bucket.heal().await;
        }
        self.nemesis.heal().await?;
        let recovery = Arc::clone(self.senders.recovery());
        recovery.start();
        let owed = |partition| Obligation {
            partition,
            reads: true,
            writes: true,
        };
        self.recorder.note(EventKind::Healed {
            owed: self.topic.all_named().into_iter().map(owed).collect(),
        });
        self.wait_for_recovery(&recovery).await?;
        let visit = visit_partitions(&self.client, &self.topic, &self.recorder);
        let visited = tokio::time::timeout(RECOVERY_TIMEOUT, visit).await;
        visited.context("a partition cannot be read after healing")??;
        self.stop.cancel();
        self.senders.done().await?;
        self.readers.done().await?;
        let security_changes = self.churn.settle().await?;
        // A marked broker is still outside the ISRs.
        wait_replicated(&self.client).await?;
        let keyed = self.keys.check(&self.client).await?;
        let dirs = self.nemesis.cluster().brokers().iter().map(Broker::data_dir);
        let changes = self.changes.settle(&dirs.collect::<Vec<_>>()).await?;
        in_sync(&self.client, TOPIC, BROKERS, TIMEOUT).await?;

        let ends = self.read_to_the_ends().await?;
        wait::until("the group to be handed everything", TIMEOUT, async || {
            self.members.have_everything(&ends)
        })
        .await?;
        let queue = self.workers.settle().await?;
        let ordered = self.ordered.settle().await?;
        let redrives = self.redrives.settle().await?;
        let sns = self.sns.settle().await?;
        let amqp = self.amqp.settle().await?;
        let copies = self.copiers.settle().await?;
        let schemas = self.registrar.settle().await?;
        let mirrored = self.mirror.settle(&self.client).await?;
        self.members.leave().await?;
        record_committed_offsets(&self.client, &self.topic, &self.recorder).await;
        self.recorder.note(EventKind::GroupSettled {
            group: GROUP.into(),
            partitions: self.topic.all_named(),
        });
        self.recorder.note(EventKind::Ended {
            up: (1..=BROKERS).filter_map(BrokerId::new).collect(),
        });
        self.recorder.finish();
        let batches_compared = self.compare_replicas().await?;
        let (acknowledged, unknown) = self.senders.counts();
        Ok(Report {
            faults: Vec::new(),
            events: 0,
            acknowledged,
            unknown,
            delivered: self.members.delivered(),
            queue,
            ordered,
            redrives,
            sns,
            amqp,
            copies,
            schemas,
            mirrored,
            keyed,
            changes,
            security_changes,
            slowest_recovery: recovery.slowest(),
            batches_compared,
            restore: self.lose_and_restore().await?,
        })
    }

    async fn lose_and_restore(&mut self) -> Result<Option<disaster::RestoreCounts>> {
        // The disks are the evidence of an earlier violation.
        if !self.plan.has_bucket || self.recorder.violation().is_some() {
            return Ok(None);
        }
        let mut random = StdRng::seed_from_u64(self.plan.seed);
        Box::pin(disaster::run(&mut self.nemesis, self.plan.security, &mut random))
            .await
            .map(Some)
    }

    /// Waits until every partition acknowledges again (L31). The history checker verifies the reads
    /// and writes.
    async fn wait_for_recovery(&self, recovery: &Recovery) -> Result<()> {
        wait::until(
            "every partition to acknowledge again",
            RECOVERY_TIMEOUT,
            async || {
                ensure!(recovery.is_complete(), "not every partition did");
                Ok(())
            },
        )
        .await
    }

    async fn read_to_the_ends(&self) -> Result<BTreeMap<u32, u64>> {
        let from_the_start = self
            .topic
            .partitions
            .iter()
            .cloned()
            .map(|partition| (partition, OffsetAt::Earliest));
        let mut consumer = self.client.consumer().assign(from_the_start).build().await?;
        let ends = consumer.end_offsets().await?;
        let mut records: BTreeMap<u32, Vec<ReadRecord>> =
            (0..PARTITIONS).map(|number| (number, Vec::new())).collect();
        while let Some(record) = tokio::time::timeout(TIMEOUT, consumer.recv_until(&ends)).await?? {
            let read = ReadRecord {
                offset: Offset(record.offset),
                value: number_of(record.value.as_ref())?,
            };
            records.entry(record.partition).or_default().push(read);
        }
        let mut reached = BTreeMap::new();
        for (number, records) in records {
            let end = records.last().map_or(0, |last| last.offset.0 + 1);
            self.recorder.note(EventKind::ReadToEnd {
                partition: self.topic.named(number),
                log_start: Offset::ZERO,
                end: Offset(end),
                records,
            });
            reached.insert(number, end);
        }
        Ok(reached)
    }

    /// Checks P16 for all topics: the logs on disk are intact and byte-identical, except for the
    /// topic that each broker compacts independently.
    async fn compare_replicas(&mut self) -> Result<usize> {
        // A batch of the last second may not reach the broker that stops first.
        let until_ms = jiff::Timestamp::now().as_millisecond() - 1000;
        let cluster = self.nemesis.cluster();
        for id in 1..=BROKERS {
            cluster.broker(id).stop().await?;
        }
        let dirs: Vec<_> = cluster.brokers().iter().map(Broker::data_dir).collect();
        for dir in &dirs {
            replicas::verify(dir)?;
        }
        if self.plan.has_bucket {
            return replicas::compare_tails(&dirs, Some(self.keys.topic), until_ms);
        }
        replicas::compare_except(&dirs, Some(self.keys.topic), until_ms)
    }
}
