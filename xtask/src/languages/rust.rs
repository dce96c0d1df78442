//! rustfmt for the Rust that `cargo fmt --all` does not reach.

use anyhow::Result;

use super::files::{Files, Report};

/// The folders of the packages that are workspaces of their own.
pub(crate) const OTHER_WORKSPACES: [&str; 2] = ["fuzz", "tests/clients/amqp/lapin"];

pub(super) fn check(files: &Files) -> Result<()> {
    let mut outside = files.checked.clone();
    outside.retain(|file| OTHER_WORKSPACES.iter().any(|folder| file.starts_with(folder)));
    if outside.is_empty() {
        return Ok(());
    }
    let mut rustfmt = files.command("rustfmt");
    rustfmt
        .args(["--check", "--edition=2024", "--color=never"])
        .args(outside);
    Report::of("rustfmt", &mut rustfmt)?.require_success()
}
