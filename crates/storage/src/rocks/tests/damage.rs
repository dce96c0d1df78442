//! Flips bits in a stopped broker's files. The damage must be detected at startup or by a read, and
//! wrong data is never served (C2).
//!
//! There are fifty cases per format. Each seed picks a kind of file, a file, a position, and the
//! extent of the damage. The allowed outcomes are:
//!
//! - The store refuses to open, and the error suggests a remedy.
//! - The store opens, and every read returns either the exact appended bytes or an error.
//! - The end of a log is missing, but a prefix remains. This is allowed only if the damaged part
//!   was written after the last update of the sync mark, so at most a second before the stop.
//!   `docs/reference/guarantees.md` states this residual risk. The test produces these cases by
//!   restoring an older sync mark, and prints their losses.

use std::assert_matches;
use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;

use super::*;

const CASES: u64 = 50;
const PARTITIONS: u32 = 3;
/// Payload size of each partition's batches. The first partition ends up in blob files, the second
/// in SST files, and the third in both.
const PAYLOAD_BYTES: [usize; 3] = [24 * KIB, 150, 1000];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    KeyFile,
    BlobFile,
    /// A WAL or log file that the sync mark covers completely.
    Log,
    /// A WAL or log file whose end is not covered by the sync mark yet.
    YoungLog,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Content {
    batches: Vec<Bytes>,
    log: PartitionLog,
}

/// A stopped broker's directory, and its expected contents.
struct Template {
    format: Format,
    dir: tempfile::TempDir,
    contents: BTreeMap<LocalPartition, Content>,
    /// The sync mark from before the last appends, and the log ends at that time.
    young_mark: Vec<u8>,
    marked_ends: BTreeMap<LocalPartition, Offset>,
}

#[derive(Debug, Default)]
struct Outcomes {
    refused: usize,
    failed_reads: usize,
    harmless: usize,
    lost_batches: Vec<usize>,
}

/// A seeded random generator that gives the same numbers on every machine.
struct Draw(u64);

impl Draw {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }
}

impl Template {
    fn make(format: Format) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_as(dir.path(), format);
        for index in 0..PARTITIONS {
            store.create(partition(index)).unwrap();
        }
        let mut ends = [0; PARTITIONS as usize];
        grow(&store, &recorder, &mut ends, 60);
        for local in 0..PARTITIONS {
            store.checkpoint(LocalPartition(local), Offset(ends[local as usize] / 2));
        }
        // Close cleanly, so that nothing is left to replay.
        store.close().unwrap();
        drop(store);

        let (store, recorder) = open_as(dir.path(), format);
        // Write more than one memtable of records, so that the records are flushed. RocksDB keeps
        // the WAL for the other column families' data.
        grow(&store, &recorder, &mut ends, 200);
        wait_flushed(&store);
        grow(&store, &recorder, &mut ends, 40);
        let marked_ends = locals()
            .zip(ends)
            .map(|(local, end)| (local, Offset(end)))
            .collect();
        let synced_now = || match store.shared.engine.journal() {
            Some(journal) => journal.syncer.synced(),
            None => store.shared.tickets.synced_sequence(),
        };
        let synced = synced_now();
        grow(&store, &recorder, &mut ends, 10);
        let contents = contents_of(&store)
            .into_iter()
            .map(|(local, content)| (local, content.expect("nothing is damaged yet")));
        let contents = contents.collect();
        let last = synced_now();
        // Copy the files in the state that a kill would leave.
        let dir = copy_of(dir.path());
        drop(store);
        let mark_path = mark_of(dir.path(), format);
        // A real broker writes the sync mark once a second, so it could leave either the older or
        // the newer sync mark. The test creates both.
        let at = |sequence| {
            std::fs::remove_file(&mark_path).unwrap();
            let mut mark = SyncMark::open(&mark_path).unwrap();
            mark.record(sequence).unwrap();
            std::fs::read(&mark_path).unwrap()
        };
        let young_mark = at(synced);
        at(last);
        Self {
            format,
            dir,
            contents,
            young_mark,
            marked_ends,
        }
    }

    /// Returns a copy with one damaged file, and a description of the damage.
    fn damaged(&self, kind: Kind, draw: &mut Draw) -> (tempfile::TempDir, String) {
        let copy = copy_of(self.dir.path());
        if kind == Kind::YoungLog {
            std::fs::write(mark_of(copy.path(), self.format), &self.young_mark).unwrap();
        }
        let files = files_of(copy.path(), kind, self.format);
        let path = match kind {
            // The data that the sync mark does not cover is in the last file.
            Kind::YoungLog => files.last().unwrap(),
            _ => &files[draw.below(files.len() as u64) as usize],
        };
        let mut bytes = std::fs::read(path).unwrap();
        // Exclude the preallocated zeros.
        let length = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
        let at = match kind {
            // Damage the last frame. Each frame's header proves the previous frame durable, so only
            // the last frame may be dropped silently.
            Kind::YoungLog if self.format == Format::LogFiles => length - 1 - draw.below(2 * KIB as u64),
            Kind::YoungLog => length - 1 - draw.below(length / 8),
            _ => draw.below(length),
        } as usize;
        // Damage a single bit, or a few consecutive bytes.
        let run = if draw.below(2) == 0 {
            1
        } else {
            1 + draw.below(32) as usize
        };
        for byte in &mut bytes[at..(at + run).min(length as usize)] {
            *byte ^= 1 << draw.below(8);
        }
        std::fs::write(path, bytes).unwrap();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        (copy, format!("{run} bytes at {at} of {length} in {name}"))
    }

    /// Opens a damaged copy and records the outcome. Panics on a forbidden outcome.
    fn judge(&self, dir: &Path, kind: Kind, outcomes: &mut Outcomes) {
        self.look_into(dir);
        let store = match RocksStore::open(dir, options(), Arc::new(Recorder::default())) {
            Ok(store) => store,
            Err(error) => {
                let message = error.to_string();
                assert!(
                    message.contains("replace the data directory"),
                    "no remedy: {message}"
                );
                outcomes.refused += 1;
                return;
            }
        };
        let (mut has_failed, mut lost) = (false, 0);
        for (local, found) in contents_of(&store) {
            let Ok(found) = found else {
                has_failed = true;
                continue;
            };
            let expected = &self.contents[&local];
            if found == *expected {
                continue;
            }
            assert_eq!(
                kind,
                Kind::YoungLog,
                "{local} is not what was synced, and nobody says so"
            );
            assert!(
                expected.batches.starts_with(&found.batches),
                "{local}: other bytes, or a hole"
            );
            assert!(
                found.log.log_end >= self.marked_ends[&local],
                "{local}: lost below the mark"
            );
            lost += expected.batches.len() - found.batches.len();
        }
        if has_failed {
            outcomes.failed_reads += 1;
        } else if lost > 0 {
            outcomes.lost_batches.push(lost);
        } else {
            outcomes.harmless += 1;
        }
    }
}

impl Template {
    /// Checks that read-only access to a damaged directory terminates and returns no wrong bytes.
    fn look_into(&self, dir: &Path) {
        let Ok(inside) = RocksStore::open_read_only(dir) else {
            return;
        };
        for stored in inside.partitions() {
            let expected = &self.contents[&stored.local].batches;
            let max = 2 * expected.len();
            let found: Vec<_> = inside
                .batches(stored.local, Offset(0))
                .unwrap()
                .take(max)
                .collect();
            assert!(found.len() < max, "{}: it never ends", stored.local);
            for batch in found.into_iter().flatten() {
                assert!(expected.contains(&batch), "{}: other bytes", stored.local);
            }
        }
    }
}

fn locals() -> impl Iterator<Item = LocalPartition> {
    (0..PARTITIONS).map(LocalPartition)
}

/// Appends to every partition in turn, one append at a time, so that the files are the same in
/// every run.
fn grow(store: &RocksStore, recorder: &Recorder, ends: &mut [u64], rounds: u64) {
    for _ in 0..rounds {
        for (local, (end, payload_bytes)) in locals().zip(ends.iter_mut().zip(PAYLOAD_BYTES)) {
            let spec = BatchSpec {
                count: 10,
                payload_bytes,
                timestamp_ms: *end as i64,
                ..BatchSpec::at(Offset(*end))
            };
            let epochs = end.is_multiple_of(500).then_some(EpochEntry {
                epoch: LeaderEpoch((*end / 500) as u32),
                start_offset: Offset(*end),
            });
            store.append(Append {
                epochs: epochs.into_iter().collect(),
                ..append(local, vec![spec.build()])
            });
            *end += 10;
            recorder.wait_durable(local, Offset(*end));
        }
    }
}

/// Waits until RocksDB's flushes and compactions are done.
fn wait_flushed(store: &RocksStore) {
    let mut flushed_and_compacted = rocksdb::WaitForCompactOptions::default();
    flushed_and_compacted.set_flush(false);
    let db = &store.shared.engine.db.inner;
    db.wait_for_compact(&flushed_and_compacted).unwrap();
}

/// Everything that can be read of each partition.
fn contents_of(store: &RocksStore) -> BTreeMap<LocalPartition, Result<Content, StoreError>> {
    let content = |local| {
        let log = store.load(local)?;
        let (mut batches, mut next) = (Vec::new(), log.log_start);
        while next < log.log_end {
            // Read from the disk, bypassing the cache.
            let bounds = store.shared.tails.get(local)?.bounds();
            let reader::ReadResult { read, .. } = reader::read(
                &store.shared.engine.db,
                local,
                bounds,
                (next, Offset::MAX),
                64 * KIB,
            )?;
            assert!(read.next > next, "{local}: a read at {next} comes back empty");
            batches.extend(read.batches);
            next = read.next;
        }
        Ok(Content { batches, log })
    };
    locals().map(|local| (local, content(local))).collect()
}

fn mark_of(dir: &Path, format: Format) -> PathBuf {
    dir.join(if format == Format::Wal {
        "mark"
    } else {
        "batches/mark"
    })
}

fn files_of(dir: &Path, kind: Kind, format: Format) -> Vec<PathBuf> {
    let end = match kind {
        Kind::KeyFile => "sst",
        Kind::BlobFile => "blob",
        Kind::Log | Kind::YoungLog => "log",
    };
    let is_log_file = end == "log" && format == Format::LogFiles;
    let files = std::fs::read_dir(dir.join(if is_log_file { "batches" } else { "db" })).unwrap();
    let mut files: Vec<_> = files
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == end))
        .filter(|path| path.metadata().unwrap().len() > 0)
        .collect();
    files.sort();
    assert!(!files.is_empty(), "there are files of every kind: {end}");
    files
}

#[test]
fn format_1_flipped_bits_are_never_served() {
    let template = Template::make(Format::Wal);
    assert!(files_of(template.dir.path(), Kind::KeyFile, Format::Wal).len() > 4);
    assert!(files_of(template.dir.path(), Kind::BlobFile, Format::Wal).len() > 1);
    let by_kind = flip_bits(&template);
    assert!(by_kind["Log"].refused > 0, "{by_kind:?}");
}

#[test]
fn format_2_flipped_bits_are_never_served() {
    let by_kind = flip_bits(&Template::make(Format::LogFiles));
    assert!(
        by_kind["Log"].failed_reads + by_kind["Log"].refused > 0,
        "{by_kind:?}"
    );
}

fn flip_bits(template: &Template) -> BTreeMap<String, Outcomes> {
    let mut by_kind: BTreeMap<String, Outcomes> = BTreeMap::new();
    for seed in 0..CASES {
        let kind = [
            Kind::KeyFile,
            Kind::BlobFile,
            Kind::Log,
            Kind::KeyFile,
            Kind::YoungLog,
        ][(seed % 5) as usize];
        let (dir, what) = template.damaged(kind, &mut Draw(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        eprintln!("case {seed}: {what}");
        let outcomes = by_kind.entry(format!("{kind:?}")).or_default();
        template.judge(dir.path(), kind, outcomes);
    }
    for (kind, outcomes) in &by_kind {
        eprintln!("{kind}: {outcomes:?}");
    }
    // Most damage must have an effect, since almost every byte of these files matters.
    let harmless: usize = by_kind.values().map(|outcomes| outcomes.harmless).sum();
    assert!(harmless < CASES as usize / 4, "{by_kind:?}");
    assert!(
        by_kind["BlobFile"].failed_reads + by_kind["BlobFile"].refused > 0,
        "{by_kind:?}"
    );
    assert!(
        !by_kind["YoungLog"].lost_batches.is_empty(),
        "the residue is real: {by_kind:?}"
    );
    by_kind
}

#[test]
fn batches_after_unreadable_batch_stay_inspectable() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 20, 24 * KIB);
    store.close().unwrap();
    drop(store);
    let blob = files_of(dir.path(), Kind::BlobFile, Format::Wal).remove(0);
    let mut bytes = std::fs::read(&blob).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&blob, bytes).unwrap();
    let inside = RocksStore::open_read_only(dir.path()).unwrap();
    let found: Vec<_> = inside
        .batches(local, Offset(0))
        .unwrap()
        .take(100)
        .map(|batch| batch.is_ok())
        .collect();
    assert_eq!(found.len(), 20, "{found:?}");
    assert_eq!(
        found.iter().filter(|is_whole| !**is_whole).count(),
        1,
        "{found:?}"
    );
    assert!(found[0] && found[19]);
}

#[test]
fn unreadable_last_batch_blocks_the_start_only_if_uncommitted() {
    for checkpoint in [40, 50] {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open_as(dir.path(), Format::Wal);
        let local = store.create(partition(0)).unwrap();
        fill(&store, &recorder, local, 0, 5, 24 * KIB);
        store.checkpoint(local, Offset(checkpoint));
        store.close().unwrap();
        drop(store);
        let blob = files_of(dir.path(), Kind::BlobFile, Format::Wal).remove(0);
        let mut bytes = std::fs::read(&blob).unwrap();
        let in_last = bytes.len() / 10 * 9;
        bytes[in_last] ^= 1;
        std::fs::write(&blob, bytes).unwrap();
        if checkpoint == 40 {
            let error = refusal(dir.path(), options());
            assert!(error.to_string().contains("at offset 40"), "{error}");
            continue;
        }
        let (store, recorder) = open_as(dir.path(), Format::Wal);
        fill(&store, &recorder, local, 50, 1, KIB);
        let found = store.verify(local, Offset::ZERO, usize::MAX).unwrap();
        assert_eq!(found.hole, Some(Offset(40)..Offset(50)));
        assert_eq!(read_bases(&store, local, 50), [50]);
    }
}

#[test]
fn undamaged_copy_is_intact() {
    for template in FORMATS.map(Template::make) {
        let mut outcomes = Outcomes::default();
        template.judge(template.dir.path(), Kind::Log, &mut outcomes);
        assert_eq!(outcomes.harmless, 1, "{outcomes:?}");
    }
}

#[test]
fn missing_batch_below_checkpoint_is_not_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 6, KIB);
    store.checkpoint(local, Offset(60));
    let db = &store.shared.engine.db;
    let key = keys::record_key(local, Offset(20));
    db.inner.delete_cf(&db.family(Family::Records), key).unwrap();
    store.close().unwrap();
    drop(store);
    let (store, _) = open_as(dir.path(), Format::Wal);
    assert_eq!(read_bases(&store, local, 0), [0, 10]);
    for offset in [20, 25] {
        let error = store
            .read(local, Offset(offset), Offset::MAX, usize::MAX)
            .unwrap_err();
        assert_matches!(error, StoreError::Corrupt { offset: at, .. } if at == Offset(offset),
            "{error}");
    }
    assert_eq!(read_bases(&store, local, 30), [30, 40, 50]);
}
