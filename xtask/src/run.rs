//! Building the product once, and running the demo and measurements against a private copy of it.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::Value;

use crate::{prerequisites, progress};

/// What a first build costs, as the README says it too.
const FIRST_BUILD: &str = "the first build compiles RocksDB too: 10 to 20 minutes on two cores";
/// What the programs of tests are built of. The features are those that the workspace's tests turn
/// on, so that nothing is compiled once for the programs and again for the tests.
const FOR_TESTS: [&str; 8] = [
    "--package",
    "tidelog",
    "--package",
    "tidelog-tests",
    "--package",
    "tidelog-log",
    "--features",
    "tidelog-log/conformance",
];
/// The program just as `cargo build --release` builds it, and the demo on the same dependencies.
const FOR_DEMO: [&str; 6] = [
    "--release",
    "--package=tidelog",
    "--package=tidelog-tests",
    "--no-default-features",
    "--bin=tidelog",
    "--bin=demo",
];
/// The client's examples, which tests run as users do.
const EXAMPLES: [&str; 3] = ["--examples", "--package", "tidelog-client"];

/// Where the workspace lies: as `cargo run` says now, since a build folder that several checkouts
/// share may hold another one's xtask.
pub(crate) fn workspace_root() -> PathBuf {
    let here = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    here.parent().map_or(here.clone(), Path::to_path_buf)
}

/// Where cargo builds.
pub(crate) fn build_folder() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| workspace_root().join("target"), PathBuf::from)
}

#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Leave the brokers' data where it is, to look at it
    #[arg(long)]
    keep: bool,
    /// How long the load lasts, seconds
    #[arg(long, default_value_t = 20)]
    seconds: u32,
}

#[derive(Args)]
pub(crate) struct MeasureArgs {
    /// What to measure: footprint | throughput | kafka | librdkafka | failover | kills | rebalance
    /// | storm | groups | partitions | offsets | snapshots | retention | purge | turnover |
    /// compaction | week
    what: String,
    /// Passed on, e.g. --seconds 60
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

#[derive(Args)]
pub(crate) struct FullYearArgs {
    /// The table of a year's departures: flights.csv or flights.csv.gz of nycflights13
    #[arg(value_parser = absolute)]
    file: PathBuf,
    /// Passed on, e.g. --seconds 120
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// A path as the caller means it, wherever it is used.
pub(crate) fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}

/// `cargo xtask demo`.
pub(crate) fn demo(args: &DemoArgs) -> Result<()> {
    prerequisites::for_build()?;
    Profile::Release.announce();
    let built = Built::build_programs(&FOR_DEMO)?;
    eprintln!("demo: {} s of load, a minute in all", args.seconds);
    let seconds = args.seconds.to_string();
    let mut demo = built.harness("demo")?;
    demo.args(["--seconds", &seconds]);
    if args.keep {
        demo.arg("--keep");
    }
    run(demo, "the demo")
}

/// `cargo xtask measure`.
pub(crate) fn measure(args: &MeasureArgs) -> Result<()> {
    prerequisites::for_build()?;
    if args.what == "storm" || args.what == "kills" {
        // They run Kafka's clients.
        prerequisites::for_tests()?;
    }
    if ["kafka", "librdkafka", "kills"].contains(&args.what.as_str()) {
        prerequisites::for_judges()?;
    }
    let built = Built::measured_by("measure")?;
    let mut measure = built.harness("measure")?;
    measure.arg(&args.what).args(&args.rest);
    run(measure, "the measurement")
}

/// `cargo xtask full-year`.
pub(crate) fn full_year(args: &FullYearArgs) -> Result<()> {
    prerequisites::for_build()?;
    let built = Built::for_tests()?;
    let mut year = built.harness("full-year")?;
    year.arg(&args.file).args(&args.rest);
    run(year, "the full-year run")
}

#[derive(Clone, Copy)]
pub(crate) enum Profile {
    /// What tests run.
    Dev,
    /// What people build from a checkout: the installed program and the demo.
    Release,
    /// What is given to others, and measured: images.
    Shipped,
}

impl Profile {
    /// As cargo knows it.
    fn name(self) -> &'static str {
        match self {
            Self::Dev => "dev",
            Self::Release => "release",
            Self::Shipped => "shipped",
        }
    }

    /// Says how long a first build takes, before it begins.
    pub(crate) fn announce(self) {
        let name = match self {
            Self::Dev => "the dev profile, for tests",
            Self::Release => "release, as `cargo build --release` does",
            Self::Shipped => "the shipped profile, which optimises the whole program at once",
        };
        eprintln!("building tidelog ({name}); {FIRST_BUILD}");
    }
}

/// Private copies of the programs: a shared build folder may be overwritten by another checkout
/// while they run.
pub(crate) struct Built {
    folder: PathBuf,
}

impl Built {
    /// Builds the product and the whole harness, for tests.
    pub(crate) fn for_tests() -> Result<Self> {
        Profile::Dev.announce();
        Self::build_programs(&[&["--bins"], &FOR_TESTS[..]].concat())
    }

    /// The same with the client's example programs.
    pub(crate) fn for_tests_with_examples() -> Result<Self> {
        Profile::Dev.announce();
        Self::build_programs(&[&["--bins"], &FOR_TESTS[..], &EXAMPLES[..]].concat())
    }

    /// Builds the product as it is shipped, and one program of the harness.
    pub(crate) fn measured_by(program: &str) -> Result<Self> {
        let profile = Profile::Shipped;
        let built = Self::product(profile)?;
        eprintln!("building the program that runs it: {program}");
        let harness = ["--bin", program, "--package", "tidelog-tests"];
        built.add_programs(&[&harness[..], &["--profile", profile.name()]].concat())?;
        Ok(built)
    }

    /// Builds the product alone. For [`Profile::Release`] that is just what `cargo build --release`
    /// does: who has run one of the two finds everything compiled by the other. Built together with
    /// other packages, dependencies would get those packages' features too, and be compiled again.
    pub(crate) fn product(profile: Profile) -> Result<Self> {
        profile.announce();
        Self::build_programs(&["--bins", "--package", "tidelog", "--profile", profile.name()])
    }

    /// Builds the programs that these words of `cargo build` choose.
    pub(crate) fn build_programs(words: &[&str]) -> Result<Self> {
        let folder = std::env::temp_dir().join(format!("tidelog-xtask-{}", std::process::id()));
        std::fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
        let built = Self { folder };
        built.add_programs(words)?;
        Ok(built)
    }

    fn add_programs(&self, words: &[&str]) -> Result<()> {
        let mut cargo = Command::new(env!("CARGO"))
            .args(["build", "--locked"])
            .args(words)
            .args(["--message-format", "json-render-diagnostics"])
            .args(std::io::stderr().is_terminal().then_some("--color=always"))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("running cargo build")?;
        let messages = cargo.stderr.take().context("cargo has no stderr")?;
        let output = std::thread::scope(|scope| {
            scope.spawn(|| progress::relay(messages, &build_folder()));
            cargo.wait_with_output()
        })?;
        if !output.status.success() {
            bail!("the build failed");
        }
        for line in String::from_utf8_lossy(&output.stdout).lines() {
            let Ok(message) = serde_json::from_str::<Value>(line) else {
                continue;
            };
            let Some(executable) = message["executable"].as_str().map(Path::new) else {
                continue;
            };
            let name = executable.file_name().context("an executable without a name")?;
            std::fs::copy(executable, self.folder.join(name))
                .with_context(|| format!("copying {}", executable.display()))?;
        }
        Ok(())
    }

    /// Where the copies lie.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The copy of a program.
    pub(crate) fn binary(&self, name: &str) -> Result<PathBuf> {
        let path = self.folder.join(name);
        if !path.exists() {
            bail!("the build made no program named {name}");
        }
        Ok(path)
    }

    /// A program of the harness, told where the product is, and where cargo's tests keep what they
    /// made once.
    pub(crate) fn harness(&self, name: &str) -> Result<Command> {
        let mut command = Command::new(self.binary(name)?);
        command.env("TIDELOG_BIN", self.binary("tidelog")?);
        command.env("TIDELOG_SCRATCH", build_folder().join("tmp"));
        Ok(command)
    }
}

impl Drop for Built {
    fn drop(&mut self) {
        // What cannot be removed lies in the temporary folder, where the system tidies up.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// Runs cargo with arguments and environment.
pub(crate) fn cargo(args: &[&str], env: &[(&str, &str)]) -> Result<()> {
    let mut command = Command::new(env!("CARGO"));
    command.args(args).envs(env.iter().copied());
    run(command, &format!("cargo {}", args.join(" ")))
}

/// Runs a command to its end; failing is an error.
pub(crate) fn run(mut command: Command, what: &str) -> Result<()> {
    let status = command.status().with_context(|| format!("starting {what}"))?;
    if !status.success() {
        bail!("{what} failed ({status})");
    }
    Ok(())
}

/// What a program prints; failing is an error.
pub(crate) fn output_of(program: &str, words: &[&str]) -> Result<String> {
    let command = format!("{program} {}", words.join(" "));
    let output = Command::new(program)
        .args(words)
        .output()
        .with_context(|| format!("running {command}"))?;
    if !output.status.success() {
        bail!("{command}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    String::from_utf8(output.stdout).with_context(|| format!("reading what {command} says"))
}
