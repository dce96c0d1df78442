//! Inspects the bytes of the shipped binary.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use tidelog_tests::cluster::binary;

/// Searches with grep, because unoptimised code takes most of a minute for so many bytes.
fn holds(program: &Path, text: &str) -> Result<bool> {
    let status = Command::new("grep").args(["-qF", text]).arg(program).status()?;
    ensure!(matches!(status.code(), Some(0 | 1)), "grep ended with {status}");
    Ok(status.success())
}

/// Mutants (rules that tests break on purpose) and crash points are compiled only if their features
/// are enabled. Cargo unifies features within a build, so this test inspects the binary and not the
/// manifests.
#[test]
fn shipped_binary_has_no_mutants_or_crash_points() -> Result<()> {
    let program = binary()?;
    ensure!(
        holds(&program, "NOT_ENOUGH_REPLICAS_AFTER_APPEND")?,
        "a name that must be there is not found: this test looks wrongly"
    );
    ensure!(
        !holds(&program, "mutant:")?,
        "the program was built with the feature `mutants`"
    );
    ensure!(
        !holds(&program, "failpoint hooks do not panic")?,
        "the program was built with the feature `failpoints`"
    );
    Ok(())
}
