//! Lists the interfaces that `docs/reference/compatibility.md` keeps stable, one fact a line.
//!
//! `cargo xtask pin` saves a release's lists, and the tests compare today's with them. A line
//! `OWNER requires THING` states a duty of the user, such as a flag that must be given. It may
//! vanish, but a released owner may not gain one. Every other line must stay.

mod commands;
mod http;
mod items;
mod keys;
mod outputs;
mod protobuf;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

pub use outputs::Outputs;

use crate::checkout;

pub type Lines = BTreeSet<String>;

const REQUIRES: &str = " requires ";

/// Returns the named lists that need no cluster, from the program under test and its `sources`.
pub fn declared(sources: &Path) -> Result<[(&'static str, Lines); 5]> {
    Ok([
        ("commands", commands::lines()?),
        ("configs", keys::configs(sources)?),
        ("errors", keys::errors(sources)?),
        ("http", http::lines(sources)?),
        ("protobuf", protobuf::lines(sources)?),
    ])
}

/// Saves the lists of the program under test and its `sources`. The revision's archive must exist.
pub async fn write(revision: &str, sources: &Path) -> Result<()> {
    let shown = Outputs::start(revision).await?.steady().await?;
    for (name, lines) in declared(sources)?.into_iter().chain(shown) {
        let path = file(revision, name);
        std::fs::create_dir_all(path.parent().context("a folder")?)?;
        std::fs::write(path, Vec::from_iter(lines).join("\n") + "\n")?;
    }
    Ok(())
}

/// Fails with every difference between these lists and a release's that breaks a user.
pub fn compare(revision: &str, lists: &[(&str, Lines)]) -> Result<()> {
    let mut all = Vec::new();
    for (name, lines) in lists {
        let released: Lines = read(&file(revision, name))?.lines().map(str::to_owned).collect();
        all.extend(
            breaks(&released, lines)
                .iter()
                .map(|line| format!("{name}.txt: {line}")),
        );
    }
    ensure!(
        all.is_empty(),
        "these changes break users of {revision}; keep the old form beside the new one:\n  {}",
        all.join("\n  ")
    );
    Ok(())
}

fn breaks(released: &Lines, current: &Lines) -> Vec<String> {
    let lost = released
        .difference(current)
        .filter(|line| !line.contains(REQUIRES));
    let duties = current.difference(released).filter(|line| {
        line.split_once(REQUIRES)
            .is_some_and(|(owner, _)| released.contains(owner))
    });
    let lost = lost.map(|line| format!("missing: {line}"));
    lost.chain(duties.map(|line| format!("new: {line}"))).collect()
}

fn file(revision: &str, name: &str) -> PathBuf {
    checkout::path(format!("tests/data/releases/{revision}/{name}.txt"))
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_losses_and_new_duties_break_users() {
        let lines = |text: &str| text.split(", ").map(str::to_owned).collect();
        let released = lines("kept, kept requires a, lost");
        let current = lines("kept, kept requires b, added, added requires c");
        assert_eq!(
            breaks(&released, &current),
            ["missing: lost", "new: kept requires b"]
        );
    }
}
