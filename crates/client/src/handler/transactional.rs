//! Commits the outputs of a group's handlers with their inputs, one transaction after another.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidelog_types::ErrorCode;

use super::pool::{Entry, Pool};
use crate::backoff;
use crate::error::{Error, Result};
use crate::grant::Ticket;
use crate::transaction::TransactionalProducer;

/// Time for which a killed instance can hold up committed readers. No handler runs within it.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);
/// Size of the outputs at which a transaction takes no further input.
const MAX_BYTES: usize = 2 * 1024 * 1024;

/// Runs until `is_done` is set and nothing is left, or until a commit fails permanently.
pub(super) async fn commit_results(pool: &Pool, mut producer: TransactionalProducer, is_done: &AtomicBool) {
    let (mut pauses, mut results) = (backoff::delays(), VecDeque::new());
    loop {
        let is_last = is_done.load(Ordering::Acquire);
        results.retain(|(entry, _): &(Entry, Ticket)| entry.record.is_current());
        if results.is_empty() {
            results.extend(pool.take_results());
        }
        if results.is_empty() {
            if is_last {
                return;
            }
            pool.results.notified().await;
            continue;
        }
        match commit(&mut producer, &mut results).await {
            Ok(()) => pauses = backoff::delays(),
            Err(error) if is_passing(&error) && !is_last => {
                tracing::warn!(%error, "a transaction has failed, so its handlers will run again");
                crate::runtime::sleep(pauses.next().unwrap_or(backoff::LONGEST)).await;
            }
            Err(error) => return pool.stop(Some(error)),
        }
    }
}

/// Commits the first results.
async fn commit(producer: &mut TransactionalProducer, results: &mut VecDeque<(Entry, Ticket)>) -> Result<()> {
    let (mut transaction, mut bytes) = (producer.begin().await?, 0);
    let mut holds = Vec::new();
    while let Some((entry, hold)) = results.pop_front_if(|_| bytes < MAX_BYTES) {
        holds.push(hold);
        transaction.covers(&entry.record);
        for output in entry.history.map_or_default(|history| history.outputs) {
            bytes += output.size_bytes();
            // The commit returns the failure.
            if transaction.enqueue(output).await.is_err() {
                return transaction.commit().await;
            }
        }
    }
    transaction.commit().await
}

/// True if a later transaction may succeed.
fn is_passing(error: &Error) -> bool {
    use ErrorCode::{FencedMemberEpoch, InvalidProducerEpoch, TransactionAbortable, UnknownMemberId};
    error.is_retriable()
        || matches!(
            error.code(),
            Some(FencedMemberEpoch | UnknownMemberId | TransactionAbortable | InvalidProducerEpoch)
        )
}
