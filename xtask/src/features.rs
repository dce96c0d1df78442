//! Keeps one set of features for all tests. `crates/features/features.rs` explains how.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use crate::run::output_of;

/// The cargo argument that gives a build the features of the tests.
pub(crate) const OF_TESTS: &str = "--package=tidelog-features";

/// Fails with every crate that the workspace's tests build with other features than
/// [`OF_TESTS`] selects.
pub(crate) fn check() -> Result<()> {
    let (needed, selected) = (tree("--workspace")?, tree(OF_TESTS)?);
    let missing = missing(&needed, &selected);
    ensure!(
        missing.is_empty(),
        "crates/features/Cargo.toml must reach these crates, with these features:\n  {}",
        missing.join("\n  ")
    );
    Ok(())
}

/// Returns a line for each crate: its depth in the tree, then its name, version and features.
fn tree(selection: &str) -> Result<String> {
    let words = [
        "tree",
        "--locked",
        "--prefix=depth",
        "--format= {p} {f}",
        selection,
    ];
    output_of(env!("CARGO"), &words)
}

fn missing<'a>(needed: &'a str, selected: &'a str) -> Vec<&'a str> {
    let dependencies = |tree: &'a str| -> BTreeSet<&'a str> {
        let lines = tree.lines().filter_map(|line| line.split_once(' '));
        let below_roots = lines.filter(|(depth, _)| *depth != "0");
        // `cargo tree` marks repeated crates with "(*)".
        below_roots
            .map(|(_, line)| line.trim_end_matches("(*)").trim())
            .collect()
    };
    (&dependencies(needed) - &dependencies(selected))
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_crate_or_feature_is_named() {
        let needed = "0 tidelog v0.1.0 \n1 tokio v1.0.0 net,rt\n2 bytes v1.0.0 std (*)\n\n1 hex v0.4.0 ";
        let selected = "0 tidelog-features v0.1.0 \n1 tokio v1.0.0 rt\n1 bytes v1.0.0 std";
        assert_eq!(missing(needed, selected), ["hex v0.4.0", "tokio v1.0.0 net,rt"]);
        assert!(missing(needed, needed).is_empty());
    }
}
