//! A task that runs a group's handler, one turn after another.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tidelog_member::scheduler::{Job, Outcome, Turn};
use tidelog_types::ErrorCode;
use tokio::time::Instant;

use super::call::{self, place};
use super::dead_letters;
use super::input::Delivery;
use super::pool::{Entry, GiveUp, History, Pool, Work};
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::failure::Failure;
use crate::producer::Producer;
use crate::record::{ConsumedRecord, Record};

/// Time for which a worker keeps its thread while its handlers never wait.
const TIME_SLICE: Duration = Duration::from_millis(1);

#[derive(Clone)]
pub(super) struct Worker {
    pub(super) client: Client,
    pub(super) group: Arc<str>,
    pub(super) pool: Arc<Pool>,
    /// Sends dead letters, unless transactions do.
    pub(super) producer: Option<Producer>,
}

impl Worker {
    pub(super) async fn run<C, R>(self, handler: C)
    where
        C: FnOnce(Delivery, Vec<Delivery>) -> R + Clone + Send,
        R: Future<Output = Result<Vec<Record>, Failure>> + Send,
    {
        let mut slice_began = None;
        let mut work = Work {
            turn: None,
            outcome: Outcome::Finished,
            started: Duration::ZERO,
            is_lone: false,
        };
        loop {
            self.pool.next(&mut work);
            let Some(turn) = &mut work.turn else {
                slice_began = None;
                self.pool.work.notified().await;
                continue;
            };
            let has_waited;
            (work.outcome, has_waited) = self.work(turn, work.is_lone, handler.clone()).await;
            let began = *slice_began.get_or_insert(work.started);
            let is_due = !has_waited && work.started >= began + TIME_SLICE;
            slice_began.take_if(|_| has_waited || is_due);
            if is_due {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Runs a turn. Also returns true if it had to wait.
    async fn work<C, R>(&self, turn: &mut Turn<Entry>, is_lone: bool, handler: C) -> (Outcome, bool)
    where
        C: FnOnce(Delivery, Vec<Delivery>) -> R + Send,
        R: Future<Output = Result<Vec<Record>, Failure>> + Send,
    {
        let history = &mut turn.first.value.history;
        let last = history.take_if(|history| history.dead_after.is_none());
        if let Some(last) = last.filter(|last| last.is_refused) {
            self.pool.spread(&mut self.pool.state.lock());
            let failure = Failure::permanent(last.failure.unwrap_or_default());
            return (Box::pin(self.failed(&mut turn.first, true, failure)).await, true);
        }
        if history.is_some() {
            self.pool.spread(&mut self.pool.state.lock());
            return (Box::pin(self.bury(&mut turn.first)).await, true);
        }
        let delivery = |job: &Job<Entry>| Delivery::new(Arc::clone(&job.value.record), job.failures + 1);
        let (first, rest) = (delivery(&turn.first), turn.rest.iter().map(delivery).collect());
        let span = call::span(&self.client, &self.group, &first, first.attempt());
        let handling = async move {
            let mut outputs = handler(first, rest).await?;
            for output in &mut outputs {
                self.client.inner.add_trace(output);
            }
            Ok(outputs)
        };
        let mut attempt = pin!(call::attempt(handling, span, self.pool.policy.limits.timeout));
        let mut has_waited = false;
        let result = poll_fn(|context| {
            let polled = attempt.as_mut().poll(context);
            if polled.is_pending() && !std::mem::replace(&mut has_waited, true) && is_lone {
                self.pool.spread(&mut self.pool.state.lock());
            }
            polled
        });
        let outcome = match result.await {
            Ok(outputs) => self.finished(&mut turn.first.value, outputs),
            Err(failure) => Box::pin(self.failed(&mut turn.first, turn.rest.is_empty(), failure)).await,
        };
        (outcome, has_waited)
    }

    fn finished(&self, entry: &mut Entry, outputs: Vec<Record>) -> Outcome {
        if self.pool.policy.transactional_id.is_none() {
            return Outcome::Finished;
        }
        let bytes = outputs
            .iter()
            .map(|one| size_of::<Record>() + one.size_bytes())
            .sum();
        entry.history.get_or_insert_default().outputs = outputs;
        Outcome::Kept(bytes)
    }

    async fn failed(&self, job: &mut Job<Entry>, is_alone: bool, failure: Failure) -> Outcome {
        let (policy, attempts) = (&self.pool.policy, job.failures + 1);
        let is_last = failure.is_permanent() || policy.max_attempts.is_some_and(|max| attempts >= max);
        job.value.history.get_or_insert_default().failure = Some(failure.to_string());
        self.pool.state.lock().stats.failures += 1;
        if !job.value.record.is_current() {
            return Outcome::Failed;
        }
        let (record, group) = (place(&job.value.record), &*self.group);
        let failed = format!("the handler has failed for {record} in attempt {attempts}: {failure}");
        match policy.give_up {
            _ if !(is_last && is_alone) => {
                self.warn(&format!("{failed}; it will be retried"));
                Outcome::Failed
            }
            _ if self.has_letter(&job.value) => {
                self.warn(&format!("{failed}; it becomes a dead letter"));
                job.value.history.get_or_insert_default().dead_after = Some(attempts);
                self.bury(job).await
            }
            GiveUp::Skip => {
                tracing::warn!(group, "{failed}; it is skipped");
                self.pool.state.lock().stats.skipped += 1;
                self.finished(&mut job.value, Vec::new())
            }
            GiveUp::Stop => {
                let kind = ErrorKind::GaveUp;
                self.pool.stop(Some(Error::new(
                    kind,
                    format!("group {group} has stopped, because {failed}"),
                )));
                Outcome::Blocked
            }
            GiveUp::Block => {
                tracing::error!(group, "{failed}; {BLOCKED}");
                Outcome::Blocked
            }
        }
    }

    /// A pattern may match the dead-letter topic, whose copies would then never end.
    fn has_letter(&self, entry: &Entry) -> bool {
        let topic = self.pool.policy.dead_letters.as_deref();
        topic.is_some_and(|topic| topic != entry.record.topic.as_str())
    }

    /// Replaces the outputs of an input after the cluster has refused one. Returns false if the
    /// input cannot be finished without them, and fails permanently when it comes again.
    pub(super) fn refused(&self, entry: &mut Entry, error: &Error) -> Result<bool, Error> {
        let (has_letter, place) = (self.has_letter(entry), place(&entry.record));
        let history = entry.history.get_or_insert_default();
        if history.is_bare {
            return Err(error.clone().context(format!("the dead letter of {place}")));
        }
        history.is_bare = history.dead_after.is_some();
        if !history.is_bare {
            let reason = format!("the cluster has refused its output: {error}");
            if !has_letter && self.pool.policy.give_up != GiveUp::Skip {
                self.pool.refuse(&entry.record, reason);
                return Ok(false);
            }
            {
                let stats = &mut self.pool.state.lock().stats;
                stats.failures += 1;
                stats.dead_letters += u64::from(has_letter);
                stats.skipped += u64::from(!has_letter);
            }
            if has_letter {
                self.warn(&format!("{place} becomes a dead letter, because {reason}"));
            } else {
                tracing::warn!(group = &*self.group, "{place} is skipped, because {reason}");
            }
            (history.failure, history.dead_after) = (Some(reason), has_letter.then_some(1));
        }
        history.outputs = Vec::from_iter(has_letter.then(|| self.letter(&entry.record, history)));
        Ok(true)
    }

    fn letter(&self, record: &ConsumedRecord, history: &History) -> Record {
        let topic = self.pool.policy.dead_letters.as_deref().unwrap_or_default();
        if history.is_bare {
            tracing::warn!(
                group = &*self.group,
                "the dead letter of {} gets no headers of its own, because it would be too large for topic \
                 {topic}; raise that topic's max.message.bytes",
                place(record)
            );
            return record.to_record(topic);
        }
        let (attempts, reason) = (history.dead_after.unwrap_or_default(), history.failure.as_deref());
        dead_letters::copy(record, (topic, &self.group), attempts, reason.unwrap_or_default())
    }

    /// Finishes a record by its dead letter.
    async fn bury(&self, job: &mut Job<Entry>) -> Outcome {
        let topic = self.pool.policy.dead_letters.as_deref().unwrap_or_default();
        let Entry { record, history, .. } = &mut job.value;
        let history = history.get_or_insert_default();
        let copy = self.letter(record, history);
        let outcome = match &self.producer {
            None => self.finished(&mut job.value, vec![copy]),
            Some(producer) => match producer.send(copy).await {
                Ok(_) => Outcome::Finished,
                Err(error) => {
                    if error.is_unknown_topic() {
                        // The retry reports a topic that is still missing.
                        let _ = dead_letters::prepare(&self.client, topic).await;
                    }
                    history.is_bare |= error.code() == Some(ErrorCode::MessageTooLarge);
                    self.warn(&format!(
                        "{}; it will be retried",
                        dead_letters::failed(record, &error)
                    ));
                    history.letter_failure = Some(error);
                    return Outcome::Failed;
                }
            },
        };
        self.pool.state.lock().stats.dead_letters += 1;
        outcome
    }

    fn warn(&self, message: &str) {
        let left_out = self.pool.state.lock().warnings.failure(Instant::now());
        match left_out {
            Some(other_failures) => tracing::warn!(group = &*self.group, other_failures, "{message}"),
            None => tracing::debug!(group = &*self.group, "{message}"),
        }
    }
}

/// The end of a message about a blocked record.
pub(super) const BLOCKED: &str = "the records that must follow it wait until the handler is fixed and \
                                  restarted; to go on without it, set `give_up`, or `dead_letters` unless \
                                  you use `offsets_from`";
