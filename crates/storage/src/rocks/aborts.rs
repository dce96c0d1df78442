//! The notes of aborted transactions, which are stored by their markers' offsets (R23).

use std::ops::Range;

use tidelog_log::StoreError;
use tidelog_types::transaction::aborts_below;
use tidelog_types::{Abort, LocalPartition, Offset};

use super::changes::Changes;
use super::codec;
use super::db::{Db, Family, failed};
use super::keys::{self, StateId};

/// True if the changes add or remove a note of this log.
pub(crate) fn are_touched(changes: &Changes, local: LocalPartition) -> bool {
    let (from, until) = (keys::abort_key(local, Offset::ZERO), keys::partition_end(local));
    changes.touches(Family::State, &from, &until)
}

/// See [`tidelog_log::LogStore::aborts`].
pub(crate) fn read(db: &Db, local: LocalPartition, offsets: Range<Offset>) -> Result<Vec<Abort>, StoreError> {
    let from = keys::abort_key(local, offsets.start);
    let mut iterator = db.range(Family::State, &from, &keys::partition_end(local));
    iterator.seek_to_first();
    let mut damage = None;
    let notes = std::iter::from_fn(|| {
        let (key, value) = iterator.item()?;
        let note = decode(local, key, value).map_err(|error| damage = Some(error));
        iterator.next();
        note.ok()
    });
    let found = aborts_below(notes, offsets.end);
    iterator
        .status()
        .map_err(|error| failed("reading aborted transactions", &error))?;
    damage.map_or(Ok(found), Err)
}

/// Returns the newest note whose marker lies in `markers`.
pub(crate) fn last(
    db: &Db,
    local: LocalPartition,
    markers: Range<Offset>,
) -> Result<Option<Abort>, StoreError> {
    if markers.is_empty() {
        return Ok(None);
    }
    let (from, until) = (
        keys::abort_key(local, markers.start),
        keys::abort_key(local, markers.end),
    );
    let mut iterator = db.range(Family::State, &from, &until);
    iterator.seek_to_last();
    let note = iterator.item().map(|(key, value)| decode(local, key, value));
    iterator
        .status()
        .map_err(|error| failed("reading aborted transactions", &error))?;
    note.transpose()
}

/// Stages the removal of the notes whose markers lie in `markers`. A log without such notes gets no
/// range deletion, because each one slows reads down.
pub(crate) fn remove(
    db: &Db,
    changes: &mut Changes,
    local: LocalPartition,
    markers: Range<Offset>,
) -> Result<(), StoreError> {
    let Some(last) = last(db, local, markers.clone())? else {
        return Ok(());
    };
    changes.delete_range(
        Family::State,
        &keys::abort_key(local, markers.start),
        &keys::abort_key(local, last.marker.next()),
    );
    Ok(())
}

fn decode(partition: LocalPartition, key: &[u8], value: &[u8]) -> Result<Abort, StoreError> {
    let corrupt = |offset, what| StoreError::Corrupt {
        partition,
        offset,
        what,
    };
    let Some((_, StateId::Abort(marker))) = keys::parse_state_key(key) else {
        return Err(corrupt(Offset::ZERO, keys::unknown(key)));
    };
    codec::decode_abort(marker, value).map_err(|error| corrupt(marker, error.to_string()))
}
