//! Stores a small cluster of a release, and the lists of its interfaces, in `data/releases/`. Run
//! by `cargo xtask pin`, which names the release's program in `TIDELOG_BIN`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use tidelog_tests::{interfaces, stored};

#[derive(Parser)]
struct Args {
    /// The release's revision, which names the files
    revision: String,
    /// The folder with the sources of that revision
    sources: PathBuf,
}

#[tokio::main]
async fn main() -> ExitCode {
    tidelog_tests::report(pin(Args::parse()).await)
}

async fn pin(Args { revision, sources }: Args) -> Result<()> {
    if stored::archive(&revision).exists() {
        eprintln!("the stored cluster of {revision} exists, and is kept");
    } else {
        stored::write(&revision).await?;
    }
    interfaces::write(&revision, &sources).await
}
