//! Twenty moves from three Kafka nodes under load. Groups move one by one, between faults, and the
//! promotion comes at a random time. If it succeeds, the copy must have all confirmed records, and
//! each group must get them all.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rand::seq::SliceRandom as _;
use tidelog_client::Client;
use tidelog_proving::suites::brokers;
use tidelog_tests::kafka::sources;
use tidelog_tests::program::Program;
use tidelog_toolkit::admin::{AdminExt as _, MirrorExt as _};
use tokio::process::Child;
use tokio::time::{interval, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::sides::Sides;
use super::{TIMEOUT, readers};
use crate::jvm;
use crate::mirror_maker::kcat;

const RUNS: usize = 20;
const GROUPS: usize = 2;
/// Number of the records in one write, and the time between two writes.
const STEP: u32 = 200;
const PACE: Duration = Duration::from_millis(500);
/// Time for which a promotion may wait while a fault lasts.
const PATIENCE: Duration = Duration::from_secs(40);
const PROPERTIES: [&str; 6] = [
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "offsets.topic.num.partitions=3",
    "broker.heartbeat.interval.ms=1000",
    "broker.session.timeout.ms=4000",
    "leader.imbalance.check.interval.seconds=5",
];
const QUOTA: &str = "kafka-configs.sh --alter --entity-type clients --entity-name tidelog-mirror";

type Numbers = BTreeSet<u32>;

#[derive(Debug, Clone, Copy)]
enum Event {
    CutOff,
    KillLeader,
    KillMirror,
    Quota,
    MoveGroup(usize),
}

/// A node of Kafka that is out of order, by its index.
#[derive(Clone, Copy)]
enum Outage {
    Cut(usize),
    Killed(usize),
}

struct Move<'a> {
    sides: &'a mut Sides,
    /// The name of the topic and of the mirror, and the start of the groups' names.
    name: String,
    mirror: Child,
    outage: Option<Outage>,
    has_quota: bool,
    /// The records that each group has got, and whether it has moved.
    groups: [(Numbers, bool); GROUPS],
}

pub(super) async fn judge(logs: &Path) -> Result<()> {
    let (kafka, tidelog) = (
        jvm::replicated_kafka(&PROPERTIES).await?,
        brokers::serve_for_java(1).await?,
    );
    let (mut sides, mut promoted) = (Sides::new(kafka, tidelog, logs)?, 0);
    for run in 1..=RUNS {
        let mut events = [Event::CutOff, Event::KillLeader, Event::KillMirror, Event::Quota].to_vec();
        events.extend((0..GROUPS).map(Event::MoveGroup));
        events.shuffle(&mut rand::rng());
        events.truncate(rand::random_range(1..=events.len()));
        let (name, began) = (format!("run-{run}"), Instant::now());
        let moving = Box::pin(one_move(&mut sides, name, &events)).await;
        let (count, is_at_once) = moving.with_context(|| format!("run {run} with {events:?}"))?;
        promoted += usize::from(is_at_once);
        let when = if is_at_once { "during" } else { "after" };
        let seconds = began.elapsed().as_secs();
        println!("run {run}: {count} confirmed records, promoted {when} {events:?}, in {seconds} s");
    }
    ensure!(
        promoted >= RUNS / 2,
        "only {promoted} promotions succeeded during their faults"
    );
    Ok(())
}

/// Returns the number of confirmed records, and whether the first promotion succeeded.
async fn one_move(sides: &mut Sides, name: String, events: &[Event]) -> Result<(usize, bool)> {
    sides.create(&name, 3, "").await?;
    let (old, stop) = (sides.source(), CancellationToken::new());
    sides.write(&old, &name, 0..STEP, "").await?;
    let writer = write(sides.logs.clone(), old, name.clone(), stop.clone());
    let writer = AbortOnDropHandle::new(tokio::spawn(writer));
    let mut own = Move {
        mirror: start_mirror(sides, &name)?,
        sides,
        name,
        outage: None,
        has_quota: false,
        groups: Default::default(),
    };
    for group in 0..GROUPS {
        own.read(group, "earliest").await?;
    }
    own.until_complete().await?;
    for event in events {
        own.perform(*event).await?;
        for group in 0..GROUPS {
            own.read(group, "latest").await?;
        }
    }
    stop.cancel();
    let confirmed = writer.await??;
    let promote = format!("promote {}", own.name);
    let first = timeout(PATIENCE, own.sides.try_mirror(&promote)).await;
    let is_at_once = first.is_ok_and(|ended| ended.is_ok_and(|ended| ended.status.success()));
    if !is_at_once {
        own.heal().await?;
        own.sides.mirror(&promote).await?;
    }
    own.mirror.kill().await?;
    own.verify(&confirmed).await?;
    own.heal().await?;
    Program::of(&own.sides.tidelog).ok(&["topic", "delete", &own.name, "--now", "--yes"])?;
    Ok((confirmed.len(), is_at_once))
}

fn start_mirror(sides: &Sides, name: &str) -> Result<Child> {
    let from = sides.source();
    sides.start_mirror(&format!(
        "run {name} --from {from} --topics {name} --groups {name}-.*"
    ))
}

/// Writes until `stop`, and returns the confirmed numbers.
async fn write(
    folder: impl AsRef<Path>,
    servers: String,
    topic: String,
    stop: CancellationToken,
) -> Result<Numbers> {
    let (mut confirmed, mut pace, mut next): (Numbers, _, _) = ((0..STEP).collect(), interval(PACE), STEP);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let flags = "-K: -X enable.idempotence=true -X message.timeout.ms=8000 -X request.timeout.ms=2000";
    while stop.run_until_cancelled(pace.tick()).await.is_some() {
        let numbers = next..next + STEP;
        let lines: Vec<_> = numbers
            .clone()
            .map(|number| format!("{number}:{number}"))
            .collect();
        std::fs::write(folder.as_ref().join("load"), lines.join("\n") + "\n")?;
        let command = format!("kcat -b {servers} -P -t {topic} {flags} -l load 2>>load.log");
        if sources::shell(folder.as_ref(), &command).await.is_ok() {
            confirmed.extend(numbers);
        }
        next += STEP;
    }
    Ok(confirmed)
}

impl Move<'_> {
    async fn perform(&mut self, event: Event) -> Result<()> {
        // Each node is the preferred leader of a partition.
        let node = rand::random_range(0..3);
        match event {
            Event::CutOff => {
                self.end_outage().await?;
                self.sides.kafka.cut_off(Some(node));
                self.outage = Some(Outage::Cut(node));
            }
            Event::KillLeader => {
                self.end_outage().await?;
                self.sides.kafka.kill(node)?;
                self.outage = Some(Outage::Killed(node));
            }
            Event::KillMirror => {
                ensure!(self.mirror.try_wait()?.is_none(), "the mirror has ended");
                self.mirror.kill().await?;
                self.mirror = start_mirror(self.sides, &self.name)?;
            }
            Event::Quota => {
                let command = format!("{QUOTA} --add-config consumer_byte_rate=4096");
                self.sides.tool(&self.healthy_nodes(), &command).await?;
                self.has_quota = true;
            }
            Event::MoveGroup(group) => {
                self.until_complete().await?;
                self.groups[group].1 = true;
            }
        }
        Ok(())
    }

    fn healthy_nodes(&self) -> String {
        let all = self.sides.source();
        let mut nodes: Vec<_> = all.split(',').collect();
        if let Some(Outage::Cut(node) | Outage::Killed(node)) = self.outage {
            nodes.remove(node);
        }
        nodes.join(",")
    }

    async fn end_outage(&mut self) -> Result<()> {
        self.sides.kafka.cut_off(None);
        if let Some(Outage::Killed(node)) = self.outage.take() {
            self.sides.kafka.restart(node).await?;
        }
        // A second outage must not take the last replica that is in sync.
        jvm::until("Kafka's replicas to be in sync", TIMEOUT, async || {
            let command = "kafka-topics.sh --describe --under-replicated-partitions";
            let listed = self.sides.tool(&self.sides.source(), command).await?;
            ensure!(!listed.contains("Partition:"), "{listed}");
            Ok(())
        })
        .await
    }

    async fn heal(&mut self) -> Result<()> {
        self.end_outage().await?;
        if std::mem::take(&mut self.has_quota) {
            let command = format!("{QUOTA} --delete-config consumer_byte_rate");
            self.sides.tool(&self.sides.source(), &command).await?;
        }
        Ok(())
    }

    /// Waits until the copy is complete up to a later time, as the page demands before a group
    /// moves.
    async fn until_complete(&self) -> Result<()> {
        let (began, client) = (
            Instant::now(),
            Client::builder(self.sides.tidelog.bootstrap()).connect().await?,
        );
        jvm::until("a complete copy", TIMEOUT, async || {
            let waited = began.elapsed();
            let (all, _) = client.admin().tools().list_mirrors(None).await?;
            let report = all
                .iter()
                .find(|one| one.name == self.name)
                .context("no mirror")?
                .report();
            ensure!(
                report
                    .round_age_ms
                    .is_some_and(|age| Duration::from_millis(age) < waited),
                "{report:?}"
            );
            Ok(())
        })
        .await
    }

    /// Runs a member to the end at its group's side. It begins at `reset` where it has no offset.
    async fn read(&mut self, group: usize, reset: &str) -> Result<()> {
        let servers = if self.groups[group].1 {
            self.sides.target()?
        } else {
            self.healthy_nodes()
        };
        let line = format!(
            "-G {0}-{group} -X auto.offset.reset={reset} -X session.timeout.ms=6000 -X fetch.wait.max.ms=50 {0}",
            self.name
        );
        let printed = kcat(&servers, &line.split(' ').collect::<Vec<_>>()).await?;
        for line in str::from_utf8(&printed)?.lines() {
            self.groups[group].0.insert(line.parse()?);
        }
        Ok(())
    }

    async fn verify(&mut self, confirmed: &Numbers) -> Result<()> {
        let copy = readers::committed(&self.sides.target()?, &[&self.name]).await?;
        let copy = copy
            .iter()
            .map(|one| one.value.parse())
            .collect::<Result<Numbers, _>>()?;
        let lost = confirmed.difference(&copy).count();
        ensure!(
            lost == 0,
            "the promoted copy lacks {lost} of {} confirmed records",
            confirmed.len()
        );
        for group in 0..GROUPS {
            self.groups[group].1 = true;
            self.read(group, "latest").await?;
            let skipped = confirmed.difference(&self.groups[group].0).count();
            ensure!(
                skipped == 0,
                "group {group} has skipped {skipped} confirmed records"
            );
        }
        Ok(())
    }
}
