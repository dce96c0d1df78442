//! The crates of the workspace, as cargo describes them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::run::output_of;

pub(super) const PROGRAM: &str = "tidelog";
/// The crate whose tests start [`PROGRAM`]. They find it by path, so it is not in the manifest.
pub(super) const HARNESS: &str = "tidelog-tests";
pub(super) const SIMULATION: &str = "tidelog-sim";

/// The crates by name.
pub(super) type Members = BTreeMap<String, Member>;

#[derive(Default)]
pub(super) struct Member {
    /// The crate's folder, relative to the workspace root.
    pub(super) folder: String,
    /// Workspace and external dependencies, including dev-dependencies.
    pub(super) dependencies: BTreeSet<String>,
    pub(super) features: BTreeSet<String>,
    /// Cargo's argument for each target that has tests, such as `--lib` or `--test=smoke`.
    pub(super) targets: Vec<String>,
}

pub(super) fn read() -> Result<Members> {
    let words = ["metadata", "--format-version=1", "--no-deps"];
    let workspace: Value = serde_json::from_str(&output_of(env!("CARGO"), &words)?)?;
    let root = workspace["workspace_root"]
        .as_str()
        .context("no workspace root")?;
    let packages = workspace["packages"].as_array().context("no packages")?;
    let members = packages.iter().map(|package| {
        member(package, root).with_context(|| format!("reading cargo's description of {}", package["name"]))
    });
    members.collect()
}

fn member(package: &Value, root: &str) -> Option<(String, Member)> {
    let name = package["name"].as_str()?;
    let folder = Path::new(package["manifest_path"].as_str()?).parent()?;
    let dependencies = package["dependencies"].as_array()?.iter();
    let dependencies = dependencies.filter_map(|dependency| dependency["name"].as_str());
    let targets = package["targets"].as_array()?.iter();
    let member = Member {
        folder: folder.strip_prefix(root).ok()?.to_str()?.to_owned(),
        dependencies: dependencies
            .chain((name == HARNESS).then_some(PROGRAM))
            .map(str::to_owned)
            .collect(),
        features: package["features"].as_object()?.keys().cloned().collect(),
        targets: targets
            .filter(|target| target["test"] == true)
            .filter_map(argument)
            .collect(),
    };
    Some((name.to_owned(), member))
}

/// Returns the argument that selects a target.
pub(super) fn argument(target: &Value) -> Option<String> {
    Some(match target["kind"][0].as_str()? {
        "lib" => "--lib".to_owned(),
        kind => format!("--{kind}={}", target["name"].as_str()?),
    })
}

/// Returns the name of the crate that has this name, or lies in a folder of this name.
pub(super) fn find(members: &Members, wanted: &str) -> Result<String> {
    let is_wanted =
        |(name, member): &(&String, &Member)| *name == wanted || Path::new(&member.folder).ends_with(wanted);
    let found = members.iter().find(is_wanted).map(|(name, _)| name.clone());
    found.with_context(|| {
        format!("there is no crate {wanted:?}: name a folder of crates/, or tests, proving or xtask")
    })
}
