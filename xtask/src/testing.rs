//! `cargo xtask test`: runs all tests, or only those that a change can affect.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;

use crate::run::{Binaries, cargo, cargo_command, output_of, run};
use crate::{image, package, prerequisites};

/// The image of the program under test.
const TEST_IMAGE: &str = "tidelog:test";
/// A system without Tidelog, to install its packages on.
const BASE_IMAGE: &str = "tidelog-base:test";
/// The crate whose tests start the `tidelog` program. They find it by path, so it is not among the
/// crate's dependencies.
const STARTS_THE_PROGRAM: &str = "tidelog-tests";
const SIMULATION: &str = "tidelog-sim";
const PROGRAM: &str = "tidelog";

#[derive(Args)]
pub(crate) struct TestArgs {
    /// Run the tests of the crates that differ from a commit, and of those that depend on them
    #[arg(long, value_name = "COMMIT", num_args = 0..=1, default_missing_value = "HEAD")]
    changed: Option<String>,
    /// Use `cargo test` even where cargo-nextest is installed
    #[arg(long)]
    without_nextest: bool,
    /// Passed on to the test runner, e.g. a part of a test's name
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// The test runner. Both runners build and run the same tests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Runner {
    Nextest,
    CargoTest,
}

impl Runner {
    fn best() -> Self {
        if prerequisites::runs("cargo-nextest") {
            Self::Nextest
        } else {
            Self::CargoTest
        }
    }

    fn command(self) -> Command {
        let mut command = cargo_command();
        match self {
            Self::Nextest => command.args(["nextest", "run", "--locked", "--no-tests=fail"]),
            Self::CargoTest => command.args(["test", "--locked", "--no-fail-fast"]),
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for name in ["RUST_TEST_THREADS", "NEXTEST_TEST_THREADS"] {
            if std::env::var_os(name).is_none() {
                // Many tests wait for timeouts and disks, so use one more thread than there are
                // cores.
                command.env(name, (cores + 1).to_string());
            }
        }
        command
    }

    fn profile_flag(self) -> &'static str {
        match self {
            Self::Nextest => "--cargo-profile",
            Self::CargoTest => "--profile",
        }
    }
}

/// `cargo xtask test`.
pub(crate) fn test(args: &TestArgs) -> Result<()> {
    prerequisites::for_build()?;
    prerequisites::for_tests()?;
    let reached = match &args.changed {
        Some(commit) => Some(reached_by_changes(commit)?),
        None => None,
    };
    if reached.as_ref().is_some_and(BTreeSet::is_empty) {
        eprintln!("test: no crate has changed");
        return Ok(());
    }
    let runner = if args.without_nextest {
        Runner::CargoTest
    } else {
        Runner::best()
    };

    let built = Binaries::unoptimised(&["--examples"])?;
    let mut tests = runner.command();
    match &reached {
        Some(crates) => tests.args(crates.iter().flat_map(|name| ["--package", name])),
        None => tests.arg("--workspace"),
    };
    if runner == Runner::CargoTest {
        // Doc tests are run separately, below.
        tests.args(["--lib", "--bins", "--tests"]);
    }
    tests
        .args(&args.rest)
        .env("TIDELOG_BIN", built.binary("tidelog")?)
        .env("TIDELOG_EXAMPLES", built.folder());
    if image::has_engine() {
        image::make(&built, TEST_IMAGE)?;
        tests.env("TIDELOG_IMAGE", TEST_IMAGE);
        image::make_base(BASE_IMAGE)?;
        let packages = built.folder().join("packages");
        package::make(&built, &packages)?;
        tests.env("TIDELOG_BASE_IMAGE", BASE_IMAGE);
        tests.env("TIDELOG_PACKAGES", packages);
    } else {
        eprintln!(
            "test: no Docker engine answers here: the compose file and the packages will NOT be tested"
        );
    }
    run(tests, "the tests")?;
    if args.rest.is_empty() && reached.as_ref().is_none_or(|crates| crates.contains(SIMULATION)) {
        let mut seeds = runner.command();
        seeds.args([
            runner.profile_flag(),
            "sim",
            "--package",
            SIMULATION,
            "--test",
            "seeds",
        ]);
        run(seeds, "the simulation's seeds")?;
    }
    if args.rest.is_empty() && reached.is_none() {
        run(built_apart(runner, &[], "crash"), "the crash points")?;
        // nextest does not run the examples in the documentation.
        cargo(&["test", "--workspace", "--locked", "--doc", "--quiet"], &[])?;
    }
    Ok(())
}

/// Runs the tests within individual crates that must catch a mutant.
pub(crate) fn mutants_within_crates() -> Result<()> {
    let crates = [
        "tidelog-group",
        "tidelog-share",
        "tidelog-replica",
        "tidelog-transaction",
        "tidelog-cluster",
        "tidelog-registry",
        "tidelog-broker",
        "tidelog-broker-server",
    ];
    let tests = built_apart(Runner::best(), &crates, "mutant");
    run(tests, "the mutants within crates")
}

/// Returns the command for the tests that match `filter`, in the two stores and in `more_crates`.
/// They need a separate build, because shipped binaries have neither mutants nor crash points.
fn built_apart(runner: Runner, more_crates: &[&str], filter: &str) -> Command {
    let mut tests = runner.command();
    for store in ["tidelog-metadata", "tidelog-storage"] {
        let features = format!("{store}/mutants,{store}/failpoints");
        tests.args(["--package", store, "--features", &features]);
    }
    for name in more_crates {
        tests.args(["--package", name, "--features", &format!("{name}/mutants")]);
    }
    // These features match the earlier build, so dependencies are not recompiled.
    let features = "tokio/test-util,rustix/param,rustix/pty,tidelog-client/avro";
    tests.args(["--package", PROGRAM, "--features", features, "--lib", filter]);
    tests
}

/// Returns the crates that differ from `commit`, including uncommitted changes, and all crates that
/// depend on them. A change outside every crate affects all crates, unless it is a Markdown page.
fn reached_by_changes(commit: &str) -> Result<BTreeSet<String>> {
    let changed = output_of("git", &["diff", "--name-only", commit])?;
    let new = output_of("git", &["ls-files", "--others", "--exclude-standard"])?;
    let workspace: Value = serde_json::from_str(&output_of(
        env!("CARGO"),
        &["metadata", "--format-version=1", "--no-deps"],
    )?)?;
    let files: Vec<&Path> = changed.lines().chain(new.lines()).map(Path::new).collect();
    let root = workspace["workspace_root"]
        .as_str()
        .context("no workspace root")?;
    Ok(reached(&crates(&workspace, Path::new(root))?, &files))
}

/// A crate of the workspace.
struct Member {
    /// The crate's folder, relative to the workspace root.
    folder: String,
    /// Workspace and external dependencies, including dev-dependencies.
    dependencies: BTreeSet<String>,
}

fn crates(workspace: &Value, root: &Path) -> Result<BTreeMap<String, Member>> {
    let packages = workspace["packages"].as_array().context("no packages")?;
    let member = |package: &Value| {
        let manifest = Path::new(package["manifest_path"].as_str()?);
        let folder = manifest.parent()?.strip_prefix(root).ok()?;
        let names = package["dependencies"].as_array()?.iter();
        let mut dependencies: BTreeSet<String> = names
            .filter_map(|dependency| Some(dependency["name"].as_str()?.to_owned()))
            .collect();
        let name = package["name"].as_str()?.to_owned();
        if name == STARTS_THE_PROGRAM {
            dependencies.insert(PROGRAM.to_owned());
        }
        let folder = folder.to_str()?.to_owned();
        Some((name, Member { folder, dependencies }))
    };
    let members = packages.iter().map(|package| {
        member(package).with_context(|| format!("cargo describes no such package: {}", package["name"]))
    });
    members.collect()
}

fn reached(crates: &BTreeMap<String, Member>, files: &[&Path]) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    for file in files {
        let owner = crates.iter().find(|(_, member)| file.starts_with(&member.folder));
        match owner {
            Some((name, _)) => {
                reached.insert(name.clone());
            }
            // Tests run the commands that the Markdown pages show.
            None if file.extension().is_some_and(|kind| kind == "md") => {
                reached.insert(STARTS_THE_PROGRAM.to_owned());
            }
            None => return crates.keys().cloned().collect(),
        }
    }
    loop {
        let more: Vec<String> = crates
            .iter()
            .filter(|(name, member)| !reached.contains(*name) && !member.dependencies.is_disjoint(&reached))
            .map(|(name, _)| name.clone())
            .collect();
        if more.is_empty() {
            return reached;
        }
        reached.extend(more);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workspace() -> BTreeMap<String, Member> {
        let members = [
            ("tidelog-types", "crates/types", vec![]),
            ("tidelog-group", "crates/group", vec!["tidelog-types"]),
            ("tidelog-client", "crates/client", vec!["tidelog-types"]),
            (PROGRAM, "crates/cli", vec!["tidelog-group", "tidelog-client"]),
            (STARTS_THE_PROGRAM, "tests", vec!["tidelog-client", PROGRAM]),
        ];
        let members = members.into_iter().map(|(name, folder, dependencies)| {
            let dependencies = dependencies.into_iter().map(str::to_owned).collect();
            let folder = folder.to_owned();
            (name.to_owned(), Member { folder, dependencies })
        });
        members.collect()
    }

    fn reached_from(files: &[&str]) -> Vec<String> {
        let files: Vec<&Path> = files.iter().map(Path::new).collect();
        reached(&workspace(), &files).into_iter().collect()
    }

    #[test]
    fn change_reaches_dependent_crates() {
        assert_eq!(
            reached_from(&["crates/group/src/lib.rs"]),
            [PROGRAM, "tidelog-group", STARTS_THE_PROGRAM]
        );
        assert_eq!(
            reached_from(&["tests/tests/cluster/groups.rs"]),
            [STARTS_THE_PROGRAM]
        );
        assert_eq!(reached_from(&["README.md"]), [STARTS_THE_PROGRAM]);
        assert!(reached_from(&[]).is_empty());
    }

    #[test]
    fn workspace_change_reaches_everything() {
        assert_eq!(reached_from(&["Cargo.lock"]).len(), workspace().len());
    }
}
