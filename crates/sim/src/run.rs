//! One run, from seed to verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_history::bucket_event::BucketEvent;
use tidelog_history::event::{Obligation, QueueEvent};
use tidelog_history::{Digest, EventKind, Invariant};
use tidelog_types::{BrokerId, Offset, TopicIdPartition};

use crate::backlog::{Backlog, earn_more_time};
use crate::broker::Process;
use crate::config::{FIRST_GROUPS_SEED, FIRST_HANDLERS_SEED, TopicSpec};
use crate::faults::UNMARKED_WITHIN;
use crate::recorder::{Failure, FailureKind, Options, Recorder, RunStats};
use crate::store::id_of;
use crate::world::World;
use crate::{groups, panics};

/// Time within which every partition must accept writes and reads again after the cluster has
/// healed (L31).
const ALIVE_WITHIN: Duration = Duration::from_secs(30);
/// Time within which other brokers must take over the partitions of an unreachable leader (L31).
const FAILOVER_WITHIN: Duration = Duration::from_secs(12);
/// Time allowed for clients to find the new leaders.
const FOUND_WITHIN: Duration = Duration::from_secs(5);
/// Probability, in thousandths, that a run makes one broker unreachable after the cluster has
/// healed.
const UNREACHABLE_PER_MILLE: u64 = 150;
/// Timeout for each step of a run's final phase, in which the clients finish their work and the
/// brokers converge.
const SETTLED_WITHIN: Duration = Duration::from_secs(90);
/// Time within which workers must finish all records, or a good part of a long backlog (Q11).
/// Dead records that their topic refused wait for a minute of it.
const WORKED_OFF_WITHIN: Duration = Duration::from_mins(3);
/// Interval between checks of a wait condition.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The result of a run.
#[derive(Debug, Clone)]
pub struct Verdict {
    pub seed: u64,
    /// The run's coverage counters.
    pub stats: RunStats,
    /// A digest of the whole history, if `Options::digest` was set.
    pub digest: u64,
    /// The failure, if there was one.
    pub violation: Option<Violation>,
}

/// The failure of a run.
#[derive(Debug, Clone)]
pub struct Violation {
    /// The kind of failure.
    pub broken: FailureKind,
    /// A description of the failure.
    pub what: String,
    /// The latest events of the history, as lines of text.
    pub tail: Vec<String>,
}

/// A missed deadline: the invariant that sets the deadline, and a description.
pub(crate) type MissedDeadline = (Invariant, String);

/// Runs a seed.
pub fn run(seed: u64, options: Options) -> Verdict {
    if (FIRST_GROUPS_SEED..FIRST_HANDLERS_SEED).contains(&seed) {
        return run_groups(seed, options);
    }
    run_with(seed, options, World::live)
}

fn run_groups(seed: u64, options: Options) -> Verdict {
    let (stats, tail, failure) = groups::run(seed, options);
    Verdict {
        seed,
        stats,
        digest: Digest::of_value(&options.digest.then_some(&tail)),
        violation: failure.map(|Failure { broken, what }| Violation { broken, what, tail }),
    }
}

/// Builds the simulated world for a seed and calls `live` on it. A panic is reported as the run's
/// failure.
fn run_with(
    seed: u64,
    options: Options,
    live: impl FnOnce(&mut World) -> Result<(), MissedDeadline>,
) -> Verdict {
    let mut world = None;
    let lived = panics::caught(|| {
        let world = world.insert(World::new(seed, options));
        if let Err((invariant, late)) = live(world) {
            world.context.history.fail(invariant, &late);
        }
        world.context.history.finish();
    });
    let mut history = world.map_or_else(|| Recorder::new(options), |world| *world.context.history);
    if let Err(panic) = lived {
        history.break_off(FailureKind::Panic, panic);
    }
    let violation = history
        .violation
        .take()
        .map(|Failure { broken, what }| Violation {
            broken,
            what,
            tail: history.tail(),
        });
    Verdict {
        seed,
        stats: history.stats,
        digest: history.digest(),
        violation,
    }
}

/// Builds a liveness violation (L31).
fn late(why: impl Into<String>) -> MissedDeadline {
    (Invariant::L31, why.into())
}

impl World {
    /// Drives a whole run. Fails if something does not happen in time.
    fn live(&mut self) -> Result<(), MissedDeadline> {
        self.wait(Duration::from_secs(20), |world| world.has_topics())
            .ok_or_else(|| late("the cluster did not come about"))?;
        self.begin_faults();
        let faulty = self.context.config.faulty * 3;
        self.wait(faulty, |world| world.are_faults_done());
        let rest = self.context.random.millis(500, 4000);
        let until = self.context.now + rest;
        self.run_until(until);
        if self.context.config.replace_after.is_some() {
            self.run_with_lost_broker()?;
        } else if self.context.config.amqp.is_none() && self.context.random.per_mille(UNREACHABLE_PER_MILLE) {
            self.run_with_unreachable_broker()?;
        }
        self.end_well()
    }

    fn heal_until_in_sync(&mut self) -> Result<(), MissedDeadline> {
        self.heal_everything();
        self.wait_unmarked(ALIVE_WITHIN, |world| {
            world.has_topics() && world.is_in_sync() && world.has_recovered_disks()
        })?
        .ok_or_else(|| late("not every replica comes to be in sync"))
    }

    /// Heals the cluster, then takes one broker away. Every partition must regain its replicas
    /// without it (R26). It returns only afterwards, so that the final checks see its disk too.
    fn run_with_lost_broker(&mut self) -> Result<(), MissedDeadline> {
        self.heal_until_in_sync()?;
        let Some((lost, disks)) = self.take_broker_away() else {
            return Ok(());
        };
        self.wait_unmarked(SETTLED_WITHIN, |world| world.has_replaced(lost))?
            .ok_or_else(|| late(format!("the replicas of broker {lost} are not replaced")))?;
        self.context.history.stats.brokers_replaced += 1;
        self.hosts[Self::index_of(lost)].disks = Some(disks);
        Ok(())
    }

    /// Heals the cluster, then makes one broker unreachable while that broker can still connect to
    /// the others. The other brokers must serve every partition that has enough replicas without
    /// it.
    fn run_with_unreachable_broker(&mut self) -> Result<(), MissedDeadline> {
        self.heal_until_in_sync()?;
        let Some(unreachable) = self.make_one_unreachable() else {
            return Ok(());
        };
        let until = self.context.now + FAILOVER_WITHIN;
        self.run_until(until);
        let image = self.newest_image();
        let is_other = |replica: &&BrokerId| **replica != unreachable;
        let can_do_without = |id: &TopicIdPartition| {
            let known = image.as_ref().and_then(|image| image.partition(*id));
            known.is_some_and(|known| {
                // The partition needs another ISR or ELR member. It may have none: with short
                // sessions, the unreachable broker may have fenced the other brokers before it
                // stepped down as metadata leader.
                let has_member = known
                    .isr
                    .iter()
                    .chain(&known.elr)
                    .any(|replica| is_other(&replica));
                let others = known.replicas.iter().filter(is_other).count();
                has_member && others >= known.min_insync_replicas as usize
            })
        };
        self.context.awaiting = self.partitions().into_iter().filter(can_do_without).collect();
        self.context.healed = self.context.fresh();
        let hurry_at = self.context.now + FOUND_WITHIN * 3 / 5;
        self.wait(FOUND_WITHIN, |world| {
            let (now, awaited) = (world.context.now, world.context.awaiting.first());
            // A slow producer may not pick each partition by chance.
            if let Some(partition) = awaited.filter(|_| now >= hurry_at) {
                world.clients.hurry(*partition, now + CHECK_INTERVAL);
            }
            awaited.is_none()
        })
        .ok_or_else(|| {
            let awaiting = &self.context.awaiting;
            late(format!(
                "without broker {unreachable}, which nobody reaches, nothing is acknowledged in {awaiting:?}"
            ))
        })?;
        self.context.history.stats.unreachable_runs += 1;
        self.context.heal(None);
        Ok(())
    }

    /// Heals all faults and finishes the run. From then on every partition must be served, and
    /// clients and brokers must converge.
    pub(crate) fn end_well(&mut self) -> Result<(), MissedDeadline> {
        self.heal_everything();
        let owed = self.partitions().into_iter().map(|partition| Obligation {
            partition,
            reads: true,
            writes: true,
        });
        let owed = owed.collect();
        self.context.awaiting = self.partitions().into_iter().collect();
        let healed = self.context.now;
        self.context.record(EventKind::Healed { owed });
        self.context.healed = self.context.fresh();
        self.clients.visit(&mut self.context);
        self.wait(ALIVE_WITHIN, |world| world.context.awaiting.is_empty())
            .ok_or_else(|| late(format!("nothing is acknowledged in {:?}", self.context.awaiting)))?;
        let recovery = self.context.now.saturating_sub(healed);
        self.context.history.stats.recovery_ms = recovery.as_millis() as u64;
        self.wait(ALIVE_WITHIN, |world| world.clients.have_visited())
            .ok_or_else(|| late("not every partition is read"))?;
        self.settle()
    }

    /// Waits until all sends have ended, all records have been read, and the group has consumed
    /// everything.
    fn settle(&mut self) -> Result<(), MissedDeadline> {
        let until = self.context.now + Duration::from_secs(1);
        self.run_until(until);
        self.wait(SETTLED_WITHIN, |world| world.clients.have_copiers_committed())
            .ok_or_else(|| (Invariant::T5, "a transactional id commits nothing".to_owned()))?;
        self.clients.stop_sending();
        for front_end in self.front_ends() {
            front_end.is_quiet = true;
        }
        self.wait(SETTLED_WITHIN, |world| {
            world.front_ends().all(|own| own.is_done())
        })
        .ok_or_else(|| late("a channel does not close, or an edit does not end"))?;
        self.wait(SETTLED_WITHIN, |world| world.clients.are_done_sending())
            .ok_or_else(|| late("what was sent comes to no end"))?;
        self.clients.audit(&mut self.context);
        // One reader takes the partitions in turn.
        let within = SETTLED_WITHIN * self.partitions().len().max(1) as u32;
        self.wait(within, |world| world.clients.audited().is_some())
            .ok_or_else(|| late("not everything can be read"))?;
        let ends: BTreeMap<_, _> = self.clients.audited().unwrap_or_default();
        if self.context.config.members > 0 {
            self.wait(SETTLED_WITHIN, |world| {
                world.clients.are_settled(&ends, &mut world.context)
            })
            .ok_or_else(|| late("the group is not handed everything"))?;
        }
        self.settle_queues(&ends);
        self.wait(WORKED_OFF_WITHIN, |world| {
            world
                .newest_image()
                .is_some_and(|image| !image.queues.values().any(|queue| queue.is_ending()))
        })
        .ok_or_else(|| late("a deleted queue does not end"))?;
        self.settle_transactions()?;
        let until = self.context.now + Duration::from_secs(3);
        self.run_until(until);
        self.wait(SETTLED_WITHIN, |world| world.has_expired())
            .ok_or_else(|| {
                let why = "what is older than its topic asks is still kept";
                (Invariant::P33, why.to_owned())
            })?;
        self.wait_unmarked(SETTLED_WITHIN, |world| world.have_moves_ended())?
            .ok_or_else(|| late("a move does not end"))?;
        if self.context.config.has_watch {
            self.wait(ALIVE_WITHIN, |world| world.is_in_sync())
                .ok_or_else(|| late("a replica stays out of its ISR without a mark"))?;
        }
        if self.context.config.bucket.is_some() {
            self.settle_bucket()?;
        }
        self.wait(SETTLED_WITHIN, |world| world.have_applied_the_same())
            .ok_or_else(|| {
                let why = "the brokers do not come to know the same metadata";
                (Invariant::M27, why.to_owned())
            })?;
        for host in &self.hosts {
            if let Some(process) = &host.process {
                process.note_everything_derived(&mut self.context);
            }
        }
        // All brokers are up here. If one had gone down after healing, the run would already have
        // failed.
        let up = self.hosts.iter().map(|host| host.broker).collect();
        self.context.record(EventKind::Ended { up });
        Ok(())
    }

    /// Waits until all records are in segments, and then until the dead objects are gone.
    fn settle_bucket(&mut self) -> Result<(), MissedDeadline> {
        let mut cleaned = self.cleaned_in_bucket();
        while self
            .wait(SETTLED_WITHIN, |world| world.bucket_problem().is_none())
            .is_none()
        {
            // Compaction may have a long backlog, and the bucket follows it generation by
            // generation.
            if std::mem::replace(&mut cleaned, self.cleaned_in_bucket()) >= cleaned {
                let problem = self.bucket_problem().unwrap_or_default();
                return Err(late(format!("the bucket does not catch up: {problem}")));
            }
        }
        self.await_sweep();
        // A history may outlast the run, and would hide the objects that never go.
        self.context.store.has_short_history = true;
        self.await_sweep();
        Ok(())
    }

    /// Waits until none of the present objects is dead, and records those that stay (B5).
    fn await_sweep(&mut self) {
        let objects: Vec<_> = self.context.store.listing.keys().copied().collect();
        let (until, point) = (self.context.now + SETTLED_WITHIN, self.context.store.newest);
        let mut dead = objects.clone();
        while !dead.is_empty()
            && self.context.now < until
            && self.run_until(self.context.now + Duration::from_secs(1))
        {
            if self.context.store.newest != point {
                dead = self.dead_objects(&objects);
            }
        }
        self.context
            .record_of_bucket(BucketEvent::Settled(dead.into_iter().map(id_of).collect()));
    }

    /// Waits until the transactions of the stopped producers have timed out, and records the
    /// result.
    fn settle_transactions(&mut self) -> Result<(), MissedDeadline> {
        let Some(timeout) = self.context.config.transactions.as_ref().map(|own| own.timeout) else {
            return Ok(());
        };
        let deadline = self.context.now + timeout + ALIVE_WITHIN;
        self.wait(SETTLED_WITHIN, |world| {
            let is_due = world.context.now >= deadline || world.unfinished_transactions().is_empty();
            let settled = is_due.then(|| world.settlement()).flatten();
            settled
                .map(|event| world.context.record_of_transactions(event))
                .is_some()
        })
        .ok_or_else(|| late("the results of the transactions cannot be read"))
    }

    /// Waits until the queues have worked off the records below `ends`, and records what they have
    /// left, in time or not.
    fn settle_queues(&mut self, ends: &BTreeMap<TopicIdPartition, Offset>) {
        let is_done = |backlog: &Backlog| backlog.unfinished.is_empty();
        let are_done = |world: &mut Self| world.backlogs(ends).iter().all(is_done);
        loop {
            let before = self.backlogs(ends);
            let is_in_time = self.wait(WORKED_OFF_WITHIN, are_done).is_some();
            if is_in_time || !earn_more_time(&before, &self.backlogs(ends)) {
                break;
            }
        }
        // Dead letters must be read before the queue that wrote them is judged.
        for Backlog {
            queue,
            dead,
            unfinished,
            ..
        } in self.backlogs(ends).into_iter().rev()
        {
            self.context
                .record_of_queue(queue, QueueEvent::Settled { dead, unfinished });
        }
    }

    /// True if every replica of every topic with time-based retention is empty. Meaningful only
    /// after the producers have stopped.
    fn has_expired(&self) -> bool {
        let topics = self.context.config.topics.iter();
        let expiring = topics.filter(|topic| topic.retention_ms.is_some());
        let mut partitions = expiring.flat_map(TopicSpec::iter);
        let processes = || self.hosts.iter().filter_map(|host| host.process.as_deref());
        let is_archived = |process: &Process, id| {
            process
                .applied()
                .image
                .archive(id)
                .is_some_and(|archive| archive.start < archive.end)
        };
        partitions
            .all(|id| processes().all(|process| process.log(id).is_empty() && !is_archived(process, id)))
    }

    /// True if all running brokers have applied the same metadata index.
    pub(crate) fn have_applied_the_same(&self) -> bool {
        let processes = self.hosts.iter().filter_map(|host| host.process.as_deref());
        let indices: BTreeSet<_> = processes.map(|process| process.applied().index).collect();
        indices.len() == 1
    }

    /// Like [`Self::wait`], but also waits until no broker is marked. A mark keeps its broker out
    /// of ISRs, so the time begins again at its end.
    fn wait_unmarked(
        &mut self,
        within: Duration,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> Result<Option<()>, MissedDeadline> {
        let until = self.context.now + UNMARKED_WITHIN;
        loop {
            let result = self.wait(within, |world| {
                world.mark_of_sickness().is_some() || condition(world)
            });
            let (Some((broker, _)), None) = (self.mark_of_sickness(), &self.context.history.violation) else {
                return Ok(result);
            };
            self.wait(until.saturating_sub(self.context.now), |world| {
                world.mark_of_sickness().is_none()
            })
            .ok_or_else(|| {
                (
                    Invariant::L44,
                    format!("the mark of broker {broker} does not end"),
                )
            })?;
        }
    }

    /// Advances time until the condition holds. Returns `None` on timeout. A violation also ends
    /// the wait.
    fn wait(&mut self, within: Duration, mut condition: impl FnMut(&mut Self) -> bool) -> Option<()> {
        let until = self.context.now + within;
        while !condition(self) {
            if self.context.now >= until {
                return None;
            }
            let next = (self.context.now + CHECK_INTERVAL).min(until);
            if !self.run_until(next) {
                return Some(());
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::describe;

    #[test]
    fn panic_fails_seed_and_keeps_event_tail() {
        let verdict = run_with(7, Options::default(), |world| {
            world.run_until(Duration::from_secs(1));
            panic!("a rule is broken");
        });
        let violation = verdict.violation.as_ref().unwrap();
        assert_eq!(violation.broken, FailureKind::Panic);
        assert!(violation.what.contains("a rule is broken"), "{}", violation.what);
        assert!(violation.what.contains(file!()), "{}", violation.what);
        assert_eq!(violation.tail.len() as u64, verdict.stats.events.min(400));
        assert!(verdict.stats.events > 0);
        let told = describe(&verdict, Some("mutant:read-above-high-watermark"));
        let newest = violation.tail.last().unwrap();
        let command = "cargo xtask sim --seed 7 --mutant mutant:read-above-high-watermark --trace";
        for part in [newest, &violation.what, "seed 7: panic", command] {
            assert!(told.contains(part), "{part:?} is not in {told}");
        }
    }

    #[test]
    fn seed_of_groups_replays_exactly_and_keeps_its_account() {
        let options = Options {
            digest: true,
            ..Options::default()
        };
        let [first, again, other] = [3, 3, 4].map(|number| run(FIRST_GROUPS_SEED + number, options));
        assert!(first.violation.is_none(), "{}", describe(&first, None));
        assert!(first.stats.accounted_records > 0 && first.stats.days > 7);
        assert_eq!((first.digest, first.stats), (again.digest, again.stats));
        assert_ne!(first.digest, other.digest);
    }

    #[test]
    fn violation_before_panic_takes_precedence() {
        let verdict = run_with(7, Options::default(), |world| {
            world.context.history.fail(Invariant::L31, "late");
            panic!("and then this");
        });
        let violation = verdict.violation.unwrap();
        assert_eq!(violation.broken, FailureKind::Invariant(Invariant::L31));
        assert_eq!(violation.what, "L31: late");
    }
}
