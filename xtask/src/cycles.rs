//! Rejects import cycles between the modules of a crate. The files of a cycle can only be
//! understood, tested and moved together.
//!
//! An import between two files is attributed to the sibling modules that contain them: if
//! `grpc/about.rs` imports from `http.rs`, then `grpc` imports from `http`. A module and its
//! children count as one unit, so imports between them are ignored.

mod imports;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use anyhow::{Result, bail};

use imports::{Crate, Import, ModulePath};

/// Root files of the checked crates.
const ROOTS: &[&str] = &[
    "crates/broker/src/lib.rs",
    "crates/cli/src/main.rs",
    "crates/cluster/src/lib.rs",
    "crates/group/src/lib.rs",
    "crates/history/src/lib.rs",
    "crates/metadata/src/lib.rs",
    "crates/producer/src/lib.rs",
    "crates/record/src/lib.rs",
    "crates/replica/src/lib.rs",
    "crates/types/src/lib.rs",
];

/// Fails with one cycle from each group of mutually dependent modules.
pub(crate) fn check() -> Result<()> {
    let read = |file: &Path| std::fs::read_to_string(file).ok();
    let mut wrong = Vec::new();
    for root in ROOTS {
        let imports = Crate::read(Path::new(root), &read)?.imports();
        wrong.extend(complaints(&imports));
    }
    if wrong.is_empty() {
        return Ok(());
    }
    bail!(
        "{}\nMove what both sides need into a file of its own that imports from neither, or into the module that \
         contains them, or pass it in as an argument.",
        wrong.join("\n")
    )
}

/// Maps each module to the siblings that it imports from, with one example import per edge.
type Graph<'a> = BTreeMap<&'a [String], BTreeMap<&'a [String], &'a Import>>;

fn complaints(imports: &BTreeSet<Import>) -> Vec<String> {
    cycles(&graph(imports))
        .iter()
        .map(|cycle| describe(cycle))
        .collect()
}

fn graph(imports: &BTreeSet<Import>) -> Graph<'_> {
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
