//! The copy of one partition, as a state machine without I/O or a clock. The rounds tell it what
//! the source has, and a lane performs its steps.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, anyhow};
use tidelog_types::{ErrorCode, TopicId, TopicPartition};
use tokio::time::Instant;

use crate::comparison::{Comparison, Digest, Verdict};
use crate::rewrite::{Stretch, rewrite};
use crate::source::{FetchResult, Leader, Place, SourceError};

/// Time after which a failure that retries have not cured is reported.
const GRACE: Duration = Duration::from_secs(10);
/// Time after which an open transaction is reported. It is Kafka's default timeout.
const TRANSACTION_GRACE: Duration = Duration::from_mins(1);
/// A later response may be empty because the source has given up on its bucket.
const QUICK: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(5);
const DIVERGED: &str = "the source no longer has the records that were copied, as after an unclean election; \
                        only the copy has them now, so promote it with --source-is-lost and --topics, or save \
                        them and delete it to copy it again";
const LATE: &str = "the copy is further behind than the source's delete.retention.ms, so deleted keys could \
                    live on in it; raise that config, and delete the topic at Tidelog to copy it again, or run \
                    the mirror with --accept-missed-tombstones";

pub(crate) type Board = BTreeMap<TopicPartition, Progress>;

pub(crate) struct Progress {
    pub(crate) topic_id: TopicId,
    source_id: TopicId,
    pub(crate) leader: Option<Leader>,
    /// The source's first offset, once it is known.
    start: Option<u64>,
    pub(crate) end: u64,
    /// Batches from here on wait, because their schemas may be missing.
    pub(crate) limit: u64,
    /// The replicated end of the copy, as it was last seen.
    pub(crate) copied: u64,
    phase: Phase,
    /// The start that the next append asks for, or 0.
    trim: u64,
    /// The copy's start, as far as it is known.
    trimmed: u64,
    /// The offset at which the copy begins. A new one begins at the source's first start.
    pub(crate) origin: Option<u64>,
    /// The offset up to which a gap is counted, and may be filled.
    skippable: u64,
    /// The source's end at some time, which the copy has not reached.
    aim: Option<(u64, Instant)>,
    /// The time of the last aim that it has reached.
    caught_up: Instant,
    /// False if the copy keeps the records that the source deletes.
    pub(crate) follows_trims: bool,
    /// Also true until that is known.
    pub(crate) is_compacted: bool,
    /// True to go on without a compacted last batch that the source counts, but never returns.
    pub(crate) hides_last_batch: bool,
    /// True once Tidelog has refused some records, so that all later ones are looked into.
    repairs: bool,
    /// Time for which the source keeps tombstones, if a longer lag must stop the copy.
    pub(crate) max_lag: Option<Duration>,
    trouble: Option<Trouble>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    /// The end of the copy must be read.
    Probe,
    Compare(Comparison),
    Copy,
    /// Stopped with this cause, until the command runs again.
    Stop(&'static str),
}

/// The work of a lane's turn for one partition.
#[derive(Debug, Default)]
pub(crate) struct Step {
    /// Without batches, it only trims and returns the end.
    pub(crate) append: Option<(Stretch, AppendNote)>,
    /// The offsets to read from the copy.
    pub(crate) read: Option<Range<u64>>,
    /// The offset to fetch at the source meanwhile.
    pub(crate) fetch: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct AppendNote {
    pub(crate) trim: u64,
    is_probe: bool,
}

struct Trouble {
    text: String,
    since: Instant,
    grace: Duration,
    retry: Instant,
}

/// The calls of the rounds.
impl Progress {
    /// The copy had all that the source had at `caught_up`.
    pub(crate) const fn new(topic_id: TopicId, source_id: TopicId, caught_up: Instant) -> Self {
        Self {
            topic_id,
            source_id,
            leader: None,
            start: None,
            end: 0,
            limit: 0,
            copied: 0,
            phase: Phase::Probe,
            trim: 0,
            trimmed: 0,
            origin: None,
            skippable: 0,
            aim: None,
            caught_up,
            follows_trims: true,
            is_compacted: true,
            hides_last_batch: false,
            repairs: false,
            max_lag: None,
            trouble: None,
        }
    }

    /// A new leader may lack records, so the last ones are compared again.
    pub(crate) fn set_leader(&mut self, leader: Option<Leader>) {
        if self.leader != leader {
            self.leader = leader;
            self.enter(Phase::Probe);
        }
    }

    /// Takes the source's offsets, which were read after `asked`.
    pub(crate) fn set_offsets(&mut self, offsets: Range<u64>, asked: Instant) {
        (self.start, self.end) = (Some(offsets.start), offsets.end);
        self.origin.get_or_insert(offsets.start);
        self.aim_at(offsets.end, asked);
    }

    /// Takes the source's start in a stored round. `repeats` makes up for a trim that a queue held.
    pub(crate) const fn trim_to(&mut self, start: u64, repeats: bool) {
        self.trim = if self.follows_trims && (repeats || start > self.trimmed) {
            start
        } else {
            0
        };
    }

    /// Returns the offsets that the source has deleted before they were copied, unless they may be
    /// skipped already.
    pub(crate) fn gap(&self, now: Instant) -> Option<Range<u64>> {
        let gap = self.copied.max(self.skippable)..self.start?;
        Some(gap).filter(|gap| self.phase == Phase::Copy && self.is_due(now) && !gap.is_empty())
    }

    pub(crate) const fn skip_to(&mut self, offset: u64) {
        self.skippable = offset;
    }

    pub(crate) fn refuse_gap(&mut self, gap: &Range<u64>, now: Instant) {
        let text = format!(
            "the source has deleted the offsets {} to {} before they were copied, and a group or a queue reads the \
             topic at Tidelog; run the mirror with --accept-gaps to go on without them",
            gap.start,
            gap.end - 1
        );
        self.fail(text, GRACE, now);
    }

    pub(crate) fn has_reached(&self, end: u64) -> bool {
        self.phase == Phase::Copy && self.copied >= end
    }

    pub(crate) fn lag(&self) -> u64 {
        self.end.saturating_sub(self.copied.max(self.start.unwrap_or(0)))
    }

    pub(crate) fn problem(&self, now: Instant) -> Option<&str> {
        match (&self.phase, &self.trouble) {
            (Phase::Stop(text), _) => Some(text),
            (_, Some(trouble)) if now >= trouble.since + trouble.grace => Some(&trouble.text),
            _ => None,
        }
    }
}

/// The calls of a lane.
impl Progress {
    pub(crate) fn place(&self, partition: &TopicPartition) -> Option<Place> {
        Some(Place {
            partition: partition.clone(),
            topic_id: self.source_id,
            leader: self.leader.clone()?,
        })
    }

    /// `fetched` has the batches of the lane's last turn.
    pub(crate) fn plan(&mut self, fetched: Option<Stretch>, now: Instant) -> Step {
        let Some(start) = self.start.filter(|_| self.is_due(now) || fetched.is_some()) else {
            return Step::default();
        };
        let (mut step, trim) = (Step::default(), self.trim);
        let append = |stretch, is_probe| Some((stretch, AppendNote { trim, is_probe }));
        match &mut self.phase {
            Phase::Stop(_) => {}
            Phase::Probe => step.append = append(Stretch::at(self.copied), true),
            Phase::Compare(comparison) => {
                if !comparison.begin_at(start.max(self.trimmed)) {
                    self.enter(Phase::Copy);
                } else if comparison.ours.is_none() {
                    step.read = Some(comparison.window.clone());
                } else {
                    step.fetch = Some(comparison.next);
                }
            }
            Phase::Copy => {
                let mut stretch = fetched.unwrap_or(Stretch::at(self.copied));
                stretch.fill(self.skippable);
                step.fetch = Some(stretch.end).filter(|next| (start..self.limit).contains(next));
                if trim > 0 || !stretch.batches.is_empty() {
                    step.append = append(stretch, false);
                } else if self.copied >= self.limit {
                    self.trouble = None;
                }
            }
        }
        step
    }

    /// Takes the end of the copy.
    pub(crate) fn appended(&mut self, note: AppendNote, result: Result<u64>, now: Instant) {
        let code = result
            .as_ref()
            .err()
            .and_then(|error| error.downcast_ref::<tidelog_client::Error>()?.code());
        self.repairs |= matches!(code, Some(ErrorCode::InvalidRecord | ErrorCode::CorruptMessage));
        let Some(end) = self.at_target(result, now) else {
            return;
        };
        self.copied = end;
        if note.trim > 0 && note.trim == self.trim {
            (self.trimmed, self.trim) = (note.trim.min(end), 0);
        }
        if end == 0 {
            (self.caught_up, self.aim) = (now, None);
        }
        match self.phase {
            _ if note.is_probe && end == 0 => self.enter(Phase::Copy),
            _ if note.is_probe => self.enter(Phase::Compare(Comparison::before(end))),
            Phase::Copy => self.trouble = None,
            // The former leader's lane has appended behind the compared records.
            _ => self.enter(Phase::Probe),
        }
    }

    /// Takes the start of the copy, and its records in `window`.
    pub(crate) fn was_read(&mut self, window: &Range<u64>, result: Result<(u64, Vec<Digest>)>, now: Instant) {
        if let Some((start, ours)) = self.at_target(result, now)
            && let Phase::Compare(comparison) = &mut self.phase
            && comparison.window == *window
        {
            (self.trimmed, comparison.ours) = (start, Some(ours));
        }
    }

    /// Returns the batches to append, unless the partition has changed since `asked`. `had_room`
    /// is true if no other partition can have filled the response.
    pub(crate) fn fetched(
        &mut self,
        from: u64,
        (result, had_room): (Result<FetchResult, SourceError>, bool),
        (asked, now): (Instant, Instant),
    ) -> Option<Stretch> {
        let result = result.map_err(|error| match error {
            SourceError::Refusal(_, code) if i32::from(code) == ErrorCode::OffsetOutOfRange.number() => {
                anyhow!("{error} at offset {from}. If that lasts, {DIVERGED}")
            }
            _ => error.into(),
        });
        let result = result.and_then(|fetched| match self.phase {
            Phase::Compare(_) => self.compare(from, fetched, had_room).map(|()| None),
            Phase::Copy if from == self.copied => self.copy(fetched, had_room, (asked, now)),
            _ => Ok(None),
        });
        result.unwrap_or_else(|error| {
            // The source may have lost records, and could fill their offsets again.
            self.enter(Phase::Probe);
            self.fail(format!("{error:#}"), GRACE, now);
            None
        })
    }
}

impl Progress {
    fn copy(
        &mut self,
        fetched: FetchResult,
        had_room: bool,
        (asked, now): (Instant, Instant),
    ) -> Result<Option<Stretch>> {
        let (from, end, stable) = (self.copied, fetched.end, fetched.stable);
        if end > 0 {
            self.aim_at(end, asked);
        }
        if (1..end).contains(&from) && self.max_lag.is_some_and(|most| now - self.caught_up > most) {
            self.enter(Phase::Stop(LATE));
            return Ok(None);
        }
        let is_hidden = self.hides_last_batch
            && had_room
            && fetched.batches.is_empty()
            && stable == end
            && now - asked < QUICK;
        let mut stretch = rewrite(fetched, &(from..self.limit), self.repairs)?;
        // One empty response would be too little evidence to go on without those offsets.
        let is_lasting = |own: &Trouble| own.text == no_records(from) && now >= own.since + GRACE / 2;
        if is_hidden && self.trouble.as_ref().is_some_and(is_lasting) {
            stretch.fill(end.min(self.end));
        }
        if stretch.end > from {
            return Ok(Some(stretch));
        } else if from >= self.end {
            self.trouble = None;
        } else if (stable..end).contains(&from) {
            let text = format!(
                "a transaction is open at offset {from} of the source; wait for its timeout, or abort it with \
                 kafka-transactions.sh"
            );
            self.fail(text, TRANSACTION_GRACE, now);
        } else if had_room {
            self.trouble
                .take_if(|own| is_hidden && own.text != no_records(from));
            self.fail(no_records(from), GRACE, now);
        }
        Ok(None)
    }

    fn compare(&mut self, from: u64, fetched: FetchResult, had_room: bool) -> Result<()> {
        let Phase::Compare(comparison) = &mut self.phase else {
            return Ok(());
        };
        if comparison.ours.is_none() || comparison.next != from {
            return Ok(());
        }
        let is_hidden = self.hides_last_batch && had_room && fetched.batches.is_empty();
        let hidden_until = if is_hidden { fetched.stable } else { from };
        let mut stretch = rewrite(fetched, &(from..comparison.window.end), true)?;
        stretch.fill(hidden_until);
        let end = stretch.end.min(comparison.window.end);
        if end == from && had_room {
            return Err(anyhow!(
                "the source has nothing at offset {from}. If that lasts, {DIVERGED}"
            ));
        }
        match comparison.add(stretch.digests(end)?, end, self.is_compacted) {
            Verdict::Open => {}
            Verdict::Equal => self.enter(Phase::Copy),
            Verdict::Different => self.enter(Phase::Stop(DIVERGED)),
        }
        Ok(())
    }

    fn aim_at(&mut self, end: u64, asked: Instant) {
        if let Some((_, at)) = self.aim.take_if(|(end, _)| self.copied >= *end) {
            self.caught_up = self.caught_up.max(at);
        }
        if self.has_reached(end) {
            self.caught_up = self.caught_up.max(asked);
        } else {
            self.aim.get_or_insert((end, asked));
        }
    }

    fn at_target<T>(&mut self, result: Result<T>, now: Instant) -> Option<T> {
        let failed = |error: &anyhow::Error| {
            self.enter(Phase::Probe);
            self.fail(format!("Tidelog does not take the copy: {error}"), GRACE, now);
        };
        result.inspect_err(failed).ok()
    }

    fn enter(&mut self, phase: Phase) {
        if !matches!(self.phase, Phase::Stop(_)) {
            self.phase = phase;
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        self.trouble.as_ref().is_none_or(|trouble| trouble.retry <= now)
    }

    /// Retries slow down as a failure lasts.
    fn fail(&mut self, text: String, grace: Duration, now: Instant) {
        let since = self.trouble.as_ref().map_or(now, |trouble| trouble.since);
        let retry = now + (now - since).clamp(MAX_PAUSE / 25, MAX_PAUSE);
        self.trouble = Some(Trouble {
            text,
            since,
            grace,
            retry,
        });
    }
}

fn no_records(from: u64) -> String {
    format!("the source gives no records from offset {from} on, although it has more")
}

#[cfg(test)]
mod tests;
