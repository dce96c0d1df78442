//! Commands that stress the product: the simulation, its mutants, and torture tests of real
//! processes.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;

use crate::run::{Binaries, absolute, run};
use crate::{features, prerequisites, releases};

/// The seeds that a plain `cargo xtask sim` runs, as `nightly` does.
const SEEDS: &str = "0..1000";

#[derive(Args, Default)]
pub(crate) struct SimArgs {
    /// Range of seeds, A..B excluding B; by default 0..1000, followed by every mutant with a seed
    /// known to catch it
    #[arg(long, value_name = "A..B", conflicts_with = "seed")]
    seeds: Option<String>,
    /// Run a single seed
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Use the build of the tests, which saves minutes of compiling and is many times slower
    #[arg(long)]
    unoptimised: bool,
    /// Passed on, e.g. --trace, --mutant NAME, --resume FILE
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

#[derive(Args)]
pub(crate) struct TortureArgs {
    /// Duration in minutes
    #[arg(long, default_value = "3", value_name = "N")]
    pub(crate) minutes: String,
    /// Test a release build of the brokers
    #[arg(long)]
    pub(crate) release: bool,
    /// Test this `tidelog` program instead
    #[arg(long, value_name = "FILE", value_parser = absolute, conflicts_with = "release")]
    pub(crate) program: Option<PathBuf>,
    /// Passed on, e.g. --seed N, --keep, --bucket, --groups
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) rest: Vec<String>,
}

#[derive(Args)]
pub(crate) struct JudgesArgs {
    /// Test a release build of the brokers
    #[arg(long)]
    pub(crate) release: bool,
    /// Passed on, e.g. librdkafka, or --only 0011 for tests with that name prefix
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) rest: Vec<String>,
}

#[derive(Args, Default)]
pub(crate) struct UpgradeArgs {
    /// The `tidelog` program of an earlier release; by default the newest release, which is
    /// built from this repository's history
    #[arg(long, value_name = "PROGRAM", value_parser = absolute)]
    from: Option<PathBuf>,
    /// Make an open cluster secure, one broker at a time
    #[arg(long)]
    secure: bool,
    /// Passed on, e.g. --seconds 300, --bucket
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

impl UpgradeArgs {
    pub(crate) fn with_bucket() -> Self {
        Self {
            rest: vec!["--bucket".to_owned()],
            ..Self::default()
        }
    }
}

/// `cargo xtask sim`.
pub(crate) fn sim(args: &SimArgs) -> Result<()> {
    // A plain run uses one build for both the seeds and the mutants.
    let is_plain = args.seeds.is_none() && args.seed.is_none() && args.rest.is_empty();
    let can_break_rules = is_plain || args.rest.iter().any(|word| word.contains("mutant"));
    let mut words = match (&args.seeds, args.seed) {
        (Some(seeds), _) => vec!["--seeds".to_owned(), seeds.clone()],
        (None, Some(seed)) => vec!["--seed".to_owned(), seed.to_string()],
        // These bring their own seeds.
        (None, None)
            if args
                .rest
                .iter()
                .any(|word| word == "--known-mutants" || word.starts_with("--seed")) =>
        {
            Vec::new()
        }
        (None, None) => vec!["--seeds".to_owned(), SEEDS.to_owned()],
    };
    words.extend(args.rest.clone());
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    if args.unoptimised {
        ensure!(
            !can_break_rules,
            "the build of the tests has no mutants; use --unoptimised with --seeds or --seed, and without mutants"
        );
        let build = ["--bins", "--package=tidelog-sim", features::OF_TESTS];
        return run_simulation(&build, &words);
    }
    simulate(can_break_rules, &words)?;
    if is_plain {
        simulate(true, &["--known-mutants"])?;
    }
    Ok(())
}

/// `cargo xtask torture`.
pub(crate) fn torture(args: &TortureArgs) -> Result<()> {
    prerequisites::for_build()?;
    prerequisites::for_tests()?;
    prerequisites::for_java()?;
    if args.rest.iter().any(|word| word == "--groups") {
        prerequisites::for_go()?;
    }
    let built = Binaries::tested_by("--bin=torture", args.release)?;
    let mut torture = built.harness("torture")?;
    torture.envs(args.program.iter().map(|program| ("TIDELOG_BIN", program)));
    torture.args(["--minutes", &args.minutes]).args(&args.rest);
    run(torture, "the torture")
}

/// `cargo xtask judges`.
pub(crate) fn judges(args: &JudgesArgs) -> Result<()> {
    prerequisites::for_build()?;
    prerequisites::for_tests()?;
    prerequisites::for_judges()?;
    let built = Binaries::tested_by("--bin=judges", args.release)?;
    let mut judges = built.harness("judges")?;
    judges.args(&args.rest);
    run(judges, "the judges")
}

/// `cargo xtask upgrade`.
pub(crate) fn upgrade(args: &UpgradeArgs) -> Result<()> {
    prerequisites::for_build()?;
    let built = Binaries::unoptimised(&["--bin=upgrade"])?;
    let mut upgrade = built.harness("upgrade")?;
    if let Some(program) = &args.from {
        upgrade.arg("--from").arg(program);
    } else if !args.secure {
        upgrade.arg("--from").arg(releases::program(releases::NEWEST)?);
    }
    upgrade.args(args.secure.then_some("--secure")).args(&args.rest);
    run(upgrade, "the upgrade")
}

/// Builds and runs the simulation. With mutants it is a separate build, so that the feature never
/// reaches shipped binaries.
pub(crate) fn simulate(with_mutants: bool, words: &[&str]) -> Result<()> {
    let mut build = vec!["--bins", "--profile", "sim", "--package", "tidelog-sim"];
    if with_mutants {
        build.extend(["--features", "mutants"]);
    }
    run_simulation(&build, words)
}

fn run_simulation(build: &[&str], words: &[&str]) -> Result<()> {
    let built = Binaries::build_programs(build)?;
    let mut simulation = Command::new(built.binary("tidelog-sim")?);
    simulation.args(words);
    run(simulation, "the simulation")
}
