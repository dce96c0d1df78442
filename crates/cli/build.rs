//! Adds the git revision to the release number in `tidelog --version`. Without git, or when built
//! from an archive, only the release number is shown. Also passes on the level of optimisation.

use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let release = std::env::var("CARGO_PKG_VERSION").unwrap_or_default();
    let version = revision().map_or_else(|| release.clone(), |revision| format!("{release} ({revision})"));
    println!("cargo::rustc-env=TIDELOG_VERSION={version}");
    let level = std::env::var("OPT_LEVEL").unwrap_or_default();
    println!("cargo::rustc-env=TIDELOG_OPT_LEVEL={level}");
}

fn revision() -> Option<String> {
    // Ignore an enclosing repository that does not track these sources.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    for changes_with_it in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", changes_with_it])?;
        if std::path::Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}

/// Runs a git command in this package's directory and returns its output. `None` if it fails.
fn git(words: &[&str]) -> Option<String> {
    let output = Command::new("git").args(words).output().ok()?;
    let stdout = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| stdout.trim().to_owned())
}
