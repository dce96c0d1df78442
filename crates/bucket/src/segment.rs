//! The format of a segment (`segments.proto`). An error is the fault in words.

use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};
use prost::Message as _;
use tidelog_archive::segment::{Block, Entry, Footer, NewSegment};
use tidelog_proto::storage::v1 as pb;
use tidelog_record::BatchHeader;
use tidelog_types::archive::{Extent, SegmentName, SegmentRef};
use tidelog_types::{
    Abort, ClusterId, Offset, ProducerEpoch, ProducerId, ProducerState, RememberedBatch, Sequence,
    TransactionNumber, TransactionTrace,
};

const MAGIC: &[u8; 4] = b"SEG1";
pub(crate) const TRAILER_BYTES: u64 = 12;
/// Mean size below which a block's batches are joined. One copy costs less than many small writes.
const SMALL_BATCH_BYTES: usize = 8 * 1024;

/// The parts of an object, in order.
#[derive(Default)]
struct Parts {
    all: Vec<Bytes>,
    size_bytes: u64,
}

impl Parts {
    fn add(&mut self, mut parts: Vec<Bytes>) -> Result<Extent, String> {
        let size_bytes: usize = parts.iter().map(Bytes::len).sum();
        if parts.len() > 1 && size_bytes / parts.len() < SMALL_BATCH_BYTES {
            parts = vec![parts.concat().into()];
        }
        let extent = Extent {
            at: self.size_bytes,
            size_bytes: size_bytes.try_into().map_err(|_| "a block exceeds 4 GiB")?,
            crc: parts.iter().fold(0, |crc, part| crc32c_append(crc, part)),
        };
        self.size_bytes += size_bytes as u64;
        self.all.extend(parts.into_iter().filter(|part| !part.is_empty()));
        Ok(extent)
    }
}

/// Returns a segment's parts, pointer and footer. It refuses a segment that no reader would accept.
pub(crate) fn encode(segment: NewSegment<Bytes>) -> Result<(Vec<Bytes>, SegmentRef, Footer), String> {
    let NewSegment {
        name,
        mut footer,
        batches,
        producers,
    } = segment;
    if footer.blocks.len() != batches.len() || footer.end() != name.end {
        return Err("the footer does not describe the segment".to_owned());
    }
    let mut parts = Parts::default();
    for (block, batches) in footer.blocks.iter_mut().zip(batches) {
        let last = header(batches.last().ok_or("a block is empty")?)?;
        if last.last_offset().next() != block.end {
            return Err(format!(
                "the block at offset {} does not end with its last batch",
                block.start
            ));
        }
        block.extent = parts.add(batches)?;
    }
    footer.producers = parts.add(vec![encode_producers(&producers)])?;
    check_footer(&footer)?;
    let at = SegmentRef {
        name,
        footer: parts.add(vec![encode_footer(&footer)])?,
    };
    Ok((parts.all, at, footer))
}

pub(crate) fn verify(extent: Extent, bytes: &[u8]) -> Result<(), String> {
    if crc32c(bytes) == extent.crc {
        return Ok(());
    }
    Err(format!(
        "the {} bytes at position {} do not match their checksum",
        extent.size_bytes, extent.at
    ))
}

/// Reads the header of the first batch, which must be whole.
pub(crate) fn header(bytes: &[u8]) -> Result<BatchHeader, String> {
    let header = BatchHeader::read(bytes).map_err(|error| error.to_string())?;
    if header.size_bytes as usize > bytes.len() {
        return Err(format!("the batch at offset {} is cut off", header.base_offset));
    }
    Ok(header)
}

/// Splits adjacent batches without a copy. It does not verify their checksums.
pub fn split_batches(mut bytes: Bytes) -> Result<Vec<Bytes>, String> {
    let mut batches = Vec::new();
    while !bytes.is_empty() {
        batches.push(bytes.split_to(header(&bytes)?.size_bytes as usize));
    }
    Ok(batches)
}

fn encode_footer(footer: &Footer) -> Bytes {
    let block = |block: &Block| pb::SegmentBlock {
        start: block.start.0,
        last_batch: block.last_batch.0,
        end: block.end.0,
        append_ms: block.append_ms,
        max_timestamp_ms: block.max_timestamp_ms,
        extent: Some(encode_extent(block.extent)),
    };
    let abort = |note: &Abort| pb::SegmentAbort {
        producer_id: note.producer.0,
        from: note.from.0,
        marker: note.marker.0,
        later_from: note.later_from.0,
    };
    let level = |entries: &Vec<Entry>| pb::SegmentLevel {
        entries: entries.iter().map(encode_entry).collect(),
    };
    let record = pb::SegmentFooter {
        blocks: footer.blocks.iter().map(block).collect(),
        position: footer.position,
        aborts: footer.aborts.iter().map(abort).collect(),
        producers: Some(encode_extent(footer.producers)),
        levels: footer.levels.iter().map(level).collect(),
    };
    with_trailer(&record.encode_to_vec())
}

/// The trailer lets a segment be read even if every pointer to it is lost.
pub(crate) fn with_trailer(body: &[u8]) -> Bytes {
    [
        body,
        &(body.len() as u32).to_be_bytes(),
        &crc32c(body).to_be_bytes(),
        MAGIC,
    ]
    .concat()
    .into()
}

/// Returns the size of a footer with its trailer, given that trailer.
pub(crate) fn footer_bytes(trailer: &[u8]) -> Option<u64> {
    let size = trailer.strip_suffix(MAGIC)?.first_chunk()?;
    Some(u64::from(u32::from_be_bytes(*size)) + TRAILER_BYTES)
}

/// True if a footer matches the checksum in its trailer.
pub(crate) fn is_intact(footer: &[u8]) -> bool {
    let body = footer.split_last_chunk::<{ TRAILER_BYTES as usize }>();
    body.is_some_and(|(body, _)| with_trailer(body) == footer)
}

pub(crate) fn decode_footer(bytes: Bytes) -> Result<Footer, String> {
    let body = bytes.strip_suffix(MAGIC).and_then(<[u8]>::split_last_chunk::<8>);
    let (body, _) = body.ok_or("the footer has an unknown format")?;
    let record = pb::SegmentFooter::decode(bytes.slice_ref(body)).map_err(|error| error.to_string())?;
    let block = |block: pb::SegmentBlock| {
        Ok(Block {
            start: offset(block.start)?,
            last_batch: offset(block.last_batch)?,
            end: offset(block.end)?,
            append_ms: block.append_ms,
            max_timestamp_ms: block.max_timestamp_ms,
            extent: decode_extent(block.extent)?,
        })
    };
    let abort = |note: pb::SegmentAbort| {
        Ok(Abort {
            producer: ProducerId(note.producer_id),
            from: offset(note.from)?,
            marker: offset(note.marker)?,
            later_from: offset(note.later_from)?,
        })
    };
    let footer = Footer {
        blocks: each(record.blocks, block)?,
        position: record.position,
        aborts: each(record.aborts, abort)?,
        producers: decode_extent(record.producers)?,
        levels: each(record.levels, |level| each(level.entries, decode_entry))?,
    };
    check_footer(&footer)?;
    Ok(footer)
}

fn check_footer(footer: &Footer) -> Result<(), String> {
    let (mut end, mut at) = (Offset::ZERO, 0);
    for block in &footer.blocks {
        if block.start < end || block.end <= block.start || block.extent.at != at {
            return Err(format!("the block at offset {} is out of order", block.start));
        }
        (end, at) = (block.end, at + u64::from(block.extent.size_bytes));
    }
    let ends = footer
        .levels
        .iter()
        .rev()
        .flatten()
        .map(|entry| entry.last.name.end);
    if footer.blocks.is_empty() || !ends.chain([end]).is_sorted_by(|one, next| one < next) {
        return Err("the footer has no blocks, or lists segments out of order".to_owned());
    }
    Ok(())
}

fn encode_entry(entry: &Entry) -> pb::SegmentEntry {
    let SegmentRef { name, footer } = entry.last;
    pb::SegmentEntry {
        last: Some(pb::SegmentPointer {
            cluster_id: Bytes::copy_from_slice(name.cluster.as_bytes()),
            generation: name.generation,
            end: name.end.0,
            random: name.random,
            footer: Some(encode_extent(footer)),
        }),
        size_bytes: entry.size_bytes,
        max_timestamp_ms: entry.max_timestamp_ms,
    }
}

fn decode_entry(entry: pb::SegmentEntry) -> Result<Entry, String> {
    let last = entry.last.ok_or("an entry names no segment")?;
    let name = SegmentName {
        cluster: ClusterId::from_slice(&last.cluster_id).ok_or("a cluster id is malformed")?,
        generation: last.generation,
        end: offset(last.end)?,
        random: last.random,
    };
    Ok(Entry {
        last: SegmentRef {
            name,
            footer: decode_extent(last.footer)?,
        },
        size_bytes: entry.size_bytes,
        max_timestamp_ms: entry.max_timestamp_ms,
    })
}

const fn encode_extent(Extent { at, size_bytes, crc }: Extent) -> pb::SegmentExtent {
    pb::SegmentExtent { at, size_bytes, crc }
}

fn decode_extent(extent: Option<pb::SegmentExtent>) -> Result<Extent, String> {
    let pb::SegmentExtent { at, size_bytes, crc } = extent.ok_or("a position is missing")?;
    Ok(Extent { at, size_bytes, crc })
}

pub fn encode_producers(producers: &[ProducerState]) -> Bytes {
    let batch = |batch: &RememberedBatch| pb::RememberedBatchRecord {
        base_sequence: batch.base_sequence.to_wire(),
        base_offset: batch.base_offset.0,
        last_offset: batch.last_offset.0,
        timestamp_ms: batch.timestamp_ms,
    };
    let producer = |state: &ProducerState| pb::SegmentProducer {
        id: state.id.0,
        state: Some(pb::ProducerRecord {
            epoch: state.epoch.0.into(),
            last_timestamp_ms: state.last_timestamp_ms,
            batches: state.batches.iter().map(batch).collect(),
            ended: state.transaction.ended.0,
            from: state.transaction.from.map(|from| from.0),
            marker: state.transaction.marker.map(|marker| marker.0),
        }),
    };
    let producers = producers.iter().map(producer).collect();
    pb::SegmentProducers { producers }.encode_to_vec().into()
}

pub fn decode_producers(bytes: Bytes) -> Result<Vec<ProducerState>, String> {
    let record = pb::SegmentProducers::decode(bytes).map_err(|error| error.to_string())?;
    let batch = |batch: pb::RememberedBatchRecord| {
        Ok(RememberedBatch {
            base_sequence: Sequence::from_wire(batch.base_sequence).ok_or("a sequence is negative")?,
            base_offset: offset(batch.base_offset)?,
            last_offset: offset(batch.last_offset)?,
            timestamp_ms: batch.timestamp_ms,
        })
    };
    each(record.producers, |producer| {
        let state = producer.state.ok_or("a producer has no state")?;
        Ok(ProducerState {
            id: ProducerId(producer.id),
            epoch: ProducerEpoch(
                state
                    .epoch
                    .try_into()
                    .map_err(|_| "a producer's epoch is above 65535")?,
            ),
            batches: each(state.batches, batch)?.into(),
            last_timestamp_ms: state.last_timestamp_ms,
            transaction: TransactionTrace {
                ended: TransactionNumber(state.ended),
                from: state.from.map(offset).transpose()?,
                marker: state.marker.map(offset).transpose()?,
            },
        })
    })
}

fn each<T, U>(all: Vec<T>, decode: impl Fn(T) -> Result<U, String>) -> Result<Vec<U>, String> {
    let mut decoded = Vec::with_capacity(all.len());
    for one in all {
        decoded.push(decode(one)?);
    }
    Ok(decoded)
}

fn offset(number: u64) -> Result<Offset, String> {
    if number > Offset::MAX.0 {
        return Err(format!("offset {number} is too large"));
    }
    Ok(Offset(number))
}
