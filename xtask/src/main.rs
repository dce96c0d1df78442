//! The project's own commands: `cargo xtask demo | test | check | sim | torture | …`.
//!
//! This crate has only small dependencies and no RocksDB. It builds in seconds, and then checks for
//! the tools that the rest needs.

mod artifacts;
mod check;
mod compose;
mod cycles;
mod deny;
mod features;
mod image;
mod install;
mod languages;
mod layering;
mod messages;
mod nightly;
mod numbers;
mod outside;
mod package;
mod pictures;
mod places;
mod prerequisites;
mod progress;
mod prose;
mod proving;
mod releases;
mod run;
mod sharing;
mod sizes;
mod testing;
mod texts;
mod tools;
mod words;

use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Tidelog's own commands")]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Build the tidelog program and put it where the shell finds it
    Install(install::InstallArgs),
    /// Start three brokers, stream real flights through them, lose a broker on the way, and count
    /// every record
    Demo(run::DemoArgs),
    /// Run the tests that need only Rust, those of one crate, or all
    Test(testing::TestArgs),
    /// Check format, lints, docs, layering, import cycles, file sizes and dependencies, and the
    /// JavaScript, Python, Java and Go files
    Check(check::CheckArgs),
    /// Simulate whole clusters from seeds, and every known mutant
    Sim(proving::SimArgs),
    /// Run three real brokers under load and faults for minutes, and check the recorded history
    Torture(proving::TortureArgs),
    /// Run what is too slow for every change: all mutants, an upgrade, torture, all judges
    Nightly(nightly::NightlyArgs),
    /// Build the runtime image tidelog:local, without any registry
    Image(image::ImageArgs),
    /// Build a .deb with a systemd unit, and a .tar.gz
    Package(package::PackageArgs),
    /// Make all files of a release: the archive, the .deb, the image, the chart and their checksums
    Release(artifacts::ReleaseArgs),
    /// Install Tidelog and its client as users do, and use them outside the checkout
    Outside(outside::OutsideArgs),
    /// Make the pictures in docs/pictures again
    Pictures(pictures::PicturesArgs),
    /// Measure what the docs record, on a release build
    Measure(run::MeasureArgs),
    /// Stream all 336,776 departures of 2013 through three brokers, kill a leader twice, and
    /// compare the replicas byte for byte
    FullYear(run::FullYearArgs),
    /// Run the clients of Kafka, RabbitMQ and SQS, and their own tests, against three brokers
    Judges(proving::JudgesArgs),
    /// Upgrade three brokers from an earlier release under load, back and forth
    Upgrade(proving::UpgradeArgs),
    /// Store a release's small cluster and its interfaces in tests/data/releases, for the tests
    Pin(releases::PinArgs),
}

fn main() -> ExitCode {
    match run_command() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run_command() -> Result<()> {
    // Parse before changing the working directory, because paths are relative to the caller's.
    let args = Args::parse();
    let root = run::workspace_root();
    std::env::set_current_dir(&root).with_context(|| format!("entering {}", root.display()))?;
    match args.command {
        Command::Install(args) => install::install(&args),
        Command::Demo(args) => run::demo(&args),
        Command::Test(args) => testing::test(&args),
        Command::Check(args) => check::check(&args),
        Command::Sim(args) => proving::sim(&args),
        Command::Torture(args) => proving::torture(&args),
        Command::Judges(args) => proving::judges(&args),
        Command::Nightly(args) => nightly::nightly(&args),
        Command::Image(args) => image::image(&args),
        Command::Package(args) => package::package(&args),
        Command::Release(args) => artifacts::release(&args),
        Command::Outside(args) => outside::outside(&args),
        Command::Pictures(args) => pictures::pictures(&args),
        Command::Measure(args) => run::measure(&args),
        Command::FullYear(args) => run::full_year(&args),
        Command::Upgrade(args) => proving::upgrade(&args),
        Command::Pin(args) => releases::pin(&args),
    }
}
