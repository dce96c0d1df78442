//! C9: a record that one reader received stays readable for all later readers, unless compaction
//! removed it.
//!
//! A `ReadToEnd` only has to include the records that other readers saw before the cluster healed.
//! A record that is committed later may reach another reader while the final response of the
//! `ReadToEnd` is still in flight.

use tidelog_types::{Offset, TopicIdPartition};

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, ReadRecord};
use crate::hash::Map;
use crate::paged::PagedMap;
use crate::world::World;

#[derive(Default)]
pub(super) struct StaysReadable {
    /// For each offset that was read, the first event that read it.
    read: Map<TopicIdPartition, PagedMap<usize>>,
    healed: Option<usize>,
}

/// The offset range and records of a read response.
struct ReadResponse<'a> {
    from: Offset,
    /// The end of the range. Every lower offset in the range is either in `records` or has been
    /// deleted.
    until: Offset,
    records: &'a [ReadRecord],
}

impl Check for StaysReadable {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let (partition, from, until, records, log_start) = match moment.kind {
            EventKind::Read {
                partition,
                from,
                next,
                records,
                log_start,
                ..
            } => (*partition, *from, *next, records, *log_start),
            // A read to the end also claims that there are no records after `end`.
            EventKind::ReadToEnd {
                partition,
                log_start,
                end,
                records,
            } => (*partition, Offset::ZERO, *end, records, *log_start),
            EventKind::Healed { .. } => {
                self.healed = Some(moment.position);
                return Ok(());
            }
            _ => return Ok(()),
        };
        let read = self.read.entry(partition).or_default();
        if world.judged(partition).is_some() {
            let is_end = matches!(moment.kind, EventKind::ReadToEnd { .. });
            let response = ReadResponse {
                from: from.max(log_start),
                until,
                records,
            };
            let behind = is_end.then_some(self.healed.unwrap_or(moment.position));
            let is_gone = |offset| world.is_compacted(partition, offset);
            still_there(read, &response, behind, is_gone)
                .map_err(|message| format!("{message} in {partition}, which starts at {log_start}"))?;
        }
        for record in records {
            read.get_or_insert(record.offset.0, moment.position);
        }
        Ok(())
    }
}

/// Checks that the response contains every offset in its range that was read earlier. `behind` is
/// set only for a `ReadToEnd`, and is an event index. Offsets past the response's end are then
/// required too, if they were read before that event.
fn still_there(
    read: &PagedMap<usize>,
    response: &ReadResponse<'_>,
    behind: Option<usize>,
    is_gone: impl Fn(Offset) -> bool,
) -> Verdict {
    let mut records = response.records.iter().map(|record| record.offset.0).peekable();
    for offset in read.keys_from(response.from.0) {
        let position = read.get(offset).unwrap_or_default();
        if offset >= response.until.0 {
            match behind {
                None => break,
                Some(before) if position >= before => continue,
                Some(_) => {}
            }
        }
        while records.next_if(|there| *there < offset).is_some() {}
        if records.next_if_eq(&offset).is_none() && !is_gone(Offset(offset)) {
            return Err(format!("offset {offset}, which #{position} read, is gone"));
        }
    }
    Ok(())
}
