//! Inspects the bytes of the shipped binary.

use anyhow::{Result, ensure};
use tidelog_tests::cluster::binary;

fn holds(program: &[u8], text: &str) -> bool {
    program
        .windows(text.len())
        .any(|window| window == text.as_bytes())
}

/// Mutants (rules that tests break on purpose) and crash points are compiled only if their features
/// are enabled. Cargo unifies features within a build, so this test inspects the binary and not the
/// manifests.
#[test]
fn shipped_binary_has_no_mutants_or_crash_points() -> Result<()> {
    let program = std::fs::read(binary()?)?;
    ensure!(
        holds(&program, "NOT_ENOUGH_REPLICAS_AFTER_APPEND"),
        "a name that must be there is not found: this test looks wrongly"
    );
    ensure!(
        !holds(&program, "mutant:"),
        "the program was built with the feature `mutants`"
    );
    ensure!(
        !holds(&program, "failpoint hooks do not panic"),
        "the program was built with the feature `failpoints`"
    );
    Ok(())
}
