//! Preloaded C libraries that change the behaviour of a broker's system calls.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::checkout;

/// Compiles a source of this crate into a library in `folder`, for `LD_PRELOAD`.
pub(crate) fn compiled(source: &str, folder: &Path) -> Result<PathBuf> {
    let source = checkout::path("tests").join(source);
    let library = folder.join("preloaded.so");
    let output = Command::new("cc")
        .args(["-O2", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"])
        .arg(&library)
        .arg(&source)
        .arg("-ldl")
        .output()
        .context("running cc: a C compiler is needed")?;
    ensure!(
        output.status.success(),
        "cc {}: {}",
        source.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(library)
}
