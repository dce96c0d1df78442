//! `cargo xtask nightly`: the checks that are too slow for every change.

use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::outside::{OutsideArgs, outside};
use crate::progress::minutes;
use crate::proving::{self, JudgesArgs, SimArgs, TortureArgs, UpgradeArgs};
use crate::run::{Binaries, DemoArgs, build_folder, cargo, cargo_command, demo, run};
use crate::{check, features, prerequisites, testing};

#[derive(Args)]
pub(crate) struct NightlyArgs {
    /// The steps to run, by default all
    #[arg(value_enum)]
    steps: Vec<Step>,
    /// Duration of each torture test in minutes
    #[arg(long, default_value = "10", value_name = "N")]
    minutes: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Step {
    /// Build the crates' docs, and the client and the demo on their own
    Docs,
    /// Run clippy with mutants and crash points, and on the fuzz targets and the lapin program
    Lints,
    /// Run `test --all`, which includes the slow tests
    Tests,
    /// Run the tests and scenarios that must catch a mutant
    MutantTests,
    /// Simulate 1,000 seeds, and each mutant with its known seed
    Seeds,
    /// Search for a seed that catches each mutant
    MutantSearch,
    /// Upgrade from the newest release under load
    Upgrade,
    /// Upgrade with a bucket, and restore from it
    BucketUpgrade,
    /// Torture real brokers
    Torture,
    /// Torture real brokers and their bucket, and restore from it
    BucketTorture,
    /// Account for each record of real clients' groups, with default settings
    GroupTorture,
    /// Run the long forms of two cluster tests
    LongTests,
    /// Run the demo with a release build
    Demo,
    /// Run every judge against a release build
    Judges,
    /// Compare 2,000 generated AMQP programs at a release build and at RabbitMQ
    Differential,
    /// Install Tidelog and its client as users do
    Outside,
    /// Test the Helm chart on a real Kubernetes node, which needs root and cgroup v1
    Helm,
}

pub(crate) fn nightly(args: &NightlyArgs) -> Result<()> {
    prerequisites::for_build()?;
    let steps = match &args.steps[..] {
        [] => Step::value_variants(),
        named => named,
    };
    run_all(steps, |step| step.run(args))
}

/// A run takes hours, so it goes on after a failure, and reports all steps at its end.
fn run_all(steps: &[Step], mut run: impl FnMut(Step) -> Result<()>) -> Result<()> {
    let (mut lines, mut failed) = (Vec::new(), Vec::new());
    for step in steps {
        let (name, begun) = (step.name(), Instant::now());
        eprintln!("nightly: {name}");
        let result = run(*step);
        let time = minutes(begun.elapsed());
        let line = match &result {
            Ok(()) => format!("{name} passed in {time}"),
            Err(error) => format!("{name} FAILED after {time}: {error:#}"),
        };
        eprintln!("nightly: {line}");
        lines.push(line);
        failed.extend(result.is_err().then_some(name));
    }
    if steps.len() > 1 {
        eprintln!("\n{}", lines.join("\n"));
    }
    ensure!(
        failed.is_empty(),
        "`nightly` failed; repeat its failed steps with `cargo xtask nightly {}`",
        failed.join(" ")
    );
    Ok(())
}

impl Step {
    fn run(self, args: &NightlyArgs) -> Result<()> {
        let torture = |rest| {
            let minutes = args.minutes.clone();
            proving::torture(&TortureArgs {
                minutes,
                release: false,
                program: None,
                rest,
            })
        };
        match self {
            Self::Docs => check::separate_builds(),
            Self::Lints => check::other_lints(),
            Self::Tests => testing::all(),
            Self::MutantTests => testing::mutants_within_crates().and_then(|()| mutant_scenarios()),
            Self::Seeds => proving::sim(&SimArgs::default()),
            Self::MutantSearch => proving::simulate(true, &["--all-mutants"]),
            Self::Upgrade => proving::upgrade(&UpgradeArgs::default()),
            Self::BucketUpgrade => proving::upgrade(&UpgradeArgs::with_bucket()),
            Self::Torture => torture(Vec::new()),
            Self::BucketTorture => torture(vec!["--bucket".to_owned()]),
            Self::GroupTorture => torture(vec!["--groups".to_owned()]),
            Self::LongTests => {
                long_test("queues::orders", ("TIDELOG_QUEUE_ORDERS", "100000"))?;
                long_test("transactions::expected_offset", ("TIDELOG_LONG_RACE", "1"))
            }
            Self::Demo => demo(&DemoArgs::release()),
            Self::Judges => proving::judges(&JudgesArgs {
                release: true,
                rest: Vec::new(),
            }),
            Self::Differential => proving::judges(&JudgesArgs {
                release: true,
                rest: vec!["differential".to_owned(), "--seeds=0..2000".to_owned()],
            }),
            Self::Outside => outside(&OutsideArgs::default()),
            Self::Helm => helm_chart(),
        }
    }

    fn name(self) -> String {
        let value = self.to_possible_value().expect("no step is skipped");
        value.get_name().to_owned()
    }
}

fn mutant_scenarios() -> Result<()> {
    let words = "test --locked --package=tidelog-sim --features=mutants --test=scenarios mutants::";
    cargo(&words.split(' ').collect::<Vec<_>>(), &[])
}

fn helm_chart() -> Result<()> {
    prerequisites::for_kubernetes()?;
    let built = Binaries::product()?;
    let mut test = Command::new("deploy/helm/test/run.sh");
    test.arg(built.binary("tidelog")?)
        .arg(build_folder().join("kubernetes"));
    run(test, "the Helm chart's test")
}

/// Runs the long form of a cluster test, which an environment variable selects.
fn long_test(name: &str, (variable, value): (&str, &str)) -> Result<()> {
    let built = Binaries::unoptimised(&[])?;
    let mut test = cargo_command();
    test.args(["test", "--locked", "--package=tidelog-tests", features::OF_TESTS])
        .args(["--test", "cluster", name, "--", "--nocapture"])
        .env("TIDELOG_BIN", built.binary("tidelog")?)
        .env(variable, value);
    run(test, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_steps_stop_no_other_and_are_named() {
        let (steps, mut ran) = ([Step::Docs, Step::Seeds, Step::LongTests], Vec::new());
        let result = run_all(&steps, |step| {
            ran.push(step);
            ensure!(step == Step::Seeds);
            Ok(())
        });
        assert_eq!(ran, steps);
        let error = result.unwrap_err().to_string();
        assert!(
            error.ends_with("`cargo xtask nightly docs long-tests`"),
            "{error}"
        );
        run_all(&steps, |_| Ok(())).unwrap();
    }
}
