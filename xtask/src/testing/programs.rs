//! Builds test programs, and lists their tests.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use super::members::argument;
use super::tiers::Tier;
use crate::run::{NO_BYTECODE, built_programs, output_of, workspace_root};

#[derive(Clone)]
pub(super) struct Test {
    pub(super) program: PathBuf,
    /// The folder of the test's crate, relative to the workspace root.
    pub(super) folder: String,
    /// Cargo's argument for the test's program, such as `--test=smoke`.
    pub(super) target: String,
    pub(super) name: String,
    pub(super) tier: Tier,
}

impl Test {
    /// Returns the command that runs only this test, in the folder in which cargo would.
    pub(super) fn command(&self) -> Command {
        let folder = workspace_root().join(&self.folder);
        let mut command = Command::new(&self.program);
        command.args([&self.name, "--exact", "--include-ignored", "--nocapture"]);
        command.env("CARGO_MANIFEST_DIR", &folder).current_dir(folder);
        command.env_remove(NO_BYTECODE);
        command
    }

    /// True if the test looks for the `tidelog` program in its environment.
    pub(super) fn starts_brokers(&self) -> bool {
        (self.folder == "tests" && self.target != "--lib")
            || (self.folder == "proving"
                && ["crowd::", "states::"]
                    .iter()
                    .any(|own| self.name.starts_with(own)))
    }
}

/// Shows the arguments with which `cargo xtask test` runs the test again.
impl fmt::Display for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.target.strip_prefix("--test=") {
            Some(program) => write!(f, "--test {program} {}", self.name),
            None if self.tier == Tier::Basic => write!(
                f,
                "-p {} {}",
                self.folder.trim_start_matches("crates/"),
                self.name
            ),
            None => write!(
                f,
                "--all -p {} {}",
                self.folder.trim_start_matches("crates/"),
                self.name
            ),
        }
    }
}

/// Builds the test programs that these arguments of `cargo test` select, and returns their tests.
pub(super) fn build(words: &[&str]) -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    for (program, message) in built_programs(&[&["test", "--no-run"], words].concat())? {
        if message["profile"]["test"] != true {
            continue;
        }
        let (folder, target) =
            origin(&message).with_context(|| format!("reading cargo's message {message}"))?;
        let listed = output_of(&program.to_string_lossy(), &["--list", "--format=terse"])?;
        let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
        tests.extend(names.map(|name| Test {
            program: program.clone(),
            folder: folder.clone(),
            target: target.clone(),
            name: name.to_owned(),
            tier: Tier::of_program(&folder, &target).of_test(name),
        }));
    }
    Ok(tests)
}

/// Returns the folder and the target of a built program.
fn origin(message: &Value) -> Option<(String, String)> {
    let folder = Path::new(message["manifest_path"].as_str()?).parent()?;
    let folder = folder.strip_prefix(workspace_root()).ok()?.to_str()?;
    Some((folder.to_owned(), argument(&message["target"])?))
}
