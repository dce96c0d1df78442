//! Builds the product once, and runs the demo and the measurements against a private copy of it.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::Value;

use crate::{prerequisites, progress};

/// Notice about the duration of a first build. The README states it too.
const FIRST_BUILD: &str = "the first build compiles RocksDB too: about 30 CPU minutes";
/// Cargo arguments for the programs that tests run. The features match those of the workspace's
/// tests, so that nothing is compiled twice.
const FOR_TESTS: [&str; 10] = [
    "--package",
    "tidelog",
    "--package",
    "tidelog-broker",
    "--package",
    "tidelog-tests",
    "--package",
    "tidelog-log",
    "--features",
    "tidelog-log/conformance,tidelog-broker/testing",
];
/// Cargo arguments that select the demo, with the dependencies and features of the program alone.
/// It can therefore share the build of `cargo build --release`.
pub(crate) const FOR_DEMO: [&str; 4] = [
    "--package=tidelog",
    "--package=tidelog-tests",
    "--no-default-features",
    "--bin=demo",
];
/// The client's examples, which tests run as users do.
const EXAMPLES: [&str; 3] = ["--examples", "--package", "tidelog-client"];

/// Returns the workspace root. It is read at run time, because a shared build folder may hold
/// another checkout's xtask. Without cargo, it is the working directory.
pub(crate) fn workspace_root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let root = package.as_deref().and_then(Path::parent);
    root.map_or_else(|| std::env::current_dir().unwrap_or_default(), Path::to_path_buf)
}

/// Returns cargo's target directory.
pub(crate) fn build_folder() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| workspace_root().join("target"), PathBuf::from)
}

#[derive(Args)]
pub(crate) struct DemoArgs {
    /// Keep the brokers' data for inspection
    #[arg(long)]
    keep: bool,
    /// Duration of the load in seconds
    #[arg(long, default_value_t = DemoArgs::default().seconds)]
    seconds: u32,
    /// Use the build of the tests, which saves a release build and is many times slower
    #[arg(long)]
    unoptimised: bool,
}

impl Default for DemoArgs {
    fn default() -> Self {
        Self {
            keep: false,
            seconds: 20,
            unoptimised: false,
        }
    }
}

#[derive(Args)]
pub(crate) struct MeasureArgs {
    /// The measurement to run: footprint | throughput | kafka | librdkafka | transactions |
    /// failover | kills | queue | backlog | routing | overtake | rebalance | storm | groups |
    /// partitions | offsets | snapshots | retention | purge | turnover | erasure | compaction |
    /// week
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

/// Makes a path absolute, so that it stays valid after the working directory changes.
pub(crate) fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}

/// `cargo xtask demo`.
pub(crate) fn demo(args: &DemoArgs) -> Result<()> {
    prerequisites::for_build()?;
    let built = if args.unoptimised {
        Binaries::for_tests()?
    } else {
        Profile::Release.announce();
        Binaries::build_programs(&[&FOR_DEMO[..], &["--bin=tidelog", "--release"]].concat())?
    };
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
        // These measurements run Kafka's clients.
        prerequisites::for_tests()?;
    }
    if ["kafka", "librdkafka", "kills", "peers"].contains(&args.what.as_str()) {
        prerequisites::for_judges()?;
    }
    if args.what == "transactions" {
        prerequisites::for_java()?;
    }
    if args.what == "queue" || args.what == "peers" {
        prerequisites::for_java()?;
        prerequisites::for_go()?;
    }
    let built = Binaries::measured_by("measure")?;
    let mut measure = built.harness("measure")?;
    measure.arg(&args.what).args(&args.rest);
    run(measure, "the measurement")
}

/// `cargo xtask full-year`.
pub(crate) fn full_year(args: &FullYearArgs) -> Result<()> {
    prerequisites::for_build()?;
    let built = Binaries::for_tests()?;
    let mut year = built.harness("full-year")?;
    year.arg(&args.file).args(&args.rest);
    run(year, "the full-year run")
}

#[derive(Clone, Copy)]
pub(crate) enum Profile {
    /// The profile for tests.
    Dev,
    /// The profile of the program that is installed, shipped and measured.
    Release,
}

impl Profile {
    /// Returns the profile's name in cargo.
    fn name(self) -> &'static str {
        match self {
            Self::Dev => "dev",
            Self::Release => "release",
        }
    }

    /// Prints the profile and the duration of a first build.
    pub(crate) fn announce(self) {
        let name = match self {
            Self::Dev => "the dev profile, for tests",
            Self::Release => "release, as `cargo build --release` does",
        };
        eprintln!("building tidelog ({name}); {FIRST_BUILD}");
    }
}

/// Private copies of the built programs. Another checkout may overwrite a shared build folder while
/// they run.
pub(crate) struct Binaries {
    folder: PathBuf,
}

impl Binaries {
    /// Builds the product, the whole harness and the client's examples, for tests. Without the
    /// examples, dependencies would get other features, and everything would be compiled twice.
    pub(crate) fn for_tests() -> Result<Self> {
        Profile::Dev.announce();
        Self::build_programs(&[&["--bins"], &FOR_TESTS[..], &EXAMPLES[..]].concat())
    }

    /// Builds the product as it is shipped, and one program of the harness.
    pub(crate) fn measured_by(program: &str) -> Result<Self> {
        let profile = Profile::Release;
        let built = Self::product(profile)?;
        eprintln!("building the program that runs it: {program}");
        let harness = ["--bin", program, "--package", "tidelog-tests"];
        // It makes some of the load, so it is optimised, unlike the demo in the same package.
        let optimised = ["--config", "profile.release.package.tidelog-tests.opt-level=3"];
        built.add_programs(&[&harness[..], &optimised, &["--profile", profile.name()]].concat())?;
        Ok(built)
    }

    /// Builds only the product. For [`Profile::Release`] this equals `cargo build --release`, so
    /// the two share their build artifacts. If other packages were built too, dependencies would
    /// get their features and be recompiled.
    pub(crate) fn product(profile: Profile) -> Result<Self> {
        profile.announce();
        Self::build_programs(&["--bins", "--package", "tidelog", "--profile", profile.name()])
    }

    /// Builds the programs that these `cargo build` arguments select.
    pub(crate) fn build_programs(words: &[&str]) -> Result<Self> {
        let folder = std::env::temp_dir().join(format!("tidelog-xtask-{}", std::process::id()));
        std::fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
        let built = Self { folder };
        built.add_programs(words)?;
        Ok(built)
    }

    fn add_programs(&self, words: &[&str]) -> Result<()> {
        let mut cargo = cargo_command()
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

    /// Returns the folder with the copies.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the path of a program's copy.
    pub(crate) fn binary(&self, name: &str) -> Result<PathBuf> {
        let path = self.folder.join(name);
        if !path.exists() {
            bail!("the build made no program named {name}");
        }
        Ok(path)
    }

    /// Returns a command for a harness program. Its environment names the product's binary, and the
    /// folder in which cargo's tests cache their artifacts.
    pub(crate) fn harness(&self, name: &str) -> Result<Command> {
        let mut command = Command::new(self.binary(name)?);
        command.env("TIDELOG_BIN", self.binary("tidelog")?);
        command.env("TIDELOG_SCRATCH", build_folder().join("tmp"));
        Ok(command)
    }
}

impl Drop for Binaries {
    fn drop(&mut self) {
        // Leftovers are in the temporary folder, which the system cleans up.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// Returns a command for cargo, without the variables that `cargo run` set for xtask. The build
/// script of `ring` watches them, so each change between `cargo test` and `cargo xtask` would
/// recompile it and everything above it.
pub(crate) fn cargo_command() -> Command {
    let mut command = Command::new(env!("CARGO"));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs cargo with arguments and environment.
pub(crate) fn cargo(args: &[&str], env: &[(&str, &str)]) -> Result<()> {
    let mut command = cargo_command();
    command.args(args).envs(env.iter().copied());
    run(command, &format!("cargo {}", args.join(" ")))
}

/// Runs a command to completion. A failed exit status is an error.
pub(crate) fn run(mut command: Command, what: &str) -> Result<()> {
    let status = command.status().with_context(|| format!("starting {what}"))?;
    if !status.success() {
        bail!("{what} failed ({status})");
    }
    Ok(())
}

/// Returns a program's standard output. A failed exit status is an error.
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
