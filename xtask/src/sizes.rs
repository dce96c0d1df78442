//! Checks file sizes, which clippy cannot do. Clippy itself bans `unwrap` outside tests.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

/// Maximum number of lines in a Rust file.
const MAX_LINES: usize = 800;

/// Fails with every Rust file under version control that is too long.
pub(crate) fn check() -> Result<()> {
    let mut long = Vec::new();
    for path in sources()? {
        let lines = count_lines(&path)?;
        if lines > MAX_LINES {
            long.push(format!("{}: {lines} lines", path.display()));
        }
    }
    if long.is_empty() {
        return Ok(());
    }
    bail!(
        "files of more than {MAX_LINES} lines want splitting:\n  {}",
        long.join("\n  ")
    )
}

/// Every Rust file of the checkout that is not generated.
pub(crate) fn sources() -> Result<Vec<PathBuf>> {
    let mut all = files("*.rs")?;
    all.retain(|path| !path.starts_with("crates/api/generated"));
    Ok(all)
}

/// Returns the files that match a git pathspec: tracked files, and new files that git does not
/// ignore.
pub(crate) fn files(pattern: &str) -> Result<Vec<PathBuf>> {
    let output = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard", pattern])
        .output()
        .context("running git ls-files")?;
    if !output.status.success() {
        bail!("git ls-files failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    let listed = String::from_utf8(output.stdout).context("file names in UTF-8")?;
    // git still lists a deleted file until the deletion is committed.
    Ok(listed
        .lines()
        .map(PathBuf::from)
        .filter(|path| path.exists())
        .collect())
}

fn count_lines(path: &Path) -> Result<usize> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    Ok(text.lines().count())
}
