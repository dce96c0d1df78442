//! `cargo xtask install`: installs the `tidelog` program where the shell finds it.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;

use crate::prerequisites;
use crate::run::{Binaries, absolute};

#[derive(Args)]
pub(crate) struct InstallArgs {
    /// The folder that the program is put into, by default the one of `cargo install`
    #[arg(long, value_name = "DIR", value_parser = absolute)]
    to: Option<PathBuf>,
    /// Install the build of the tests, which saves a release build and is many times slower
    #[arg(long)]
    unoptimised: bool,
}

pub(crate) fn install(args: &InstallArgs) -> Result<()> {
    prerequisites::for_build()?;
    let built = if args.unoptimised {
        Binaries::unoptimised(&[])?
    } else {
        Binaries::product()?
    };
    let folder = match &args.to {
        Some(folder) => folder.clone(),
        None => cargo_home()?.join("bin"),
    };
    std::fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
    let program = folder.join("tidelog");
    // A running program cannot be overwritten, but another file can be renamed over it.
    let new = folder.join("tidelog.new");
    std::fs::copy(built.binary("tidelog")?, &new)
        .and_then(|_| std::fs::rename(&new, &program))
        .with_context(|| format!("writing {}", program.display()))?;
    eprintln!("{} is installed", program.display());
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|entry| entry == folder) {
        eprintln!(
            "your shell does not find it yet: export PATH=\"{}:$PATH\"",
            folder.display()
        );
    }
    Ok(())
}

fn cargo_home() -> Result<PathBuf> {
    let set = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    set.or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cargo")))
        .context("neither CARGO_HOME nor HOME is set: name a folder with --to")
}
