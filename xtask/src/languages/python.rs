//! Ruff for all Python, and mypy for the files that are not tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::files::{Files, Report, by_folder, libraries_name};
use crate::prerequisites::PYTHON;
use crate::run::{build_folder, run};
use crate::tools::{self, from_pypi};

pub(super) fn check(files: &Files) -> Result<()> {
    for (tool, words) in [
        ("ruff check", &["check"][..]),
        ("ruff format", &["format", "--diff"]),
    ] {
        let mut ruff = files.command(from_pypi("ruff")?);
        ruff.args(words).arg("--no-cache").args(&files.checked);
        Report::of(tool, &mut ruff)?.require_success()?;
    }
    // Each folder is checked alone, because two may have modules of the same name.
    for (folder, sources) in by_folder(files.checked.iter().copied().filter(|file| !is_test(file))) {
        let mut mypy = files.command(from_pypi("mypy")?);
        // An imported file may be exempt, and have no annotations.
        mypy.args([
            "--strict",
            "--follow-imports=silent",
            "--allow-untyped-calls",
            "--cache-dir",
        ])
        .arg(std::path::absolute(build_folder().join("tools/mypy-cache"))?);
        if let Some(requirements) = files.nearest(folder, "requirements.txt") {
            mypy.arg("--python-executable")
                .arg(python_with(files, &requirements)?);
        }
        Report::of("mypy", mypy.args(sources))?.require_success()?;
    }
    Ok(())
}

fn is_test(file: &Path) -> bool {
    let name = file.file_stem().unwrap_or_default().to_string_lossy();
    file.iter().any(|part| part == "tests") || name.starts_with("test_") || name.ends_with("_test")
}

/// Returns an interpreter that has the libraries in `requirements`, whose types mypy reads.
fn python_with(files: &Files, requirements: &Path) -> Result<PathBuf> {
    let name = libraries_name(requirements);
    let requirements = files.root.join(requirements);
    let folder = tools::installed(&name, &tools::python_pins(&requirements)?, |folder| {
        let mut venv = Command::new(PYTHON.program);
        venv.args(["-m", "venv", "--without-pip"]).arg(folder);
        run(venv, "python -m venv")?;
        let mut pip = Command::new(from_pypi("pip")?);
        pip.arg("--python").arg(folder);
        tools::pip_install(pip, &requirements)
    })?;
    Ok(folder.join("bin/python"))
}
