//! Benchmarks a data directory: append throughput under load, the latency of a single small append,
//! the cost of a log that was trimmed many times, and cold reads of small batches. Runs everything
//! for format 1, then for format 2.
//!
//! ```text
//! cargo run --release -p tidelog-storage --example append_bench -- [DIR] [GIB] [MEMORY_MIB]
//! ```

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use parking_lot::{Condvar, Mutex};
use tidelog_log::conformance::BatchSpec;
use tidelog_log::{Append, LogStore, Progress, StoreError, StoreListener};
use tidelog_storage::{RocksOptions, RocksStore};
use tidelog_types::{
    BrokerId, DirectoryId, LocalPartition, Offset, PartitionIndex, TopicId, TopicIdPartition,
};
use uuid::Uuid;

const PARTITIONS: u32 = 6;
const BATCH_BYTES: usize = 64 * 1024;
/// Maximum number of bytes that are not durable yet. Models what producers have in flight.
const MAX_IN_FLIGHT_BYTES: u64 = 16 * 1024 * 1024;
/// Parameters of the cold reads: the batch size, the partition counts, and the bytes per call.
const COLD_BATCH_BYTES: usize = 4 * 1024;
const COLD_PARTITIONS: [u32; 3] = [6, 64, 1000];
const READ_BYTES: usize = 1024 * 1024;
const SMALL_BYTES: usize = 1024;
const SMALL_APPENDS: usize = 2000;
/// Number of times a log is trimmed, by one batch each time.
const TRIMS: u64 = 10_000;

/// Tracks durable offsets, and the append time of each large batch.
#[derive(Default)]
struct Watch {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    durable: HashMap<LocalPartition, Offset>,
    total: u64,
    appended: HashMap<(LocalPartition, Offset), Instant>,
    latencies: Vec<Duration>,
}

impl StoreListener for Watch {
    fn written(&self, _: &[Progress]) {}

    fn durable(&self, progress: &[Progress]) {
        let now = Instant::now();
        let mut state = self.state.lock();
        for step in progress {
            let before = state.durable.insert(step.partition, step.end).unwrap_or_default();
            state.total += step.end.distance_from(before);
            for offset in before.0..step.end.0 {
                if let Some(appended) = state.appended.remove(&(step.partition, Offset(offset))) {
                    state.latencies.push(now - appended);
                }
            }
        }
        self.changed.notify_all();
    }

    fn failed(&self, error: &StoreError) {
        panic!("{error}");
    }
}

impl Watch {
    fn wait_total(&self, total: u64) {
        let mut state = self.state.lock();
        while state.total < total {
            self.changed.wait(&mut state);
        }
    }
}

fn main() -> anyhow::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let parent = arguments.next().map_or_else(std::env::temp_dir, PathBuf::from);
    let gib: f64 = arguments.next().map_or(Ok(4.0), |text| text.parse())?;
    let memory_mib: usize = arguments.next().map_or(Ok(512), |text| text.parse())?;
    let broker = BrokerId::new(1).expect("1 is a broker id");
    let options = RocksOptions {
        memory_budget: memory_mib * 1024 * 1024,
        ..RocksOptions::new(broker, None, DirectoryId(Uuid::from_u128(1)))
    };
    let total_bytes = (gib * 1024.0 * 1024.0 * 1024.0) as u64;
    for format in [1, 2] {
        println!("format {format}");
        let open = |dir: &Path| {
            let watch = Arc::new(Watch::default());
            let store = RocksStore::open(dir, options.clone(), Arc::clone(&watch) as _)?;
            if format == 2 {
                store.use_log_files()?;
            }
            anyhow::Ok((store, watch))
        };
        let dir = tempfile::tempdir_in(&parent)?;
        let (store, watch) = open(dir.path())?;
        appends(dir.path(), &store, &watch, total_bytes)?;
        for partitions in COLD_PARTITIONS {
            let dir = tempfile::tempdir_in(&parent)?;
            let (store, watch) = open(dir.path())?;
            let locals = create_all(&store, partitions)?;
            flood(&store, &watch, &locals, COLD_BATCH_BYTES, total_bytes / 4)?;
            for &local in &locals {
                store.checkpoint(local, store.load(local)?.log_end);
            }
            store.close()?;
            drop(store);
            read_cold(dir.path(), &open(dir.path())?.0, &locals)?;
        }
    }
    Ok(())
}

fn appends(dir: &Path, store: &RocksStore, watch: &Watch, total_bytes: u64) -> anyhow::Result<()> {
    println!("idle: {}", resident());
    let locals = create_all(store, PARTITIONS)?;
    small(dir, store, watch, create(store, PARTITIONS)?, "before")?;
    let trimmed = create(store, PARTITIONS + 2)?;
    fill(store, watch, trimmed);
    flood(store, watch, &locals, BATCH_BYTES, total_bytes)?;
    small(dir, store, watch, create(store, PARTITIONS + 1)?, "after")?;
    trim(store, trimmed)?;
    println!("at the end: {}", resident());
    let begun = Instant::now();
    store.close()?;
    println!("closing took {:.2} s", begun.elapsed().as_secs_f64());
    Ok(())
}

/// Reads the partitions one after another, with the directory evicted from the page cache.
fn read_cold(dir: &Path, store: &RocksStore, locals: &[LocalPartition]) -> anyhow::Result<()> {
    let files = ["db", "batches"].map(|folder| std::fs::read_dir(dir.join(folder)));
    for file in files.into_iter().flatten().flatten() {
        // A RocksDB compaction may have deleted the file since it was listed.
        if let Ok(file) = File::open(file?.path()) {
            rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
        }
    }
    let (begun, mut bytes) = (Instant::now(), 0);
    for &local in locals {
        let mut from = Offset::ZERO;
        loop {
            let read = store.read(local, from, Offset::MAX, READ_BYTES)?;
            if read.batches.is_empty() {
                break;
            }
            bytes += read.batches.iter().map(bytes::Bytes::len).sum::<usize>();
            from = read.next;
        }
    }
    let speed = bytes as f64 / 1e6 / begun.elapsed().as_secs_f64();
    println!("reading them from the disk, partition by partition: {speed:.0} MB/s");
    Ok(())
}

fn create_all(store: &RocksStore, count: u32) -> Result<Vec<LocalPartition>, StoreError> {
    (0..count).map(|index| create(store, index)).collect()
}

fn create(store: &RocksStore, index: u32) -> Result<LocalPartition, StoreError> {
    store.create(TopicIdPartition {
        topic_id: TopicId(Uuid::from_u128(1)),
        partition: PartitionIndex(index),
    })
}

/// Appends to all partitions in turn, with a bound on what is in flight.
fn flood(
    store: &RocksStore,
    watch: &Watch,
    locals: &[LocalPartition],
    batch_bytes: usize,
    total_bytes: u64,
) -> anyhow::Result<()> {
    let batches = total_bytes / batch_bytes as u64;
    let in_flight = MAX_IN_FLIGHT_BYTES / batch_bytes as u64;
    // Build the batch once. The base offset is not covered by the checksum, so the loop only
    // patches that field.
    let template = BatchSpec {
        payload_bytes: batch_bytes - 61,
        ..BatchSpec::at(Offset::ZERO)
    }
    .build();
    watch.state.lock().latencies.clear();
    let already = watch.state.lock().total;
    let cpu = cpu_seconds();
    let begun = Instant::now();
    for number in 0..batches {
        watch.wait_total(already + number.saturating_sub(in_flight));
        let partition = locals[number as usize % locals.len()];
        let offset = Offset(number / locals.len() as u64);
        let mut bytes = template.bytes.to_vec();
        bytes[..8].copy_from_slice(&offset.0.to_be_bytes());
        let mut batch = template.clone();
        batch.info.base_offset = offset;
        batch.info.last_offset = offset;
        batch.bytes = bytes.into();
        watch
            .state
            .lock()
            .appended
            .insert((partition, offset), Instant::now());
        store.append(Append {
            partition,
            batches: vec![batch],
            epochs: Vec::new(),
            producers: Vec::new(),
            append_ms: 0,
            aborts: Vec::new(),
        });
    }
    watch.wait_total(already + batches);
    let seconds = begun.elapsed().as_secs_f64();
    let megabytes = (batches * batch_bytes as u64) as f64 / 1e6;
    let gib = (batches * batch_bytes as u64) as f64 / f64::from(1 << 30);
    println!(
        "{batches} batches of {} KiB to {} partitions: {:.0} MB/s, {:.2} CPU s a GiB",
        batch_bytes / 1024,
        locals.len(),
        megabytes / seconds,
        (cpu_seconds() - cpu) / gib
    );
    report(
        "append to durable under that load",
        &std::mem::take(&mut watch.state.lock().latencies),
    )
}

/// Appends small batches one at a time. As a baseline for the disk's and the machine's latency,
/// first writes and syncs the same bytes to a plain file.
fn small(
    dir: &Path,
    store: &RocksStore,
    watch: &Watch,
    partition: LocalPartition,
    when: &str,
) -> anyhow::Result<()> {
    let spec = |offset| BatchSpec {
        payload_bytes: SMALL_BYTES - 61,
        ..BatchSpec::at(Offset(offset))
    };
    let plain = File::create(dir.join(format!("plain-{when}")))?;
    let mut latencies = Vec::new();
    for offset in 0..SMALL_APPENDS as u64 {
        let bytes = spec(offset).build().bytes;
        let begun = Instant::now();
        plain.write_all_at(&bytes, offset * SMALL_BYTES as u64)?;
        plain.sync_data()?;
        latencies.push(begun.elapsed());
    }
    report(
        &format!("1 KiB to a plain file, written and synced, {when}"),
        &latencies,
    )?;
    latencies.clear();
    for offset in 0..SMALL_APPENDS as u64 {
        let batches = vec![spec(offset).build()];
        let target = watch.state.lock().total + 1;
        let begun = Instant::now();
        store.append(Append {
            partition,
            batches,
            epochs: Vec::new(),
            producers: Vec::new(),
            append_ms: 0,
            aborts: Vec::new(),
        });
        watch.wait_total(target);
        latencies.push(begun.elapsed());
    }
    report(&format!("1 KiB append alone to durable, {when}"), &latencies)
}

fn fill(store: &RocksStore, watch: &Watch, partition: LocalPartition) {
    let spec = |offset| BatchSpec {
        payload_bytes: SMALL_BYTES - 61,
        ..BatchSpec::at(Offset(offset))
    };
    let target = watch.state.lock().total + TRIMS + 1;
    store.append(Append {
        partition,
        batches: (0..=TRIMS).map(|offset| spec(offset).build()).collect(),
        epochs: Vec::new(),
        producers: Vec::new(),
        append_ms: 0,
        aborts: Vec::new(),
    });
    watch.wait_total(target);
}

/// Trims a stored log batch by batch, without a flush in between, and then reads it from its start.
fn trim(store: &RocksStore, partition: LocalPartition) -> anyhow::Result<()> {
    println!("before the trims: {}", resident());
    let begun = Instant::now();
    for offset in 1..=TRIMS {
        store.trim(partition, Offset(offset));
    }
    // This call is used only as a barrier: it returns once the trims are written.
    store.intervals(partition, 0)?;
    println!(
        "{TRIMS} trims in {:.2} s; {}",
        begun.elapsed().as_secs_f64(),
        resident()
    );
    let mut latencies = Vec::new();
    for _ in 0..SMALL_APPENDS {
        let begun = Instant::now();
        let read = store.read(partition, Offset(TRIMS), Offset(TRIMS + 1), SMALL_BYTES)?;
        latencies.push(begun.elapsed());
        anyhow::ensure!(read.batches.len() == 1, "what is left is not read");
    }
    report("reading what is left", &latencies)
}

fn report(what: &str, latencies: &[Duration]) -> anyhow::Result<()> {
    let mut histogram = Histogram::<u64>::new(3)?;
    for latency in latencies {
        histogram.record(latency.as_micros() as u64)?;
    }
    let at = |quantile| histogram.value_at_quantile(quantile);
    println!(
        "{what}: p50 {} µs, p99 {} µs, p99.9 {} µs, max {} µs",
        at(0.5),
        at(0.99),
        at(0.999),
        histogram.max()
    );
    Ok(())
}

/// Returns the resident memory of this process, as reported by the kernel.
fn resident() -> String {
    let status = std::fs::read_to_string("/proc/self/smaps_rollup").unwrap_or_default();
    let line = status.lines().find(|line| line.starts_with("Pss:"));
    line.map_or_else(
        || "memory unknown".to_owned(),
        |line| line.split_whitespace().collect::<Vec<_>>().join(" "),
    )
}

/// Returns the user and system time of this process, in seconds.
fn cpu_seconds() -> f64 {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .collect();
    let ticks = |at: usize| {
        fields
            .get(at)
            .and_then(|field| field.parse::<f64>().ok())
            .unwrap_or(0.0)
    };
    (ticks(11) + ticks(12)) / TICKS_PER_SECOND
}
