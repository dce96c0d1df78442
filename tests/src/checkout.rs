//! Finds the files of the checkout under test.

use std::path::{Path, PathBuf};

/// Returns the checkout's root. It is read at run time, because checkouts that share a build folder
/// reuse each other's programs. Without cargo, it is the working directory.
pub fn root() -> PathBuf {
    // The packages that use the harness, and xtask, lie directly below the root.
    let package = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let root = package.as_deref().and_then(Path::parent);
    root.map_or_else(|| std::env::current_dir().unwrap_or_default(), Path::to_path_buf)
}

/// Returns the absolute form of a path that begins at the checkout's root.
pub fn path(path: impl AsRef<Path>) -> PathBuf {
    root().join(path)
}
