//! Replays a partition into a state machine.

use tidelog_coordinator::{LoadStep, Loader, Machine};
use tidelog_record::{Batch, DEFAULT_OPENED_BYTES};
use tidelog_types::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal};

use super::kind::Kind;
use super::log::StateLog;

/// Maximum size of one read, in bytes.
const READ_BYTES: usize = 1024 * 1024;

/// Replays a state topic partition into `machine`, and waits until the high watermark has passed
/// the replayed records. Returns their total size according to [`Machine::size_bytes`]. Returns
/// `None` instead if a record was skipped because only newer Tidelog versions know its type.
pub(super) async fn load<K: Kind, L: StateLog>(
    log: &L,
    partition: PartitionIndex,
    epoch: LeaderEpoch,
    mut loader: Loader,
    machine: &mut K::Machine,
) -> Result<Option<usize>, Refusal> {
    let mut replayed_bytes = Some(0);
    let mut step = loader.first();
    let mut next = Offset::ZERO;
    loop {
        match step {
            LoadStep::Ready => return Ok(replayed_bytes),
            LoadStep::Read(from) => next = from,
            LoadStep::Wait(above) => {
                log.high_watermark_above(partition, epoch, above).await?;
            }
            LoadStep::Damaged(end) => {
                let topic = K::state_topic();
                return Err(damaged(format!(
                    "reading {topic}-{partition} stopped at offset {end}, but the log should end at offset \
                     {}",
                    loader.end()
                )));
            }
        }
        let read = log.read(partition, epoch, next, READ_BYTES).await?;
        for bytes in &read.batches {
            let more = replay::<K>(bytes.clone(), partition, next, machine)?;
            replayed_bytes = replayed_bytes.zip(more).map(|(bytes, more)| bytes + more);
        }
        step = loader.read(read.next.max(next), read.high_watermark);
    }
}

fn replay<K: Kind>(
    bytes: bytes::Bytes,
    partition: PartitionIndex,
    from: Offset,
    machine: &mut K::Machine,
) -> Result<Option<usize>, Refusal> {
    let mut replayed_bytes = Some(0);
    let batch = Batch::framed(bytes).map_err(damaged)?;
    let records = batch.open(DEFAULT_OPENED_BYTES).map_err(damaged)?;
    for record in &records {
        let record = record.map_err(damaged)?;
        // A batch may begin before the requested offset.
        if record.offset < from {
            continue;
        }
        let Some(key) = record.key else { continue };
        let offset = record.offset;
        let decoded = K::decode(key, record.value);
        match decoded.map_err(|error| damaged(format!("at offset {offset}, {error}")))? {
            Some(record) => {
                let size_bytes = K::Machine::size_bytes(&record);
                replayed_bytes = replayed_bytes.map(|bytes| bytes + size_bytes);
                machine.replay(&record);
            }
            None => {
                let topic = K::state_topic();
                tracing::warn!(
                    %offset,
                    "skipped a record of {topic}-{partition} that was written by a newer version of \
                     Tidelog; upgrade this broker"
                );
                replayed_bytes = None;
            }
        }
    }
    Ok(replayed_bytes)
}

/// Builds the error for a corrupt log. Corrupt records are never skipped: a coordinator that lacks
/// an acknowledged record would silently give wrong responses.
fn damaged(what: impl std::fmt::Display) -> Refusal {
    Refusal::new(ErrorCode::CorruptMessage, format!("{what}"))
}
