//! Commits the outputs of a group's handlers with their inputs, one transaction after another.
//!
//! If the cluster refuses an output, the next transactions send the kept outputs of half as many
//! inputs, until the one with that output is alone. That input then fails permanently. No handler
//! runs again for this, or a slow one might never get its turn between two refusals.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tidelog_types::ErrorCode;

use super::dead_letters;
use super::pool::Entry;
use super::worker::Worker;
use crate::backoff;
use crate::client::Client;
use crate::consumer::Consumer;
use crate::error::{Error, ErrorKind, Result};
use crate::grant::Ticket;
use crate::record::Record;
use crate::transaction::TransactionalProducer;

/// Time for which a killed instance can hold up committed readers. No handler runs within it.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Bounds on the size of the outputs at which a transaction takes no further input.
const MIN_BYTES: usize = 16 * 1024;
const MAX_BYTES: usize = 2 * 1024 * 1024;
/// Time that a transaction should take at most, so that it ends in time on a slow link.
const USUAL_TIME: Duration = Duration::from_secs(4);

/// An input with its outputs. Its ticket keeps the partition from moving.
type Input = (Entry, Ticket);

pub(super) async fn open(client: &Client, id: &str, consumer: &Consumer) -> Result<TransactionalProducer> {
    let producer = client.transactions(id).timeout(TIMEOUT).consumer(consumer);
    producer.max_request_size(dead_letters::MAX_BYTES).build().await
}

/// Runs until `is_done` is set and nothing is left, or until a commit fails permanently.
pub(super) async fn commit_results(
    worker: &Worker,
    mut producer: TransactionalProducer,
    is_done: &AtomicBool,
) {
    let pool = &*worker.pool;
    let (mut pauses, mut results, mut max_inputs) = (backoff::delays(), VecDeque::new(), usize::MAX);
    let mut max_bytes = MIN_BYTES;
    loop {
        let is_last = is_done.load(Ordering::Acquire);
        results.retain(|(entry, _): &Input| entry.record.is_current());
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
        pool.state
            .lock()
            .committing
            .get_or_insert((pool.began.elapsed(), None));
        let (mut inputs, began) = (Vec::new(), pool.began.elapsed());
        let committed = commit(&mut producer, (&mut results, max_inputs, max_bytes), &mut inputs).await;
        max_bytes = next_size(&inputs, pool.began.elapsed().saturating_sub(began));
        let Err(error) = committed else {
            (pauses, max_inputs) = (backoff::delays(), max_inputs.saturating_mul(2));
            pool.state.lock().committing = None;
            continue;
        };
        if let Some((_, failure)) = &mut pool.state.lock().committing {
            *failure = Some(error.clone());
        }
        let is_letter =
            |(entry, _): &Input| entry.history.as_ref().is_some_and(|own| own.dead_after.is_some());
        let lacks_topic = error.is_unknown_topic() && inputs.iter().any(is_letter);
        let has_created = match &pool.policy.dead_letters {
            Some(topic) if lacks_topic => dead_letters::prepare(&worker.client, topic)
                .await
                .unwrap_or(false),
            _ => false,
        };
        let passing = match inputs.as_mut_slice() {
            [(entry, _)] if is_about_output(&error) => {
                pool.state.lock().committing = None;
                match worker.refused(entry, &error) {
                    Ok(true) => put_back(&mut results, inputs),
                    // It must hold back the later records of its partition, so it is read again.
                    Ok(false) => producer.discard(),
                    Err(error) => return pool.stop(Some(error)),
                }
                Ok(())
            }
            [_, _, ..] if is_about_output(&error) => {
                max_inputs = inputs.len() / 2;
                put_back(&mut results, inputs);
                Ok(())
            }
            // The partition's next owner has these records.
            _ if is_last && error.code() == Some(ErrorCode::FencedMemberEpoch) => Ok(()),
            _ if is_last => Err(error),
            // The cluster forgets an id that has been unused for a week.
            _ if error.code() == Some(ErrorCode::InvalidProducerIdMapping) => producer.reopen().await,
            _ if has_created || is_passing(&error) => {
                tracing::warn!(%error, "a transaction has failed, so its handlers will run again");
                inputs.clear();
                crate::runtime::sleep(pauses.next().unwrap_or(backoff::LONGEST)).await;
                Ok(())
            }
            _ => Err(error),
        };
        if let Some(error) = passing.err().filter(|error| is_last || !error.is_retriable()) {
            return pool.stop(Some(error));
        }
    }
}

fn outputs(entry: &Entry) -> &[Record] {
    entry.history.as_ref().map_or(&[], |history| &history.outputs)
}

/// Returns the size for the next transaction, by the rate of the last one.
fn next_size(inputs: &[Input], took: Duration) -> usize {
    let sent = inputs.iter().flat_map(|(entry, _)| outputs(entry));
    let bytes = sent.map(Record::size_bytes).sum::<usize>() as u128;
    let fitting = bytes * USUAL_TIME.as_micros() / took.as_micros().max(1);
    fitting.clamp(MIN_BYTES as u128, MAX_BYTES as u128) as usize
}

fn put_back(results: &mut VecDeque<Input>, inputs: Vec<Input>) {
    for input in inputs.into_iter().rev() {
        results.push_front(input);
    }
}

/// Commits the first results, and moves them to `inputs`.
async fn commit(
    producer: &mut TransactionalProducer,
    (results, max_inputs, max_bytes): (&mut VecDeque<Input>, usize, usize),
    inputs: &mut Vec<Input>,
) -> Result<()> {
    let (mut transaction, mut bytes) = (producer.begin().await?, 0);
    'filling: while let Some(input) = results.pop_front_if(|_| bytes < max_bytes && inputs.len() < max_inputs)
    {
        let (entry, _) = inputs.push_mut(input);
        transaction.covers(&entry.record);
        for output in outputs(entry) {
            bytes += output.size_bytes();
            // The commit returns the failure.
            if transaction.enqueue(output.clone()).await.is_err() {
                break 'filling;
            }
        }
    }
    transaction.commit_or_keep(is_about_output).await
}

/// True if the transaction could succeed without one of its outputs.
fn is_about_output(error: &Error) -> bool {
    use ErrorCode::{InvalidRecord, MessageTooLarge};
    matches!(
        error.kind(),
        ErrorKind::InvalidArgument | ErrorKind::Refused(MessageTooLarge | InvalidRecord)
    )
}

/// True if a later transaction may succeed.
fn is_passing(error: &Error) -> bool {
    use ErrorCode::{
        FencedMemberEpoch, InvalidProducerEpoch, TransactionAbortable, UnknownMemberId, UnknownTopicId,
    };
    error.is_retriable()
        || matches!(
            error.code(),
            Some(
                FencedMemberEpoch
                    | UnknownMemberId
                    | TransactionAbortable
                    | InvalidProducerEpoch
                    | UnknownTopicId
            )
        )
}
