//! Checks that code which serves callers divides what they share with `tidelog-fair`.

use anyhow::{Context, Result, bail};

use crate::layering::FRONT_ENDS;
use crate::sizes::sources;

/// The code that serves callers, beside the front ends.
const SERVICES: &[&str] = &[
    "crates/broker/src/service",
    "crates/broker/src/share",
    "crates/broker/src/validator.rs",
    "crates/registry",
];

/// The means that serve the first to come, each with its replacement.
const REFUSED: &[(&str, &str)] = &[
    ("Semaphore", "Pool"),
    ("spawn_blocking", "Cpu"),
    ("block_in_place", "Cpu"),
];

const EXCEPTIONS: &[(&str, &str)] = &[
    // It belongs to one connection.
    ("crates/broker-grpc/src/log/fetch.rs", "Semaphore"),
    // It belongs to one stream.
    ("crates/broker-grpc/src/queues/stream.rs", "Semaphore"),
    // A round serves all groups of its broker, and only one runs at a time.
    ("crates/broker/src/service/groups/rounds.rs", "spawn_blocking"),
    // A login has no user yet, and new connections are free. So its checks are limited by address.
    ("crates/broker/src/service/login/passwords.rs", "Semaphore"),
    ("crates/broker/src/service/login/passwords.rs", "spawn_blocking"),
];

/// Fails with every use that has no exception, and every exception that has no use.
pub(crate) fn check() -> Result<()> {
    let mut wrong = Vec::new();
    for path in sources()? {
        if !SERVICES
            .iter()
            .chain(FRONT_ENDS)
            .any(|part| path.starts_with(part))
        {
            continue;
        }
        let name = path.display().to_string();
        let text = std::fs::read_to_string(&path).with_context(|| format!("reading {name}"))?;
        for &(word, better) in REFUSED {
            match (text.contains(word), EXCEPTIONS.contains(&(name.as_str(), word))) {
                (true, false) => wrong.push(format!("{name}: replace {word} with tidelog_fair::{better}")),
                (false, true) => wrong.push(format!("{name}: remove its exception for {word}")),
                _ => {}
            }
        }
    }
    if wrong.is_empty() {
        return Ok(());
    }
    bail!(
        "one caller could hold up others (xtask/src/sharing.rs):\n  {}",
        wrong.join("\n  ")
    )
}
