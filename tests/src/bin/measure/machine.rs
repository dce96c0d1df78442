//! Resets the machine to the same state between measurements, and measures its raw disk speed.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::payload::payload;

const MIB: usize = 1024 * 1024;
const DISK_MIB: usize = 256;

/// Waits until all written data is on disk.
pub(crate) fn write_back() {
    rustix::fs::sync();
}

/// Fills all free memory with page cache, as on a server that has run for a while. In a virtual
/// machine the first touch of each page is expensive, which halves any broker's write rate until
/// its cache is full.
pub(crate) fn fill_page_cache() -> Result<()> {
    /// A sparse file. Reading it fills pages with zeros, which stay cached while it is open.
    static HOLE: OnceLock<File> = OnceLock::new();
    static LENGTH: AtomicU64 = AtomicU64::new(0);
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
