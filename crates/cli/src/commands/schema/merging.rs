//! Fits an import to the versions that the registry has.
//!
//! After a recovery, producers register lost schemas again, under new ids and the old version
//! numbers. Records bear both ids, so both must stay live:
//!
//! 1. An imported version whose number was taken since gets the next free number.
//! 2. The import's references to it follow.
//! 3. The subject's latest schema is added once more, so that it stays the latest.

use std::collections::BTreeMap;

use tidelog_client::admin::{SchemaVersion, Subject};
use tidelog_types::schema::RECOVERY_ID_JUMP;

use super::entries::VersionEntry;

/// The new numbers of versions, by their subject and old number.
type Moves = BTreeMap<(Subject, SchemaVersion), SchemaVersion>;

/// Changes `imported`, and returns the versions that got another number. A repeated merge gives the
/// same numbers.
pub(super) fn merge(imported: &mut Vec<VersionEntry>, present: &[VersionEntry]) -> Moves {
    let mut subjects = BTreeMap::<_, (Vec<_>, BTreeMap<_, _>)>::new();
    imported.sort_by_key(VersionEntry::place);
    for entry in imported.drain(..) {
        subjects.entry(entry.subject.clone()).or_default().0.push(entry);
    }
    for entry in present {
        if let Some((_, own)) = subjects.get_mut(&entry.subject) {
            own.insert(entry.version, entry);
        }
    }
    let (mut moves, mut repeated) = (Moves::new(), Vec::new());
    for (mut own, present) in subjects.into_values() {
        if let Some(latest) = renumber(&mut own, &present, &mut moves) {
            // A present schema's references have their numbers already.
            let is_present = present.values().any(|one| one.id == latest.id);
            if is_present { &mut repeated } else { &mut own }.push(latest);
        }
        imported.extend(own);
    }
    for reference in imported
        .iter_mut()
        .flat_map(|entry| entry.references.iter_mut().flatten())
    {
        if let Some(version) = moves.get(&(reference.subject.clone(), reference.version)) {
            reference.version = *version;
        }
    }
    imported.extend(repeated);
    moves
}

/// Merges one subject. Returns its latest schema with a further number, if it needs one.
fn renumber(
    imported: &mut [VersionEntry],
    present: &BTreeMap<SchemaVersion, &VersionEntry>,
    moves: &mut Moves,
) -> Option<VersionEntry> {
    let mut last = imported.last()?.version.max(*present.last_key_value()?.0);
    let mut next = || {
        last.0 = last.0.saturating_add(1);
        last
    };
    let mut moved = Vec::new();
    for entry in &mut *imported {
        let holder = present.get(&entry.version);
        if holder.is_some_and(|holder| holder.id.0 > entry.id.0.max(RECOVERY_ID_JUMP)) {
            let earlier = present.range(entry.version..).find(|(_, one)| one.id == entry.id);
            let version = earlier.map_or_else(&mut next, |(version, _)| *version);
            moves.insert(entry.place(), version);
            moved.push(version);
            entry.version = version;
        }
        // A list without marks must not revive a version that is deleted here.
        entry.deleted = entry.deleted.or_else(|| present.get(&entry.version)?.deleted);
    }
    let all = imported.iter().chain(present.values().copied());
    let live = all.filter(|one| one.is_live());
    let latest = live
        .clone()
        .filter(|one| !moved.contains(&one.version))
        .max_by_key(|one| one.version)?;
    let highest = live.max_by_key(|one| one.version)?;
    let is_same = highest.id == latest.id || (highest.guid.is_some() && highest.guid == latest.guid);
    let stored = present.values().copied().find(|one| one.id == latest.id);
    (!is_same).then(|| VersionEntry {
        version: next(),
        deleted: Some(false),
        ..stored.unwrap_or(latest).clone()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tidelog_client::admin::SchemaReference;

    use super::*;

    const NEW: u32 = RECOVERY_ID_JUMP + 2;

    /// Returns versions from 1 with these ids.
    fn versions(subject: &str, ids: &[u32]) -> Vec<VersionEntry> {
        let entry = |(id, version)| json!({"subject": subject, "version": version, "id": id, "schema": ""});
        serde_json::from_value(ids.iter().zip(1..).map(entry).collect()).unwrap()
    }

    #[test]
    fn taken_number_moves_and_the_latest_stays() {
        for (exported, present, expected) in [
            (&[1, 2][..], &[1, NEW][..], &[(1, 1), (3, 2), (4, NEW)][..]),
            (&[1, 2, 3], &[1, NEW], &[(1, 1), (4, 2), (3, 3), (5, 3)]),
            // The import was interrupted, or is repeated.
            (&[1, 2], &[1, NEW, 2], &[(1, 1), (3, 2), (4, NEW)]),
            (&[1, 2], &[1, NEW, 2, NEW], &[(1, 1), (3, 2)]),
            // Without a recovery, the broker refuses the version.
            (&[1, 2], &[1, 7], &[(1, 1), (2, 2)]),
        ] {
            let mut imported = versions("a", exported);
            merge(&mut imported, &versions("a", present));
            let found: Vec<_> = imported.iter().map(|one| (one.version.0, one.id.0)).collect();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn reference_follows_a_moved_version() {
        let mut imported = [versions("a", &[2]), versions("b", &[1])].concat();
        let (subject, version) = imported[1].place();
        imported[0].references = Some(vec![SchemaReference {
            name: "B".to_owned(),
            subject,
            version,
        }]);
        merge(&mut imported, &versions("b", &[NEW]));
        assert_eq!(imported[0].references.as_ref().unwrap()[0].version.0, 2);
    }

    #[test]
    fn unmarked_version_stays_deleted() {
        let (mut imported, mut present) = (versions("a", &[1]), versions("a", &[1]));
        present[0].deleted = Some(true);
        merge(&mut imported, &present);
        assert!(!imported[0].is_live());
    }
}
