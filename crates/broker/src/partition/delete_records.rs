//! Records that a client deletes: the oldest of a log, up to an offset.

use std::sync::Arc;
use std::time::Duration;

use tidelog_record::BatchView;
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, Refusal};
use tokio::time::{Instant, timeout_at};

use super::partition::Partition;
use super::state::Acknowledgement;

/// What was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletedRecords {
    /// The log start offset: everything below is gone, and stays so whichever replica leads next.
    pub log_start: Offset,
    /// The answering leader's epoch.
    pub leader_epoch: LeaderEpoch,
}

impl Partition {
    /// Deletes the records below an offset, or all that are committed. Unless it `is_exact`, all
    /// records of the batch that holds the offset stay.
    ///
    /// Answers once every in-sync replica has that on stable storage. REQUEST_TIMED_OUT if they do
    /// not in time: the records are unreadable at this leader then, and may come back with another
    /// one. Asking again does no harm.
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
        if let Some(done) = self.delete_below(leader_epoch, log_start)? {
            match timeout_at(deadline, done).await {
                Ok(Ok(outcome)) => outcome?,
                Ok(Err(_)) => return Err(unsettled("the broker is stopping")),
                Err(_) => {
                    let text = format!("not every in-sync replica has deleted them within {timeout:?}");
                    return Err(unsettled(&text));
                }
            }
        }
        // More may have been deleted before; what is under way does not count yet.
        let committed = self.state.lock().replica().committed_start();
        Ok(DeletedRecords {
            log_start: committed.map_or(log_start, |committed| committed.max(log_start)),
            leader_epoch,
        })
    }

    /// Up to where a client may delete, if that is no further than the high watermark.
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
                "offset {before} is past the high watermark {committed}: only committed records can be deleted"
            );
            return Err(Refusal::new(ErrorCode::OffsetOutOfRange, text));
        }
        Ok((before, leader_epoch))
    }

    /// Where the batch begins that holds an offset; the offset itself if none does.
    async fn batch_start(&self, offset: Offset) -> Result<Offset, Refusal> {
        let read = self.read_batches(offset, Offset::MAX, 1).await;
        let read = read.map_err(|error| self.unreadable(&error))?;
        let Some(first) = read.batches.first() else {
            return Ok(offset);
        };
        let view = BatchView::new(first)
            .map_err(|error| Refusal::new(ErrorCode::CorruptMessage, error.to_string()))?;
        Ok(view.info().base_offset.min(offset))
    }

    /// Gives what to wait for until nothing brings them back; `None` if nothing can already.
    fn delete_below(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        log_start: Offset,
    ) -> Result<Option<Acknowledgement>, Refusal> {
        let mut state = self.state.lock();
        self.check(&state)?;
        let (is_committed, effects) = state
            .replica_mut()
            .delete_records(Some(leader_epoch), log_start)?;
        let done = (!is_committed).then(|| state.wait_deleted(log_start));
        self.perform(&mut state, effects);
        Ok(done)
    }
}

fn unsettled(what: &str) -> Refusal {
    let text = format!("{what}: the records may be gone or not; delete them again");
    Refusal::new(ErrorCode::RequestTimedOut, text)
}
