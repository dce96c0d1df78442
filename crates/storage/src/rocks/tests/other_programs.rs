//! Tests of data directories that other programs change: clean-up jobs, copies and readers.

use std::os::unix::fs::MetadataExt as _;

use super::super::changes::write_unlogged;
use super::log_files::{LARGE, killed, log_file, open_small};
use super::*;

/// Opens a store whose one partition has 60 batches in three or more log files.
fn filled(dir: &Path) -> (Arc<RocksStore>, Arc<Recorder>, LocalPartition) {
    let (store, recorder) = open_small(dir);
    let local = store.create(partition(0)).unwrap();
    for base in [0, 200, 400] {
        fill(&store, &recorder, local, base, 20, LARGE);
        store.shared.call(Command::Roll).unwrap();
    }
    (store, recorder, local)
}

fn failure(recorder: &Recorder) -> String {
    wait_until("the store fails", || !recorder.reports().failures.is_empty());
    recorder.reports().failures[0].to_string()
}

fn delete(path: &Path) {
    std::fs::remove_file(path).unwrap();
}

fn replace(path: &Path) {
    std::fs::write(path.with_extension("new"), "rotated").unwrap();
    std::fs::rename(path.with_extension("new"), path).unwrap();
}

fn cut(path: &Path, bytes: u64) {
    let file = File::options().write(true).open(path).unwrap();
    file.set_len(bytes).unwrap();
}

/// A change to a file, and the word by which the error names it.
type Harm = (fn(&Path), &'static str);

const HARMS: [Harm; 3] = [
    (delete, "deleted"),
    (replace, "replaced"),
    (|path| cut(path, 4096), "truncated"),
];

/// Returns the first file of the database with this extension.
fn database_file(dir: &Path, end: &str) -> std::path::PathBuf {
    let files = std::fs::read_dir(dir.join("db")).unwrap();
    let files = files.map(|file| file.unwrap().path());
    files
        .filter(|path| path.extension() == Some(end.as_ref()))
        .min()
        .unwrap()
}

#[test]
fn nothing_is_acknowledged_into_changed_log_file() {
    for (harm, word) in HARMS {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open(dir.path());
        let local = store.create(partition(0)).unwrap();
        fill(&store, &recorder, local, 0, 1, LARGE);
        harm(&log_file(dir.path(), 1));
        store.append(append(local, vec![BatchSpec::at(Offset(10)).build()]));
        let error = failure(&recorder);
        assert!(error.contains(&format!("00000001.log was {word}")), "{error}");
        assert!(
            recorder
                .reports()
                .durable
                .iter()
                .all(|step| step.end <= Offset(10))
        );
    }
}

#[test]
fn idle_store_notices_changed_closed_file() {
    let stores = HARMS.map(|(harm, word)| {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder, _) = filled(dir.path());
        harm(&log_file(dir.path(), 1));
        (store, recorder, word, dir)
    });
    for (_, recorder, word, _) in &stores {
        let error = failure(recorder);
        assert!(error.contains(&format!("00000001.log was {word}")), "{error}");
    }
}

#[test]
fn start_puts_back_deleted_and_replaced_log_files() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder, local) = filled(dir.path());
    let files = super::super::log_files::list(&dir.path().join("batches")).unwrap();
    let paths: Vec<_> = files.iter().map(|file| log_file(dir.path(), *file)).collect();
    store.shared.engine.flush().unwrap();
    // The freeing thread makes the same links, unless the test machine's disk is nearly full.
    for path in &paths {
        let spare = format!("deleted/{}.data", path.metadata().unwrap().ino());
        let _ = std::fs::hard_link(path, dir.path().join(spare));
    }
    replace(&paths[0]);
    paths[1..].iter().for_each(|path| delete(path));
    failure(&recorder);
    drop(store);
    let (store, _) = open(dir.path());
    assert_eq!(read_bases(&store, local, 0).len(), 60);
}

#[test]
fn copy_of_a_log_file_does_not_bring_its_cut_end_back() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open(dir.path());
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 2, LARGE);
    let copy = killed(&store, dir.path());
    let path = log_file(copy.path(), 1);
    std::fs::create_dir_all(copy.path().join("deleted")).unwrap();
    let uncut_bytes = std::fs::copy(&path, copy.path().join("deleted/1.data")).unwrap();
    for _ in 0..2 {
        let (store, _) = open(copy.path());
        assert!(path.metadata().unwrap().len() < uncut_bytes);
        assert_eq!(read_bases(&store, local, 0), [0, 10]);
        store.close().unwrap();
    }
    assert!(!path.with_extension("replaced").exists());
}

#[test]
fn start_refuses_closed_file_that_was_cut() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _, _) = filled(dir.path());
    let db = &store.shared.engine.db;
    let length = spans::min_length(db, 1).unwrap();
    // Older Tidelog versions recorded no length.
    let mut unrecorded = Changes::default();
    unrecorded.delete(Family::Meta, &keys::file_start(MetaKind::Length, 2));
    write_unlogged(db, [&unrecorded]).unwrap();
    store.close().unwrap();
    for (file, bytes) in [(1, length - 1), (2, 4096)] {
        let copy = copy_of(dir.path());
        cut(&log_file(copy.path(), file), bytes);
        let what = format!("`batches/0000000{file}.log` was truncated to {bytes} bytes");
        let error = refusal(copy.path(), options());
        assert!(error.is_lasting() && error.to_string().contains(&what), "{error}");
        let inside = RocksStore::open_read_only(copy.path()).unwrap();
        assert!(inside.damage().is_some_and(|found| found.contains(&what)));
    }
    let copy = copy_of(dir.path());
    cut(&log_file(copy.path(), 1), length);
    open(copy.path());
}

#[test]
fn deleted_wal_stops_store_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (store, recorder) = open_as(dir.path(), Format::Wal);
    let local = store.create(partition(0)).unwrap();
    fill(&store, &recorder, local, 0, 3, KIB);
    delete(&database_file(dir.path(), "log"));
    let error = failure(&recorder);
    assert!(
        error.contains("the write-ahead log in") && error.contains("but its content was saved"),
        "{error}"
    );
    drop(store);
    let (store, _) = open_as(dir.path(), Format::Wal);
    assert_eq!(read_bases(&store, local, 0), [0, 10, 20]);
}

#[test]
fn deleted_or_cut_database_file_stops_store_and_next_start() {
    let empty: Harm = (|path| cut(path, 0), "truncated");
    let cases = [("blob", HARMS[0]), ("blob", empty), ("sst", empty)];
    let stores = cases.map(|(end, (harm, word))| {
        let dir = tempfile::tempdir().unwrap();
        let (store, recorder) = open(dir.path());
        let local = store.create(partition(0)).unwrap();
        fill(&store, &recorder, local, 0, 1, 2 * KIB);
        store.sync().unwrap();
        store.shared.engine.flush().unwrap();
        harm(&database_file(dir.path(), end));
        (store, recorder, dir, (end, word))
    });
    for (store, recorder, dir, (end, word)) in stores {
        let error = failure(&recorder);
        assert!(
            error.contains(&format!(".{end} in")) && error.contains(word),
            "{error}"
        );
        drop(store);
        let error = refusal(dir.path(), options());
        assert!(error.is_lasting(), "{error}");
    }
}

#[test]
fn deleted_manifest_stops_store() {
    let dir = tempfile::tempdir().unwrap();
    let (_store, recorder) = open(dir.path());
    let current = std::fs::read_to_string(dir.path().join("db/CURRENT")).unwrap();
    delete(&dir.path().join("db").join(current.trim()));
    assert!(failure(&recorder).contains("MANIFEST"));
}

#[test]
fn hard_linked_copy_stays_usable_while_original_runs_on() {
    for format in FORMATS {
        let dir = tempfile::tempdir().unwrap();
        let (original, copy) = (dir.path().join("original"), dir.path().join("copy"));
        let write = |from| {
            let (store, recorder) = open_as(&original, format);
            let local = store.create(partition(from)).unwrap();
            fill(&store, &recorder, local, 0, 2, LARGE);
            store.close().unwrap();
            local
        };
        let local = write(0);
        let mut cp = std::process::Command::new("cp");
        assert!(cp.arg("-al").args([&original, &copy]).status().unwrap().success());
        write(1);
        let (store, _) = open_as(&copy, format);
        assert_eq!(store.partitions().unwrap().len(), 1);
        assert_eq!(read_bases(&store, local, 0), [0, 10]);
    }
}

#[test]
fn running_store_removes_only_abandoned_links() {
    let dir = tempfile::tempdir().unwrap();
    let (_store, _, local) = filled(dir.path());
    let reader = RocksStore::open_read_only(dir.path()).unwrap();
    let abandoned = dir.path().join("look-0-0");
    std::fs::create_dir(&abandoned).unwrap();
    wait_until("the folder is removed", || !abandoned.exists());
    assert_eq!(reader.batches(local, Offset(0)).unwrap().flatten().count(), 60);
}
