//! Biome for all JavaScript, and TypeScript's checker for the console's page and xtask's scripts.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use serde_json::json;

use super::files::{Files, Report};
use crate::run::workspace_root;
use crate::tools::{self, from_npm};

/// The folder of the JavaScript that browsers run.
const PAGE: &str = "crates/console/page";
/// The folder of the JavaScript that Node.js runs, and that is not a test.
const SCRIPTS: &str = "xtask/scripts";

pub(super) fn check(files: &Files) -> Result<()> {
    let mut biome = files.command(from_npm("biome")?);
    biome
        .args(["check", "--error-on-warnings", "--colors=off"])
        .args(&files.checked);
    Report::of("biome check", &mut biome)?.require_success()?;

    let within = |folder| -> Vec<&Path> {
        files
            .checked
            .iter()
            .copied()
            .filter(|file| file.starts_with(folder))
            .collect()
    };
    let (page, scripts) = (within(PAGE), within(SCRIPTS));
    if !page.is_empty() {
        Report::of("tsc", tsc(files)?.args(page))?.require_none_outside(files.exempt, Path::new(""))?;
    }
    if !scripts.is_empty() {
        check_scripts(files, &scripts)?;
    }
    Ok(())
}

/// The scripts' modules are among the tools, and tsc takes such a path only from a project file.
fn check_scripts(files: &Files, scripts: &[&Path]) -> Result<()> {
    let pins = tools::read(&workspace_root().join("tests/browser/package.json"))?;
    let project = json!({
        "files": scripts.iter().map(|file| files.root.join(file)).collect::<Vec<_>>(),
        "compilerOptions": {
            "paths": { "*": [tools::npm_modules("browser", &pins)?.join("node_modules/*")] },
            "typeRoots": [tools::linter_modules()?.join("@types")],
            "types": ["node"],
        },
    });
    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("tsconfig.json"), project.to_string())?;
    Report::of("tsc", tsc(files)?.arg("--project").arg(folder.path()))?.require_success()
}

fn tsc(files: &Files) -> Result<Command> {
    let mut tsc = files.command(from_npm("tsc")?);
    tsc.args(["--allowJs", "--checkJs", "--strict", "--noEmit"])
        .args(["--target", "es2025", "--module", "preserve", "--skipLibCheck"])
        .args(["--pretty", "false"]);
    Ok(tsc)
}
