//! Resets the machine to the same state between measurements, and measures its raw disk speed.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::pace;
use crate::payload::payload;

const MIB: usize = 1024 * 1024;
const DISK_MIB: usize = 256;
const BLOCK_BYTES: usize = 4096;
const SMALL_SYNCS: u64 = 500;
const STALL: Duration = Duration::from_millis(30);
/// Linux reports freed memory to a virtual machine's host after two seconds.
const CALM: Duration = Duration::from_millis(2500);

/// True if [`fill_page_cache`] is to wait for a calm disk instead.
pub(crate) static LEAVES_PAGE_CACHE: AtomicBool = AtomicBool::new(false);

/// Waits until all written data is on disk.
pub(crate) fn write_back() {
    rustix::fs::sync();
}

/// Writes back, and waits until the disk has syncs without stalls, for at most half a minute. A
/// disk that discards freed blocks stalls for seconds after a large deletion.
pub(crate) fn settle() -> Result<()> {
    write_back();
    let (file, block) = (tempfile::tempfile()?, payload(BLOCK_BYTES));
    let (began, mut calm_since) = (Instant::now(), Instant::now());
    while calm_since.elapsed() < CALM && began.elapsed() < Duration::from_secs(30) {
        let writing = Instant::now();
        file.write_all_at(&block, 0)?;
        file.sync_data()?;
        if writing.elapsed() > STALL {
            calm_since = Instant::now();
        }
    }
    Ok(())
}

/// Fills all free memory with page cache, as on a server that has run for a while. In a virtual
/// machine the first touch of each page is expensive, which halves any broker's write rate until
/// its cache is full.
pub(crate) fn fill_page_cache() -> Result<()> {
    /// A sparse file. Reading it fills pages with zeros, which stay cached while it is open.
    static HOLE: OnceLock<File> = OnceLock::new();
    static LENGTH: AtomicU64 = AtomicU64::new(0);
    if LEAVES_PAGE_CACHE.load(Ordering::Relaxed) {
        return settle();
    }
    write_back();
    let memory = std::fs::read_to_string("/proc/meminfo")?;
    let free = memory.lines().find_map(|line| line.strip_prefix("MemFree:"));
    let free_kib: u64 = free
        .context("no MemFree")?
        .trim_end_matches("kB")
        .trim()
        .parse()?;
    let mut hole = match HOLE.get() {
        Some(hole) => hole,
        None => {
            let hole = tempfile::tempfile()?;
            HOLE.get_or_init(|| hole)
        }
    };
    let more = 1024 * free_kib;
    hole.set_len(LENGTH.fetch_add(more, Ordering::Relaxed) + more)?;
    let mut chunk = vec![0; MIB];
    while hole.read(&mut chunk)? > 0 {}
    Ok(())
}

/// Measures the speed of the temporary files' disk with synced 1 MiB writes, in MB/s.
pub(crate) fn synced_mb_per_second() -> Result<f64> {
    let (mut file, chunk) = (tempfile::tempfile()?, payload(MIB));
    let began = Instant::now();
    for _ in 0..DISK_MIB {
        file.write_all(&chunk)?;
        file.sync_data()?;
    }
    Ok((DISK_MIB * MIB) as f64 / 1e6 / began.elapsed().as_secs_f64())
}

/// Returns the median time to overwrite and sync 4 KiB, in milliseconds. No durable write is
/// faster.
pub(crate) fn small_sync_ms() -> Result<f64> {
    let (file, block) = (tempfile::tempfile()?, payload(BLOCK_BYTES));
    let offsets = (0..SMALL_SYNCS).map(|number| number * BLOCK_BYTES as u64);
    offsets
        .clone()
        .try_for_each(|offset| file.write_all_at(&block, offset))?;
    file.sync_all()?;
    let time = |offset| {
        let began = Instant::now();
        file.write_all_at(&block, offset)?;
        file.sync_data()?;
        Ok(1000.0 * began.elapsed().as_secs_f64())
    };
    Ok(pace::percentile(
        &offsets.map(time).collect::<Result<Vec<_>>>()?,
        50,
    ))
}

/// Overwrites and syncs 4 KiB at this pace. Returns the milliseconds from each due time to the end
/// of the next sync, so that a stall counts as it does for paced records.
pub(crate) fn paced_syncs_ms(pace: Duration, time: Duration) -> Result<Vec<f64>> {
    let (file, block) = (tempfile::tempfile()?, payload(BLOCK_BYTES));
    let (began, mut due, mut took) = (Instant::now(), Duration::ZERO, Vec::new());
    while due < time {
        std::thread::sleep(due.saturating_sub(began.elapsed()));
        let written = began.elapsed();
        file.write_all_at(&block, 0)?;
        file.sync_data()?;
        while due <= written {
            took.push(1000.0 * began.elapsed().saturating_sub(due).as_secs_f64());
            due += pace;
        }
    }
    Ok(took)
}

/// Writes and syncs 1 MiB at a time at this rate, which is the least that a durable copy must do.
/// Returns the file, because freeing it disturbs syncs too.
pub(crate) fn write_paced(rate_mib: u64, time: Duration) -> Result<File> {
    let (mut file, chunk) = (tempfile::tempfile()?, payload(MIB));
    let began = Instant::now();
    for number in 0..rate_mib * time.as_secs() {
        let due = Duration::from_secs_f64(number as f64 / rate_mib as f64);
        std::thread::sleep(due.saturating_sub(began.elapsed()));
        file.write_all(&chunk)?;
        file.sync_data()?;
    }
    Ok(file)
}
