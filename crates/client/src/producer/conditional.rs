//! Appends at an expected offset.
//!
//! Each call borrows a producer id, so that a retry of a stored batch succeeds. An id whose last
//! request may still arrive is never used again, because a leader would take its next batch for a
//! duplicate of that request.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_producer::{Identity, is_indeterminate};
use tidelog_types::limits::travel_time;
use tidelog_types::{ErrorCode, ProducerStamp, Sequence, TopicId, TopicPartition};

use crate::admin::retry::Retry;
use crate::client::Inner;
use crate::connection::Lane;
use crate::error::{Error, Result};
use crate::leaders::missing_leader;
use crate::record::Record;
use crate::wire::produce::{ConditionalRequest, init_producer, produce_at};

/// Maximum number of producer ids that are kept for later calls.
const MAX_IDLE_WRITERS: usize = 256;
/// Timeout of one attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The producer ids that no call is using.
#[derive(Debug, Default)]
pub(super) struct Writers(Mutex<Vec<Writer>>);

#[derive(Debug)]
struct Writer {
    identity: Identity,
    next: HashMap<(TopicId, TopicPartition), Sequence>,
}

/// An append that needs the partition to end at a given offset.
pub(super) struct ConditionalAppend {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: TopicId,
    pub(super) expected: u64,
    pub(super) records: Vec<Record>,
}

impl Writers {
    /// Appends the records, and retries for at most `timeout`.
    pub(super) async fn append(
        &self,
        client: &Inner,
        append: &ConditionalAppend,
        timeout: Duration,
    ) -> Result<()> {
        let (mut tries, mut is_in_doubt) = (Retry::within(timeout), false);
        let mut writer = self.0.lock().pop();
        let allowed = ATTEMPT_TIMEOUT + travel_time(append.records.iter().map(Record::size_bytes).sum());
        let result = loop {
            let was_used = writer.as_ref().is_some_and(|writer| !writer.next.is_empty());
            let within = tries.left().min(allowed);
            let Err(error) = append.attempt(client, &mut writer, within).await else {
                break Ok(());
            };
            is_in_doubt |= error.maybe_written();
            let is_forgotten = matches!(
                error.code(),
                Some(ErrorCode::UnknownProducerId | ErrorCode::OutOfOrderSequenceNumber)
            );
            if is_forgotten && was_used && !is_in_doubt {
                writer = None;
            } else if let Err(error) = tries.backoff(error).await {
                // The leader looks for a duplicate first, so another batch has taken the offset.
                let is_taken = error.end_offset().is_some_and(|end| end > append.expected);
                break Err(error.with_maybe_written(is_in_doubt && !is_taken));
            }
        };
        let mut idle = self.0.lock();
        if !is_in_doubt && idle.len() < MAX_IDLE_WRITERS {
            idle.extend(writer);
        }
        result.map_err(|error| error.context(&append.partition))
    }
}

impl ConditionalAppend {
    async fn attempt(&self, client: &Inner, writer: &mut Option<Writer>, timeout: Duration) -> Result<()> {
        client.metadata.check_cluster()?;
        let init = |channel| init_producer(channel, None, timeout);
        let writer = match writer {
            Some(writer) => writer,
            None => writer.insert(Writer {
                identity: client.metadata.unless_sick(client.any_channel()?, init).await?,
                next: HashMap::new(),
            }),
        };
        let (snapshot, partition, id) = (client.metadata.snapshot(), &self.partition, self.topic_id);
        let Some((_, leader_epoch, address)) = snapshot.leader(&partition.topic, id, partition.partition)
        else {
            client.metadata.request_refresh();
            return Err(missing_leader(&snapshot, partition, Some(id)));
        };
        let key = (id, partition.clone());
        let base_sequence = writer.next.get(&key).copied().unwrap_or(Sequence::ZERO);
        let request = ConditionalRequest {
            partition: partition.clone(),
            topic_id: id,
            leader_epoch,
            expected: self.expected,
            stamp: ProducerStamp {
                id: writer.identity.id,
                epoch: writer.identity.epoch,
                base_sequence,
            },
            timeout,
            records: self.records.clone(),
        };
        let call = produce_at(client.connections.in_lane(Lane::Records, address)?, request);
        let result = client
            .metadata
            .unless_moved(address, &[(partition.clone(), id)], call)
            .await;
        result.map_err(|refusal| {
            client.apply_leader_hint(partition, Some(id), &refusal);
            in_doubt_if_unknown(refusal.error)
        })?;
        writer
            .next
            .insert(key, base_sequence.advanced_by(self.records.len() as u64));
        Ok(())
    }
}

fn in_doubt_if_unknown(error: Error) -> Error {
    let is_unknown = error.code().is_some_and(is_indeterminate) || error.is_outcome_unknown();
    let maybe_written = is_unknown || error.maybe_written();
    error.with_maybe_written(maybe_written)
}
