//! `shellcheck` for shell scripts.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use anyhow::Result;

use super::files::{Files, Report};
use crate::tools;

const VERSION: &str = "0.11.0";

/// True if the file's name or its first line names a shell.
pub(super) fn is_script(file: &Path) -> bool {
    if let Some(extension) = file.extension() {
        return extension == "sh" || extension == "bash";
    }
    let first = File::open(file)
        .ok()
        .and_then(|file| BufReader::new(file).lines().next()?.ok());
    first.is_some_and(|line| {
        line.starts_with("#!") && line.split(['/', ' ']).any(|word| word == "sh" || word == "bash")
    })
}

pub(super) fn check(files: &Files) -> Result<()> {
    let program = tools::from_conda(
        "shellcheck",
        VERSION,
        "put that version or micromamba on the path",
    )?;
    let mut shellcheck = files.command(program);
    shellcheck
        .args(["--norc", "--format=gcc", "--source-path=SCRIPTDIR"])
        .args(&files.checked);
    Report::of("shellcheck", &mut shellcheck)?.require_success()
}
