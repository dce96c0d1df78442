//! Rejects import cycles between the modules of each crate of the workspace. The files of a cycle
//! can only be understood, tested and moved together.
//!
//! An import between two files is attributed to the sibling modules that contain them: if
//! `grpc/about.rs` imports from `http.rs`, then `grpc` imports from `http`. A module and its
//! children count as one unit, so imports between them are ignored.

mod imports;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::run::output_of;
use imports::{Crate, Import, ModulePath};

/// A circle that is not worth cutting, named by one of its imports.
struct Exception {
    /// The importing file.
    from: &'static str,
    /// The imported file.
    to: &'static str,
    reason: &'static str,
}

const EXCEPTIONS: &[Exception] = &[
    Exception {
        from: "crates/sim/src/context.rs",
        to: "crates/sim/src/broker/mod.rs",
        reason: "the one schedule holds the timers of brokers",
    },
    Exception {
        from: "crates/sim/src/raft/node.rs",
        to: "crates/sim/src/broker/mod.rs",
        reason: "a Raft node's timer is a timer of its broker",
    },
    Exception {
        from: "crates/sim/src/context.rs",
        to: "crates/sim/src/faults.rs",
        reason: "the one schedule holds the steps of faults",
    },
    Exception {
        from: "crates/sim/src/world.rs",
        to: "crates/sim/src/faults.rs",
        reason: "faults are methods of the world, which holds their state",
    },
    Exception {
        from: "crates/sim/src/context.rs",
        to: "crates/sim/src/network.rs",
        reason: "sending is a method of the context, which holds the network",
    },
    Exception {
        from: "crates/sim/src/message.rs",
        to: "crates/sim/src/raft/mod.rs",
        reason: "the one type of message holds Raft's messages",
    },
    Exception {
        from: "crates/sim/src/raft/node.rs",
        to: "crates/sim/src/raft/pre_vote.rs",
        reason: "the pre-vote is a set of methods of the node, which holds their state",
    },
];

/// Fails with one cycle from each group of mutually dependent modules, and with each exception that
/// excuses no cycle.
pub(crate) fn check() -> Result<()> {
    let words = ["metadata", "--format-version", "1", "--no-deps"];
    let metadata =
        serde_json::from_str(&output_of(env!("CARGO"), &words)?).context("reading cargo metadata")?;
    let read = |file: &Path| std::fs::read_to_string(file).ok();
    let mut crates = Vec::new();
    for root in roots(&metadata)? {
        crates.push(Crate::read(&root, &read)?.imports());
    }
    let wrong = complaints(&crates, EXCEPTIONS);
    if wrong.is_empty() {
        return Ok(());
    }
    bail!(
        "{}\nTo cut a circle, move what both sides need into a file of its own that imports from neither, or \
         into the module that contains them, or pass it in as an argument.",
        wrong.join("\n")
    )
}

/// Returns the root file of each library, program and example, relative to the workspace.
fn roots(metadata: &Value) -> Result<Vec<PathBuf>> {
    let workspace = metadata["workspace_root"]
        .as_str()
        .context("no workspace_root in cargo metadata")?;
    let packages = metadata["packages"]
        .as_array()
        .context("no packages in cargo metadata")?;
    packages
        .iter()
        .flat_map(|package| package["targets"].as_array().into_iter().flatten())
        .filter(|target| target["kind"][0] != "test")
        .map(|target| {
            let root = target["src_path"].as_str().context("a target without a file")?;
            Ok(Path::new(root).strip_prefix(workspace)?.to_owned())
        })
        .collect()
}

/// Maps each module to the siblings that it imports from, with one example import per edge.
type Graph<'a> = BTreeMap<&'a [String], BTreeMap<&'a [String], &'a Import>>;

impl Exception {
    fn names(&self, import: &Import) -> bool {
        import.from_file == Path::new(self.from) && import.to_file == Path::new(self.to)
    }

    /// True if the named import is part of a cycle among `imports`.
    fn closes_cycle(&self, imports: &BTreeSet<Import>) -> bool {
        let named = imports.iter().filter(|import| self.names(import));
        named
            .filter_map(siblings)
            .any(|(from, to)| shortest(&graph(imports), to, from).is_some())
    }
}

fn complaints(crates: &[BTreeSet<Import>], exceptions: &[Exception]) -> Vec<String> {
    let mut wrong = Vec::new();
    for imports in crates {
        let counted = imports
            .iter()
            .filter(|import| !exceptions.iter().any(|exception| exception.names(import)));
        wrong.extend(cycles(&graph(counted)).iter().map(|cycle| describe(cycle)));
    }
    for exception in exceptions {
        if !crates.iter().any(|imports| exception.closes_cycle(imports)) {
            let Exception { from, to, reason } = exception;
            wrong.push(format!(
                "no circle leads from {from} to {to}: delete its exception (\"{reason}\") in xtask/src/cycles.rs"
            ));
        }
    }
    wrong
}

fn graph<'a>(imports: impl IntoIterator<Item = &'a Import>) -> Graph<'a> {
    let mut graph = Graph::new();
    for import in imports {
        if let Some((from, to)) = siblings(import) {
            graph.entry(from).or_default().entry(to).or_insert(import);
        }
    }
    graph
}

/// Returns the sibling modules that an import is attributed to, or `None` if one module contains
/// the other.
fn siblings(import: &Import) -> Option<(&[String], &[String])> {
    let (from, to): (&ModulePath, &ModulePath) = (&import.from, &import.to);
    let common = from
        .iter()
        .zip(to)
        .take_while(|(one, other)| one == other)
        .count();
    Some((from.get(..=common)?, to.get(..=common)?))
}

/// Returns cycles that share no module, shortest first.
fn cycles<'a>(graph: &Graph<'a>) -> Vec<Vec<&'a Import>> {
    let mut found: Vec<Vec<&Import>> = Vec::new();
    for (from, imported) in graph {
        for (to, import) in imported {
            if let Some(mut cycle) = shortest(graph, to, from) {
                cycle.insert(0, import);
                found.push(cycle);
            }
        }
    }
    found.sort_by_key(Vec::len);
    let mut seen = BTreeSet::new();
    found.retain(|cycle| {
        let modules: Vec<_> = cycle
            .iter()
            .filter_map(|import| siblings(import))
            .map(|(from, _)| from)
            .collect();
        let is_new = modules.iter().all(|module| !seen.contains(module));
        if is_new {
            seen.extend(modules);
        }
        is_new
    });
    found
}

/// Returns the shortest chain of imports from one module to another.
fn shortest<'a>(graph: &Graph<'a>, from: &[String], to: &[String]) -> Option<Vec<&'a Import>> {
    let mut seen = BTreeSet::from([from]);
    let mut open = VecDeque::from([(from, Vec::new())]);
    while let Some((at, chain)) = open.pop_front() {
        if at == to {
            return Some(chain);
        }
        for (next, import) in graph.get(at).into_iter().flatten() {
            if seen.insert(next) {
                open.push_back((next, [chain.as_slice(), &[*import]].concat()));
            }
        }
    }
    None
}

fn describe(cycle: &[&Import]) -> String {
    let imports: Vec<String> = cycle
        .iter()
        .map(|import| {
            let (from, to) = (import.from_file.display(), import.to_file.display());
            format!("\n  {from} imports {} from {to}", import.name)
        })
        .collect();
    format!("a circle of imports:{}", imports.concat())
}
