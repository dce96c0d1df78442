//! Feeds one program with orders, kills the brokers that its queues depend on, and checks the end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tidelog_client::Admin;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use super::tally::Tally;
use crate::balancer::Balancer;
use crate::process_group::Group;

/// Time allowed for each step: a program's start, a failover, the last orders.
const TIMEOUT: Duration = Duration::from_mins(3);
/// Pause between two batches for a queue.
const PACE: Duration = Duration::from_millis(50);
/// Time for which the rest of an error's text is collected.
const ERROR_WAIT: Duration = Duration::from_secs(1);
const STATE_TOPIC: &str = "__share_group_state";

pub(super) struct Plan {
    pub(super) queues: &'static [&'static str],
    pub(super) groups: u64,
    /// Minimum number of orders for each queue. More follow until the last kill is over.
    pub(super) min_orders: u64,
    /// Number of a queue's unfinished orders at which the feeding pauses.
    pub(super) window: u64,
    /// In each round, every queue loses its topic's leader and its coordinator.
    pub(super) rounds: usize,
}

/// A partition that a queue needs, by topic and index.
type Role = (&'static str, usize);

struct Run<'a> {
    plan: &'a Plan,
    admin: &'a Admin,
    tallies: RefCell<BTreeMap<&'static str, Tally>>,
}

/// Returns a summary of a run without fault.
pub(super) async fn run(
    plan: &Plan,
    mut program: Command,
    cluster: &mut Cluster,
    balancer: &Balancer,
    admin: &Admin,
) -> Result<String> {
    let began = Instant::now();
    program.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut group = Group::spawn(program.stderr(Stdio::piped()))?;
    let mut input = group.0.stdin.take().context("no input")?;
    let output = group.0.stdout.take().context("no output")?;
    let errors = group.0.stderr.take().context("no output")?;
    let tally = |queue: &&'static str| (*queue, Tally::new(plan.groups, *queue == super::FIFO));
    let tallies = RefCell::new(plan.queues.iter().map(tally).collect());
    let run = Run { plan, admin, tallies };
    let story = async {
        let kills = tokio::select! {
            kills = run.kill_brokers(cluster, balancer) => kills?,
            never = run.feed(&mut input) => match never {},
        };
        run.check_end().await.map(|()| kills)
    };
    let kills = tokio::select! {
        kills = story => kills?,
        Err(error) = run.read(output) => return Err(error),
        text = first_error(errors) => bail!("the program failed: {}", text?),
    };
    let tallies = run.tallies.borrow();
    let sum = |count: fn(&Tally) -> u64| tallies.values().map(count).sum::<u64>();
    Ok(format!(
        "{} orders done, {} repeated, {kills} kills, {} s",
        sum(Tally::done),
        sum(|tally| tally.repeats),
        began.elapsed().as_secs()
    ))
}

/// Waits until the program writes to its standard error, or ends.
pub(crate) async fn first_error(mut errors: ChildStderr) -> Result<String> {
    let mut text = Vec::new();
    errors.read_buf(&mut text).await?;
    let _ = timeout(ERROR_WAIT, errors.read_to_end(&mut text)).await;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Returns the number of messages that a queue has ever stored. Fails if some are unfinished.
pub(crate) async fn stored_if_empty(admin: &Admin, queue: &str) -> Result<u64> {
    let summary = admin.tools().queue_summary(queue).await?;
    let counts = summary.counts.as_ref();
    let left = counts.map(|it| it.available + it.acquired + it.delayed + it.dead);
    ensure!(left == Some(0), "{summary:?}");
    let topic = admin.describe_topic(queue).await?;
    topic.partitions[0].high_watermark.context("no leader")
}

impl Run<'_> {
    async fn feed(&self, input: &mut ChildStdin) -> Infallible {
        loop {
            let mut lines = Vec::new();
            for (queue, tally) in self.tallies.borrow_mut().iter_mut() {
                if tally.sent - tally.done() < self.plan.window {
                    lines.push(format!("{queue} {}\n", tally.next_batch()));
                }
            }
            // This fails only if the program has ended, and its own error says more.
            let _ = input.write_all(lines.concat().as_bytes()).await;
            sleep(PACE).await;
        }
    }

    async fn read(&self, output: ChildStdout) -> Result<()> {
        let mut lines = BufReader::new(output).lines();
        while let Some(line) = lines.next_line().await? {
            let (queue, order) = line.split_once(' ').unwrap_or_default();
            let mut tallies = self.tallies.borrow_mut();
            let tally = tallies.get_mut(queue).context("this is no order");
            tally
                .and_then(|tally| tally.note(order))
                .with_context(|| format!("the program printed {line:?}"))?;
        }
        Ok(())
    }

    /// Returns the number of kills.
    async fn kill_brokers(&self, cluster: &mut Cluster, balancer: &Balancer) -> Result<usize> {
        let mut roles = Vec::new();
        for queue in self.plan.queues {
            let index = tidelog_types::queue_partition(&queue.parse()?).0 as usize;
            roles.extend([(*queue, 0), (STATE_TOPIC, index)]);
        }
        let mut kills = 0;
        for _ in 0..self.plan.rounds {
            let mut left = roles.clone();
            while let Some(role) = left.first().copied() {
                self.await_new_orders().await?;
                let leaders = self.leaders_in_sync(&roles).await?;
                let victim = leaders[&role];
                left.retain(|role| leaders[role] != victim);
                cluster.broker(victim).kill()?;
                balancer.remove(victim);
                kills += 1;
                self.await_new_orders().await?;
                cluster.broker(victim).start()?;
                cluster.wait_ready(READY).await?;
                balancer.add(cluster.broker(victim))?;
            }
        }
        self.await_done(|_| self.plan.min_orders).await?;
        Ok(kills)
    }

    /// Waits until each queue's workers have had an order that is sent from now on.
    async fn await_new_orders(&self) -> Result<()> {
        let sent = self.sent();
        self.await_done(|queue| sent[queue] + 1).await
    }

    fn sent(&self) -> BTreeMap<&'static str, u64> {
        let tallies = self.tallies.borrow();
        tallies.iter().map(|(queue, it)| (*queue, it.sent)).collect()
    }

    async fn await_done(&self, wanted: impl Fn(&str) -> u64) -> Result<()> {
        wait::until("the workers", TIMEOUT, async || {
            for (queue, tally) in self.tallies.borrow().iter() {
                let (done, wanted) = (tally.done(), wanted(queue));
                ensure!(done >= wanted, "{queue}: {done} of {wanted} orders are done");
            }
            Ok(())
        })
        .await
    }

    /// Waits until all replicas are in sync, so that a kill is the only fault.
    async fn leaders_in_sync(&self, roles: &[Role]) -> Result<BTreeMap<Role, u32>> {
        wait::until("replicas in sync", TIMEOUT, async || {
            let mut leaders = BTreeMap::new();
            for role in roles {
                let partition = &self.admin.describe_topic(role.0).await?.partitions[role.1];
                ensure!(partition.isr.len() == 3, "{partition:?}");
                leaders.insert(*role, partition.leader.context("no leader")?);
            }
            Ok(leaders)
        })
        .await
    }

    async fn check_end(&self) -> Result<()> {
        let sent = self.sent();
        self.await_done(|queue| sent[queue]).await?;
        for (queue, sent) in sent {
            let stored = wait::until("an empty queue", TIMEOUT, async || {
                stored_if_empty(self.admin, queue).await
            })
            .await?;
            // A standard queue may store a repeated send twice, as at AWS.
            let is_right = stored == sent || !self.tallies.borrow()[queue].is_fifo;
            ensure!(is_right, "{queue} has stored {stored} messages for {sent} orders");
        }
        Ok(())
    }
}
