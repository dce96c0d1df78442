//! The programs of released versions, built from this repository's history.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;

use crate::prerequisites;
use crate::run::{Binaries, build_folder, cargo_command, run};

/// The revision of the newest release.
pub(crate) const NEWEST: &str = "d9ce6b04";

#[derive(Args)]
pub(crate) struct PinArgs {
    /// The release's revision
    revision: String,
}

/// `cargo xtask pin`.
pub(crate) fn pin(args: &PinArgs) -> Result<()> {
    prerequisites::for_build()?;
    let program = program(&args.revision)?;
    let built = Binaries::unoptimised(&["--bin=pin"])?;
    let sources = tempfile::tempdir()?;
    export(&args.revision, sources.path())?;
    let mut pin = built.harness("pin")?;
    pin.env("TIDELOG_BIN", program);
    pin.arg(&args.revision).arg(sources.path());
    run(pin, "pinning the release")
}

/// Writes the sources of a revision into a folder.
pub(crate) fn export(revision: &str, folder: &Path) -> Result<()> {
    let mut export = Command::new("git");
    export
        .args(["archive", revision, "--output"])
        .arg(folder.join("source.tar"));
    run(export, "git archive").context("a shallow clone needs `git fetch --unshallow`")?;
    let mut unpack = Command::new("tar");
    unpack.args(["-xf", "source.tar"]).current_dir(folder);
    run(unpack, "tar")
}

/// Returns the `tidelog` program of a revision. It is built once, and kept in the build folder.
pub(crate) fn program(revision: &str) -> Result<PathBuf> {
    let folder = std::path::absolute(build_folder().join("releases").join(revision))?;
    let (program, work) = (folder.join("tidelog"), folder.join("work"));
    if program.exists() {
        return Ok(program);
    }
    eprintln!("building tidelog at {revision}");
    std::fs::create_dir_all(&work).with_context(|| format!("creating {}", work.display()))?;
    export(revision, &work)?;
    let mut build = cargo_command();
    build
        .args([
            "build",
            "--locked",
            "--package",
            "tidelog",
            "--target-dir",
            "target",
        ])
        .current_dir(&work);
    run(build, &format!("building {revision}"))?;
    std::fs::rename(work.join("target/debug/tidelog"), &program)?;
    std::fs::remove_dir_all(&work).with_context(|| format!("removing {}", work.display()))?;
    Ok(program)
}
