//! Stores a small cluster of a released version in `data/releases/`. Run by `cargo xtask pin`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use tidelog_tests::stored;

#[derive(Parser)]
struct Args {
    /// The release's revision, which names the archive
    revision: String,
    /// The `tidelog` program of that revision
    program: PathBuf,
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    tidelog_tests::report(stored::write(&args.program, &args.revision).await)
}
