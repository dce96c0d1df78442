//! Turns a partition's messages into batches, with the ranges that were acquired.

use bytes::{Bytes, BytesMut};
use tidelog_broker::service::queues::Message;
use tidelog_kafka::messages::share_fetch_response::AcquiredRecords;
use tidelog_record::{BatchBuilder, BuildError, Compression, HeaderRef, NewRecord};
use tidelog_types::LeaderEpoch;

const fn are_neighbours(one: &Message, next: &Message) -> bool {
    one.record.offset.0 + 1 == next.record.offset.0
}

/// Returns one batch for each run of neighbouring offsets. The largest timestamp, which no new
/// batch can have, becomes a millisecond smaller.
pub(super) fn batches(messages: &[Message], epoch: LeaderEpoch) -> Result<Bytes, BuildError> {
    let mut all = BytesMut::new();
    for run in messages.chunk_by(are_neighbours) {
        let size_bytes = run
            .iter()
            .map(|message| message.record.content_bytes() + 16)
            .sum::<usize>();
        let mut builder =
            BatchBuilder::with_capacity(Compression::None, tidelog_record::HEADER_BYTES + size_bytes);
        for Message { record, .. } in run {
            let headers = record.headers.iter().map(|(key, value)| HeaderRef {
                key,
                value: value.as_deref(),
            });
            let new = NewRecord::new(
                record.timestamp_ms.map_or(-1, |at_ms| at_ms.min(i64::MAX - 1)),
                record.key.as_deref(),
                record.value.as_deref(),
            );
            builder.append(new.with_headers(headers))?;
        }
        let batch = builder
            .build(None)?
            .assign(run[0].record.offset, epoch)
            .into_bytes();
        if run.len() == messages.len() {
            return Ok(batch);
        }
        all.extend_from_slice(&batch);
    }
    Ok(all.freeze())
}

pub(super) fn acquired(messages: &[Message]) -> Vec<AcquiredRecords> {
    let runs = messages.chunk_by(|one, next| are_neighbours(one, next) && one.delivery == next.delivery);
    runs.map(|run| {
        let first = run[0].record.offset.0.cast_signed();
        AcquiredRecords::default()
            .with_first_offset(first)
            .with_last_offset(first + run.len() as i64 - 1)
            .with_delivery_count(i16::try_from(run[0].delivery).unwrap_or(i16::MAX))
    })
    .collect()
}
