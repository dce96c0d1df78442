//! Names a group's stuck records, and keeps its monitor current.

use std::time::Duration;

use parking_lot::Mutex;
use tidelog_types::plural;
use tokio::time::Instant;

use super::call::{STUCK_AFTER, place};
use super::dead_letters;
use super::monitor::{Monitor, STALE_AFTER, Stats, UnfinishedRecord, not_running};
use super::pool::{Pool, State};
use super::worker::BLOCKED;
use crate::consumer::{Consumer, Ends};
use crate::runtime::sleep;

const TICK: Duration = Duration::from_millis(250);
const ENDS_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Watch<'a> {
    pub(super) pool: &'a Pool,
    pub(super) group: &'a str,
    pub(super) monitor: &'a Monitor,
    /// The ends of the member's partitions, and the time at which they were asked for.
    pub(super) ends: Mutex<Option<(Ends, Instant)>>,
}

impl Watch<'_> {
    /// Runs until it is dropped.
    pub(super) async fn run(&self, consumer: &Consumer) {
        let ticks = async {
            loop {
                self.pool.feed.count_poll();
                self.report();
                sleep(TICK).await;
            }
        };
        // A partition that is held up is not fetched, so fetches do not show its end.
        let ends = async {
            while self.monitor.is_watched() {
                let asked = Instant::now();
                if let Ok(ends) = consumer.end_offsets().await {
                    *self.ends.lock() = Some((ends, asked));
                }
                sleep(ENDS_INTERVAL).await;
            }
        };
        tokio::join!(ticks, ends);
    }

    pub(super) fn report(&self) {
        let (pool, now) = (self.pool, Instant::now());
        let (state, time) = (&mut *pool.state.lock(), now - pool.began);
        pool.tick(state);
        let stuck = stuck(state, time).map(|message| state.warnings.stuck(self.group, message, now));
        if !self.monitor.is_watched() {
            return;
        }
        let oldest = state.scheduler.oldest().and_then(|(id, offset, since)| {
            Some(UnfinishedRecord {
                topic: state.sources.get(&id)?.topic.clone(),
                partition: id.partition.0,
                offset: offset.0,
                age: time.saturating_sub(since),
            })
        });
        let ends = self.ends.lock();
        let ends = ends.as_ref().filter(|(_, asked)| now < *asked + STALE_AFTER);
        let stats = Stats {
            running: state.scheduler.running(),
            unfinished: state.scheduler.unfinished(),
            blocked: state
                .scheduler
                .failed()
                .filter(|(_, is_retried)| !is_retried)
                .count(),
            lag: ends.and_then(|(ends, _)| pool.feed.lag(ends)),
            oldest,
            ..state.stats.clone()
        };
        let ready = if state.is_stopping {
            Err(not_running())
        } else {
            pool.feed.ready()
        };
        self.monitor
            .report(stats, ready.and_then(|()| stuck.map_or(Ok(()), Err)));
    }
}

/// Describes the record that is stuck worst, if there is one.
fn stuck(state: &State, time: Duration) -> Option<String> {
    let is_old = |since: Duration| since + STUCK_AFTER <= time;
    if let Some((since, failure)) = state.committing.as_ref().filter(|(since, _)| is_old(*since)) {
        let (seconds, why) = (time.saturating_sub(*since).as_secs(), failure.as_ref());
        let why = why.map_or_else(|| "check the cluster's health".to_owned(), ToString::to_string);
        return Some(format!("no transaction has committed for {seconds} s: {why}"));
    }
    let letter = state.scheduler.failed().find_map(|(job, _)| {
        let error = job.value.history.as_ref()?.letter_failure.as_ref()?;
        Some(dead_letters::failed(&job.value.record, error))
    });
    if letter.is_some() {
        return letter;
    }
    let failing = || (state.scheduler.failed()).filter(|(job, is_retried)| !is_retried || is_old(job.since));
    let hanging = || state.scheduler.turns().filter(|(.., started)| is_old(*started));
    let first = match failing().min_by_key(|(job, is_retried)| (*is_retried, job.since)) {
        Some((job, is_retried)) => format!(
            "the handler has failed for {} in {}: {}; {}",
            place(&job.value.record),
            plural(job.failures as usize, "attempt"),
            job.value.failure().unwrap_or_default(),
            if is_retried {
                "it is still retried"
            } else {
                BLOCKED
            }
        ),
        None => {
            let (id, offset, started) = hanging().min_by_key(|(.., started)| *started)?;
            format!(
                "the handler has been running for {} s for {}-{} at offset {offset}; if it can hang, set \
                 `attempt_timeout`",
                time.saturating_sub(started).as_secs(),
                state
                    .sources
                    .get(&id)
                    .map_or_else(|| id.topic_id.to_string(), |source| source.topic.to_string()),
                id.partition
            )
        }
    };
    Some(match failing().count() + hanging().count() {
        1 => first,
        count => format!("{count} records are stuck, and {first}"),
    })
}
