//! The metrics of the process, under the names that Prometheus's own clients use.

use std::fmt::Write as _;
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The start of the process's first broker.
pub(super) static STARTED: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);

/// Renders the metrics as text, without the EOF marker. What the system does not show is left out.
pub(super) fn expose() -> String {
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    let mut text = format!(
        "# HELP process_cpu_seconds CPU time, user and system.\n# TYPE process_cpu_seconds counter\n\
         process_cpu_seconds_total {}.{:09}\n",
        cpu.tv_sec, cpu.tv_nsec
    );
    let open_files = std::fs::read_dir("/proc/self/fd")
        .ok()
        .map(|files| files.count() as u64);
    let started = STARTED
        .duration_since(UNIX_EPOCH)
        .ok()
        .map(|since| since.as_secs());
    for (name, help, value) in [
        ("resident_memory_bytes", "Resident memory", resident_bytes()),
        ("open_fds", "Open files and sockets", open_files),
        (
            "max_fds",
            "Limit of open files and sockets",
            getrlimit(Resource::Nofile).current,
        ),
        (
            "start_time_seconds",
            "Start of the process, in seconds since 1970",
            started,
        ),
    ] {
        if let Some(value) = value {
            writeln!(
                text,
                "# HELP process_{name} {help}.\n# TYPE process_{name} gauge\nprocess_{name} {value}"
            )
            .expect("writing to a String cannot fail");
        }
    }
    text
}

fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<u64>().ok()? * 1024)
}
