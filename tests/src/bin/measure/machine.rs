//! The machine between two measurements: brought to the same state, and its disk measured alone.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};

use crate::space::payload;

const MIB: usize = 1024 * 1024;
const DISK_MIB: usize = 256;

/// Waits until the disk has all that was written.
pub(crate) fn write_back() {
    rustix::fs::sync();
}

/// Leaves no memory free, as on a server that has run for a while. A virtual machine pays its host
/// for the first touch of each page, which halves what any broker writes until its cache is full.
pub(crate) fn fill_page_cache() -> Result<()> {
    /// A file without blocks: reading it fills pages with zeros. They stay while it is open.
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

/// What the disk of temporary files takes in synced writes of 1 MiB.
pub(crate) fn synced_mb_per_second() -> Result<f64> {
    let (mut file, chunk) = (tempfile::tempfile()?, payload(MIB));
    let began = Instant::now();
    for _ in 0..DISK_MIB {
        file.write_all(&chunk)?;
        file.sync_data()?;
    }
    Ok((DISK_MIB * MIB) as f64 / 1e6 / began.elapsed().as_secs_f64())
}
