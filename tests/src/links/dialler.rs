//! Finds the broker that opened a connection on this host.

use std::path::Path;

/// Returns the id of the broker whose connection leads from one local port to the other, unless
/// that connection is closed. Blocks.
pub(super) fn find(from_port: u16, to_port: u16) -> Option<u32> {
    let (from, to) = (format!(":{from_port:04X}"), format!(":{to_port:04X}"));
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let socket = table.lines().find_map(|line| {
        let columns: Vec<_> = line.split_whitespace().collect();
        let (local, remote, inode) = (columns.get(1)?, columns.get(2)?, columns.get(9)?);
        (local.ends_with(&from) && remote.ends_with(&to)).then(|| format!("socket:[{inode}]"))
    })?;
    let mut processes = std::fs::read_dir("/proc").ok()?.flatten();
    processes.find_map(|process| broker_id(&process.path()).filter(|_| has_open(&process.path(), &socket)))
}

fn broker_id(process: &Path) -> Option<u32> {
    let line = std::fs::read_to_string(process.join("cmdline")).ok()?;
    let mut words = line.split('\0').skip_while(|word| *word != "--node-id");
    words.nth(1)?.parse().ok()
}

fn has_open(process: &Path, socket: &str) -> bool {
    let mut files = std::fs::read_dir(process.join("fd"))
        .into_iter()
        .flatten()
        .flatten();
    files.any(|file| std::fs::read_link(file.path()).is_ok_and(|target| target == Path::new(socket)))
}
