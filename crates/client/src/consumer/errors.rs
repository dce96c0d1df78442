//! Error handling for a partition that is being consumed.

use std::time::Duration;

use tidelog_types::{ErrorCode, Offset, TopicPartition};
use tokio::time::Instant;

use super::options::{FetchOptions, OffsetReset};
use super::slot::{Slot, Start};
use crate::error::{Error, ErrorKind};
use crate::offsets::OffsetAt;

/// A consumer without a group returns an unknown-partition error once brokers have reported it for
/// this long. Group members need no such timeout, because the coordinator revokes the partitions of
/// deleted topics.
const UNKNOWN_PARTITION_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of storage errors in a row after which the warning about them is repeated.
const FAILURES_PER_WARNING: u32 = 60;

/// Time for which a committed leader epoch may be unknown. A deposed leader stops serving sooner.
const UNKNOWN_EPOCH_TIMEOUT: Duration = Duration::from_secs(15);

/// Handles a fetch or lookup error for one partition. Depending on the error, it resets the
/// position, backs off, or stops reading the partition.
pub(super) fn handle_refusal(
    slot: &mut Slot,
    error: Error,
    options: &FetchOptions,
    now: Instant,
    retry_now: bool,
) {
    match error.code() {
        Some(ErrorCode::OffsetOutOfRange) => out_of_range(slot, error, options),
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)
            if slot.incarnation.is_none() =>
        {
            let since = *slot.unknown_since.get_or_insert(now);
            if now - since >= UNKNOWN_PARTITION_TIMEOUT {
                slot.fail(error.context(&slot.partition));
            }
            slot.back_off(now);
        }
        // The coordinator assigns only partitions that exist, so this client's metadata must be
        // older than the partition. If the partition was deleted instead, the coordinator will
        // revoke it.
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => slot.back_off(now),
        // Offsets that were copied from another cluster may have epochs that no leader reaches.
        Some(ErrorCode::UnknownLeaderEpoch) if !slot.is_confirmed => {
            let since = *slot.unknown_since.get_or_insert(now);
            if now - since >= UNKNOWN_EPOCH_TIMEOUT
                && let Some(epoch) = slot.seen_epoch.take()
            {
                tracing::warn!(partition = %slot.partition, %epoch, "ignoring the leader epoch of the committed offset, which the partition has not reached");
            }
            slot.back_off(now);
        }
        _ if !error.is_retriable() => {
            let place = format!("partition {} at offset {}", slot.partition, slot.fetch_offset);
            tracing::warn!(%place, %error, "stopped fetching a partition, because retrying cannot fix the error");
            slot.fail(error.context(place));
        }
        // Retry only the first failure immediately. Otherwise two brokers that name each other as
        // leader would cause a busy loop.
        _ if retry_now && slot.failures == 0 => slot.failures = 1,
        Some(ErrorCode::StorageError) if slot.failures % FAILURES_PER_WARNING == 1 => {
            tracing::warn!(partition = %slot.partition, %error, "cannot read a partition; retrying");
            slot.back_off(now);
        }
        _ => slot.back_off(now),
    }
}

/// Handles `OFFSET_OUT_OF_RANGE`. Starts a lookup of the log start offset, which shows whether the
/// position is before the start or past the end of the log. [`reset_out_of_range`] handles the
/// result.
fn out_of_range(slot: &mut Slot, error: Error, options: &FetchOptions) {
    if [options.on_trimmed(), options.auto_offset_reset] == [OffsetReset::None; 2] {
        let place = format!("partition {} at offset {}", slot.partition, slot.fetch_offset);
        slot.fail(error.context(place));
    } else {
        slot.find_log_start();
    }
}

/// Applies the reset policy to a partition whose position is outside the log, which starts at
/// `log_start`.
pub(super) fn reset_out_of_range(slot: &mut Slot, log_start: Offset, options: &FetchOptions) {
    let (partition, position) = (slot.partition.clone(), slot.fetch_offset);
    let (reset, what) = if position < log_start {
        let what = format!("the records below offset {log_start} were deleted before they were read");
        (options.on_trimmed(), what)
    } else {
        // Otherwise the group's offset would stay, and hide records once the log has grown past it.
        slot.must_commit_start = slot.incarnation.is_some() && options.auto_offset_reset != OffsetReset::None;
        (
            options.auto_offset_reset,
            "the offset is past the end of the log".to_owned(),
        )
    };
    let place = match reset {
        OffsetReset::Earliest => {
            slot.begin_at(log_start);
            slot.is_confirmed = true;
            "start"
        }
        OffsetReset::Latest => {
            slot.reset_to(OffsetAt::Latest);
            "end"
        }
        OffsetReset::None => {
            slot.start = Start::Known;
            let message =
                format!("partition {partition} at offset {position}: {what}; seek to a valid offset");
            slot.fail(Error::new(
                ErrorKind::Refused(ErrorCode::OffsetOutOfRange),
                message,
            ));
            return;
        }
    };
    tracing::warn!(%partition, offset = %position, "{what}; resetting to the {place} of the log");
}

/// Returns the error for a partition without a committed offset when `auto_offset_reset` is none.
pub(super) fn nothing_committed(group: &str, partition: &TopicPartition) -> Error {
    let message = format!(
        "group {group} has no committed offset for {partition}, and auto_offset_reset is none; seek to an \
         offset, or reset the group's offsets"
    );
    Error::new(ErrorKind::Refused(ErrorCode::OffsetOutOfRange), message)
}

/// Returns the error for a partition that the consumer does not own.
pub(super) fn not_assigned(partition: &TopicPartition) -> Error {
    Error::invalid(format!("partition {partition} is not assigned to this consumer"))
}

/// Returns the error for a closed consumer.
pub(super) fn closed() -> Error {
    Error::new(ErrorKind::Closed, "the consumer is closed; create a new one")
}

#[cfg(test)]
mod tests {
    use super::super::slot::ReadState;
    use super::*;
    use crate::fake::assigned;

    #[test]
    fn member_waits_for_revocation_of_deleted_topic() {
        for code in [ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId] {
            let mut slot = Slot::new(assigned("t", 0), Some(1));
            slot.read_state = ReadState::Reading;
            let deleted = Error::new(ErrorKind::Refused(code), "deleted").into_final();
            handle_refusal(
                &mut slot,
                deleted,
                &FetchOptions::default(),
                Instant::now(),
                false,
            );
            assert!(slot.next(Instant::now()).is_none(), "{code}");
            assert!(slot.not_before.is_some(), "{code}");
        }
    }
}
