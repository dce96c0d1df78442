//! CPU time and memory of processes, as the kernel counts them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use tidelog_tests::cluster::{Broker, Cluster};

/// Resource usage of some processes, in total or between two moments.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    /// User and system time.
    pub(crate) cpu: Duration,
    pub(crate) written_bytes: u64,
}

impl Usage {
    pub(crate) fn of(pids: &[u32]) -> Result<Self> {
        Ok(Self {
            cpu: pids.iter().copied().map(cpu_time_of).sum::<Result<_>>()?,
            written_bytes: pids.iter().copied().map(written_by).sum::<Result<_>>()?,
        })
    }

    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            cpu: self.cpu.saturating_sub(before.cpu),
            written_bytes: self.written_bytes.saturating_sub(before.written_bytes),
        }
    }
}

/// Returns the total CPU time of all brokers so far, user and system.
pub(crate) fn cpu_time(cluster: &Cluster) -> Result<Duration> {
    Ok(Usage::of(&pids(cluster))?.cpu)
}

/// Returns the total memory of all brokers as proportional set size, so that shared program pages
/// count once.
pub(crate) fn pss_bytes(cluster: &Cluster) -> Result<u64> {
    pss_bytes_of(&pids(cluster))
}

pub(crate) fn pss_bytes_of(pids: &[u32]) -> Result<u64> {
    pids.iter().copied().map(pss_of).sum()
}

/// Returns the bytes that all brokers have written to disk so far.
pub(crate) fn written_bytes(cluster: &Cluster) -> Result<u64> {
    Ok(Usage::of(&pids(cluster))?.written_bytes)
}

pub(crate) fn pids(cluster: &Cluster) -> Vec<u32> {
    cluster.brokers().iter().filter_map(Broker::pid).collect()
}

/// Returns the most resident memory of a process since its start or [`reset_peak`].
pub(crate) fn peak_kib(pid: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    Ok(line
        .context("no VmHWM in status")?
        .trim_end_matches("kB")
        .trim()
        .parse()?)
}

pub(crate) fn reset_peak(pid: u32) -> Result<()> {
    Ok(std::fs::write(format!("/proc/{pid}/clear_refs"), "5")?)
}

/// Returns the CPU time of the processes' living threads, by their names.
pub(crate) fn cpu_by_thread(pids: &[u32]) -> Result<BTreeMap<String, Duration>> {
    let mut times = BTreeMap::<String, Duration>::new();
    for pid in pids {
        for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
            let folder = thread?.path();
            let read = |file| std::fs::read_to_string(folder.join(file));
            if let (Ok(name), Ok(stat)) = (read("comm"), read("stat")) {
                *times.entry(name.trim().to_owned()).or_default() += cpu_time_in(&stat)?;
            }
        }
    }
    Ok(times)
}

fn cpu_time_of(pid: u32) -> Result<Duration> {
    cpu_time_in(&std::fs::read_to_string(format!("/proc/{pid}/stat"))?)
}

fn cpu_time_in(stat: &str) -> Result<Duration> {
    // The second field is the process name, which is in parentheses and may contain anything. After
    // it, user time is the 12th field and system time the 13th.
    let (_, rest) = stat.rsplit_once(')').context("no name in stat")?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks: u64 = fields[11].parse::<u64>()? + fields[12].parse::<u64>()?;
    Ok(Duration::from_secs_f64(
        ticks as f64 / rustix::param::clock_ticks_per_second() as f64,
    ))
}

fn written_by(pid: u32) -> Result<u64> {
    let io = std::fs::read_to_string(format!("/proc/{pid}/io"))?;
    let line = io.lines().find_map(|line| line.strip_prefix("write_bytes:"));
    Ok(line.context("no write_bytes in io")?.trim().parse()?)
}

fn pss_of(pid: u32) -> Result<u64> {
    let rollup = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    let line = rollup
        .lines()
        .find_map(|line| line.strip_prefix("Pss:"))
        .context("no Pss in smaps_rollup")?;
    let kib: u64 = line.trim().trim_end_matches("kB").trim().parse()?;
    Ok(kib * 1024)
}
