//! Biome for all JavaScript, and TypeScript's checker for the console's page.

use std::path::Path;

use anyhow::Result;

use super::files::{Files, Report};
use crate::tools::from_npm;

/// The folder of the JavaScript that is not a test.
const PAGE: &str = "crates/console/page";

pub(super) fn check(files: &Files) -> Result<()> {
    let mut biome = files.command(from_npm("biome")?);
    biome
        .args(["check", "--error-on-warnings", "--colors=off"])
        .args(&files.checked);
    Report::of("biome check", &mut biome)?.require_success()?;

    let page: Vec<_> = files
        .checked
        .iter()
        .filter(|file| file.starts_with(PAGE))
        .collect();
    if page.is_empty() {
        return Ok(());
    }
    let mut tsc = files.command(from_npm("tsc")?);
    tsc.args([
        "--allowJs",
        "--checkJs",
        "--strict",
        "--noEmit",
        "--pretty",
        "false",
    ])
    .args(["--target", "es2023", "--module", "preserve", "--skipLibCheck"])
    .args(page);
    Report::of("tsc", &mut tsc)?.require_none_outside(files.exempt, Path::new(""))
}
