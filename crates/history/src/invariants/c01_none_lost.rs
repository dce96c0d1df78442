//! C1: a reader that reads a partition to its end must find every acknowledged record, at the
//! acknowledged offset and with the same value, unless compaction removed the record.

use tidelog_types::Offset;

use super::{Check, Moment, Verdict};
use crate::event::{EventKind, ReadRecord, SendId};
use crate::world::{Outcome, Send, World};

#[derive(Default)]
pub(super) struct NoneLost;

impl Check for NoneLost {
    fn before(&mut self, moment: &Moment<'_>, world: &World) -> Verdict {
        let EventKind::ReadToEnd {
            partition,
            log_start,
            end,
            records,
        } = moment.kind
        else {
            return Ok(());
        };
        let Some(known) = world.judged(*partition) else {
            return Ok(());
        };
        for (base, id) in &known.acknowledged {
            let Some(send) = world.send(*id) else { continue };
            let is_gone = |offset: Offset| offset < *log_start || world.is_compacted(*partition, offset);
            found(send, *id, *base, is_gone, records)
                .map_err(|message| format!("{message}; {partition} was read to its end, offset {end}"))?;
        }
        Ok(())
    }
}

fn found(
    send: &Send,
    id: SendId,
    base: Offset,
    is_gone: impl Fn(Offset) -> bool,
    records: &[ReadRecord],
) -> Verdict {
    let Outcome::Acknowledged { position, .. } = send.outcome else {
        return Ok(());
    };
    let first = records.partition_point(|record| record.offset < base);
    let mut records = records[first..].iter().peekable();
    for (offset, value) in (base.0..).map(Offset).zip(&send.values) {
        let record = records.next_if(|record| record.offset == offset);
        let instead = match record {
            Some(record) if record.value == *value => continue,
            None if is_gone(offset) => continue,
            Some(record) => format!("value {} stands there", record.value.0),
            None => "nothing stands there".to_owned(),
        };
        return Err(format!(
            "value {} of send {} was acknowledged at offset {offset} by #{position}, and {instead}",
            value.0, id.0
        ));
    }
    Ok(())
}
