//! DeleteRecords: deletes the start of a log, up to an offset.

use std::sync::Arc;
use std::time::Duration;

use tidelog_fair::Party;
use tidelog_record::BatchView;
use tidelog_types::advice::Explanation;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, Refusal, SkipReason};
use tokio::time::{Instant, sleep, timeout_at};

use super::partition::Partition;
use super::state::Acknowledgement;

/// Time for which a mirror's trim waits for the answer of queues and groups.
const ANSWER_PATIENCE: Duration = Duration::from_secs(1);
const ANSWER_POLL: Duration = Duration::from_millis(10);

/// Result of deleting records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletedRecords {
    /// The new log start offset. The records below it stay deleted, even if another replica becomes
    /// leader.
    pub log_start: Offset,
    /// Epoch of the responding leader.
    pub leader_epoch: LeaderEpoch,
}

impl Partition {
    /// Deletes the records below `before`, or all committed records if it is `None`. Unless
    /// `is_exact` is set, `before` is rounded down to the start of its batch.
    ///
    /// Returns once every in-sync replica has made the deletion durable, or on a tiered partition,
    /// once the metadata has it (R32). Fails with REQUEST_TIMED_OUT if that takes too long. The
    /// records are then unreadable on this leader, but may reappear under another leader. Retrying
    /// is safe.
    pub async fn delete_records(
        self: &Arc<Self>,
        leader_epoch: Option<LeaderEpoch>,
        before: Option<Offset>,
        is_exact: bool,
        timeout: Duration,
    ) -> Result<DeletedRecords, Refusal> {
        let deadline = Instant::now() + timeout;
        let (before, leader_epoch) = self.deletable(leader_epoch, before)?;
        let log_start = if is_exact {
            before
        } else {
            self.batch_start(before).await?
        };
        let done = self.delete_below(leader_epoch, log_start)?;
        self.until_deleted(done, deadline, timeout).await?;
        // Report the committed log start if it is higher, because an earlier request may have
        // deleted more. Deletions that are still in progress are not included.
        let committed = self.state.lock().replica().committed_start();
        Ok(DeletedRecords {
            log_start: committed.map_or(log_start, |committed| committed.max(log_start)),
            leader_epoch,
        })
    }

    /// Deletes the records below `until` that no queue or group holds. If their answer is late, a
    /// later call deletes.
    pub(crate) async fn delete_unheld(
        self: &Arc<Self>,
        until: Offset,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        let (until, epoch) = self.deletable(None, Some(until))?;
        let (holds, began) = (&self.context.retention.holds, Instant::now());
        let groups = holds.demand_on(self.id()).map(|demand| (demand.pressure, until));
        let delete = || {
            let mut answers = holds.answers.lock();
            let kept = holds.lowest_needed(&mut answers, self.id(), epoch, (until, groups));
            self.delete_below(epoch, kept.min(until))
        };
        let is_open = || holds.answers.lock().is_open(self.id());
        let mut done = delete()?;
        if is_open() {
            while is_open() && began.elapsed() < ANSWER_PATIENCE {
                sleep(ANSWER_POLL).await;
            }
            if !is_open() {
                done = delete()?;
            }
        }
        self.until_deleted(done, began + timeout, timeout).await
    }

    async fn until_deleted(
        &self,
        done: Option<Acknowledgement>,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        let Some(done) = done else { return Ok(()) };
        match timeout_at(deadline, done).await {
            Ok(Ok(outcome)) => outcome.map(drop),
            Ok(Err(_)) => Err(outcome_unknown("the broker is stopping")),
            Err(_) => {
                let is_tiered = self.state.lock().replica().log().archive().is_some();
                let missing = if is_tiered {
                    "the metadata leader has not"
                } else {
                    "not all in-sync replicas"
                };
                Err(outcome_unknown(&format!(
                    "{missing} confirmed the deletion within {timeout:?}"
                )))
            }
        }
    }

    /// Resolves the offset to delete up to. Fails if it is above the high watermark.
    fn deletable(
        &self,
        leader_epoch: Option<LeaderEpoch>,
        before: Option<Offset>,
    ) -> Result<(Offset, LeaderEpoch), Refusal> {
        let state = self.state.lock();
        self.check(&state)?;
        let (committed, leader_epoch) = state.replica().latest_offset(leader_epoch)?;
        let before = before.unwrap_or(committed);
        if before > committed {
            let text = format!(
                "cannot delete records before offset {before}: it is past the high watermark {committed}"
            );
            return Err(Refusal::new(ErrorCode::OffsetOutOfRange, text)
                .with_advice(format!("use an offset up to {committed}")));
        }
        Ok((before, leader_epoch))
    }

    /// Returns the base offset of the batch that contains `offset`, or `offset` itself if there is
    /// no such batch.
    async fn batch_start(&self, offset: Offset) -> Result<Offset, Refusal> {
        let read = if offset < self.local_start() && offset > self.log_start()? {
            self.read_any(&Party::Brokers, offset, offset.next(), 1).await?
        } else {
            let read = self.read_batches(&Party::Brokers, offset, Offset::MAX, 1).await;
            read.map_err(|error| self.unreadable(&error))?
        };
        let Some(first) = read.batches.first() else {
            return Ok(offset);
        };
        let view = BatchView::new(first)
            .map_err(|error| Refusal::explained(ErrorCode::CorruptMessage, Explanation::of(&error)))?;
        Ok(view.info().base_offset.min(offset))
    }

    /// Starts deleting the records below `log_start`. Returns a receiver that completes when the
    /// deletion is irreversible, or `None` if it is irreversible already.
    fn delete_below(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        log_start: Offset,
    ) -> Result<Option<Acknowledgement>, Refusal> {
        let mut state = self.state.lock();
        self.check(&state)?;
        let rises = log_start > state.replica().log().log_start();
        let (is_committed, effects) = state
            .replica_mut()
            .delete_records(Some(leader_epoch), log_start)?;
        if rises {
            *self.start_reason.lock() = SkipReason::Trim;
        }
        let done = (!is_committed).then(|| state.wait_deleted(log_start));
        self.perform(&mut state, effects);
        Ok(done)
    }
}

fn outcome_unknown(what: &str) -> Refusal {
    Refusal::new(ErrorCode::RequestTimedOut, what)
        .with_advice("the records may or may not have been deleted, so retry the deletion")
        .with_unknown_outcome()
}
