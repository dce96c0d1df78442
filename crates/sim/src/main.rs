//! `tidelog-sim` runs seeds and reports the results. It exits with code 1 if a run violates an
//! invariant.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use tidelog_sim::report::{Report, describe, run_seeds};
use tidelog_sim::{
    Options, amqp_seed, bucket_seed, groups_seed, handlers_seed, has_queues, has_sickness, has_transactions,
    run, with_twins,
};

/// Interval between progress reports.
const PROGRESS: Duration = Duration::from_secs(10);
/// The seeds that are run by default.
const SEEDS: Range<u64> = 0..200;
/// Number of seeds between two updates of the resume file.
const RESUME_STEP: u64 = 200;

/// Deterministic simulation of whole clusters.
#[derive(Debug, Parser)]
#[command(name = "tidelog-sim", version)]
struct Arguments {
    /// The seeds to run, excluding the upper bound. Default: 0..200, or 0..500 when searching for
    /// mutants
    #[arg(long, value_name = "A..B", value_parser = seeds)]
    seeds: Option<Range<u64>>,
    /// Run only this seed.
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run only those of the seeds that have queues. With --all-mutants, search only for the
    /// mutants of queues.
    #[arg(long, conflicts_with = "seed")]
    queues: bool,
    /// Run only the seeds that have transactions
    #[arg(long)]
    transactions: bool,
    /// Run only the seeds in which brokers fall sick
    #[arg(long, conflicts_with = "seed")]
    sickness: bool,
    /// Run only AMQP's runs with these numbers. Otherwise one follows every fourth seed
    #[arg(long, conflicts_with_all = ["seed", "queues", "transactions"])]
    amqp: bool,
    /// Run only the bucket's runs with these numbers. Otherwise one follows every second seed
    #[arg(long, conflicts_with_all = ["seed", "amqp"])]
    bucket: bool,
    /// Run only the groups' runs with these numbers. Otherwise one follows every seed
    #[arg(long, conflicts_with_all = ["seed", "amqp", "bucket", "queues", "transactions", "sickness"])]
    groups: bool,
    /// Run only the handlers' runs with these numbers. Otherwise one follows every fourth seed
    #[arg(long, conflicts_with_all = ["seed", "amqp", "bucket", "groups", "queues", "transactions", "sickness"])]
    handlers: bool,
    /// Print every event of the run.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Number of parallel runs.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// A file that holds the next seed to run. It is kept up to date, so that a long search can be
    /// resumed.
    #[arg(long, value_name = "FILE")]
    resume: Option<PathBuf>,
    /// Break this rule on purpose; only in a build with the feature `mutants`.
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Test every mutant. Exits with code 1 if one is not caught within the seeds.
    #[arg(long, conflicts_with_all = ["mutant", "seed"])]
    all_mutants: bool,
    /// Test every mutant with the seed known to catch it. Exits with code 1 if one is not caught.
    #[arg(long, conflicts_with_all = ["mutant", "seed", "seeds", "all_mutants"])]
    known_mutants: bool,
}

fn main() -> ExitCode {
    match begin(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("tidelog-sim: {error}");
            ExitCode::from(2)
        }
    }
}

fn begin(arguments: &Arguments) -> Result<bool, String> {
    if arguments.all_mutants {
        return mutants::hunt_all(arguments);
    }
    if arguments.known_mutants {
        return mutants::run_known();
    }
    let mutant = mutants::by_name(arguments.mutant.as_deref())?;
    let prepare = || mutants::switch(mutant);
    if let Some(seed) = arguments.seed {
        prepare();
        let options = Options {
            trace: arguments.trace,
            ..Options::default()
        };
        let mut report = Report::default();
        report.take(run(seed, options));
        return Ok(conclude(arguments, &report));
    }
    let seeds = resumed(arguments)?;
    let mut report = Report::default();
    let mut from = seeds.start;
    let step = if arguments.resume.is_some() {
        RESUME_STEP
    } else {
        u64::MAX
    };
    while from < seeds.end && report.failed.is_none() {
        let to = from.saturating_add(step).min(seeds.end);
        let last = std::sync::Mutex::new(Instant::now());
        let chosen = choose(arguments, from..to);
        let part = run_seeds(chosen, arguments.jobs, prepare, |report| show(report, &last));
        report.runs += part.runs;
        report.stats.add(&part.stats);
        report.elapsed += part.elapsed;
        report.failed = part.failed;
        from = to;
        if let (Some(file), None) = (&arguments.resume, &report.failed) {
            note(file, from)?;
        }
    }
    Ok(conclude(arguments, &report))
}

fn choose(arguments: &Arguments, seeds: Range<u64>) -> Box<dyn Iterator<Item = u64> + Send + '_> {
    let seeds = seeds.filter(|seed| !arguments.sickness || has_sickness(*seed));
    if arguments.amqp {
        Box::new(seeds.map(amqp_seed))
    } else if arguments.handlers {
        Box::new(seeds.map(handlers_seed))
    } else if arguments.groups {
        Box::new(seeds.map(groups_seed))
    } else if arguments.queues || arguments.transactions || arguments.bucket {
        let seeds = seeds.map(|seed| if arguments.bucket { bucket_seed(seed) } else { seed });
        Box::new(seeds.filter(|seed| {
            (!arguments.queues || has_queues(*seed)) && (!arguments.transactions || has_transactions(*seed))
        }))
    } else {
        Box::new(with_twins(seeds))
    }
}

/// Prints the result. Returns true if no run failed.
fn conclude(arguments: &Arguments, report: &Report) -> bool {
    let Some(failed) = &report.failed else {
        print!("{}", report.figures());
        if arguments.mutant.is_some() {
            println!("the mutant was not noticed");
        }
        return true;
    };
    print!("{}", describe(failed, arguments.mutant.as_deref()));
    print!("\n{}", report.figures());
    false
}

fn show(report: &Report, last: &std::sync::Mutex<Instant>) {
    if let Ok(mut last) = last.try_lock()
        && last.elapsed() >= PROGRESS
    {
        *last = Instant::now();
        let minutes = report.elapsed.as_secs_f64() / 60.0;
        let pace = report.runs as f64 / minutes;
        eprintln!("{} runs, {pace:.0} a minute", report.runs);
    }
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let (from, to) = text.split_once("..").ok_or("write seeds as A..B")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text:?}: {error}"));
    let range = number(from)?..number(to)?;
    if range.is_empty() {
        return Err(format!(
            "{text} are no seeds: the first must be lower than the last"
        ));
    }
    Ok(range)
}

/// Returns the seeds that remain to be run.
fn resumed(arguments: &Arguments) -> Result<Range<u64>, String> {
    let seeds = arguments.seeds.clone().unwrap_or(SEEDS);
    let Some(file) = arguments.resume.as_deref().filter(|file| file.exists()) else {
        return Ok(seeds);
    };
    let text = std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
    let next: u64 = text
        .trim()
        .parse()
        .map_err(|error| format!("{} holds no seed: {error}", file.display()))?;
    Ok(next.clamp(seeds.start, seeds.end)..seeds.end)
}

fn note(file: &Path, next: u64) -> Result<(), String> {
    std::fs::write(file, format!("{next}\n")).map_err(|error| format!("{}: {error}", file.display()))
}

#[cfg(not(feature = "mutants"))]
mod mutants {
    use super::Arguments;

    const MISSING: &str = "this build has no mutants: build it with --features mutants";

    pub(crate) fn by_name(name: Option<&str>) -> Result<Option<()>, String> {
        match name {
            Some(_) => Err(MISSING.to_owned()),
            None => Ok(None),
        }
    }

    pub(crate) fn switch(_mutant: Option<()>) {}

    pub(crate) fn hunt_all(_arguments: &Arguments) -> Result<bool, String> {
        Err(MISSING.to_owned())
    }

    pub(crate) fn run_known() -> Result<bool, String> {
        Err(MISSING.to_owned())
    }
}

#[cfg(feature = "mutants")]
mod mutants {
    use std::ops::Range;

    use tidelog_sim::known::{
        KNOWN, OF_BUCKET, OF_GROUPS, OF_HANDLERS, OF_TRANSACTIONS, can_catch, line, needs_amqp, needs_queues,
        own, simulated, table,
    };
    use tidelog_sim::report::run_seeds;
    use tidelog_sim::{FailureKind, Options, amqp_seed, bucket_seed, groups_seed, handlers_seed, run};
    use tidelog_types::mutant::{Mutant, switch_here};

    use super::Arguments;

    /// Every mutant must be caught within these seeds.
    const SEEDS: Range<u64> = 0..500;

    pub(crate) fn by_name(name: Option<&str>) -> Result<Option<Mutant>, String> {
        let Some(name) = name else { return Ok(None) };
        let names = || Mutant::ALL.map(Mutant::name).join(", ");
        let known = Mutant::by_name(name);
        known
            .map(Some)
            .ok_or_else(|| format!("no mutant is named {name}; there are {}", names()))
    }

    pub(crate) fn switch(mutant: Option<Mutant>) {
        switch_here(mutant);
    }

    /// Runs each mutant's known seed, and checks that the same invariant still catches it.
    pub(crate) fn run_known() -> Result<bool, String> {
        let mut all_noticed = true;
        for (mutant, seed, known) in KNOWN {
            switch_here(Some(mutant));
            let violation = run(seed, Options::default()).violation;
            switch_here(None);
            let name = mutant.name();
            let broken = violation.map(|violation| violation.broken);
            let found = broken.map_or_else(|| "NOT NOTICED".to_owned(), |broken| broken.to_string());
            if broken == Some(known) {
                println!("{name:<40} seed {seed:<6} {found}");
            } else {
                all_noticed = false;
                println!(
                    "{name:<40} seed {seed:<6} {found}, and {known} is known: look again with --all-mutants"
                );
            }
        }
        if !simulated().eq(KNOWN.map(|(mutant, ..)| mutant)) {
            return Err("not every mutant has its known seed: find them with --all-mutants".to_owned());
        }
        Ok(all_noticed)
    }

    /// Searches for the first seed that catches each mutant, and prints the resulting tables.
    pub(crate) fn hunt_all(arguments: &Arguments) -> Result<bool, String> {
        if arguments.jobs == 0 {
            return Err("--jobs 0 runs nothing".to_owned());
        }
        let mut all_noticed = true;
        let mut found = Vec::new();
        let is_chosen = |mutant: &Mutant| {
            (!arguments.queues || needs_queues(*mutant))
                && (!arguments.transactions || OF_TRANSACTIONS.contains(mutant))
                && (!arguments.amqp || needs_amqp(*mutant))
                && (!arguments.bucket || OF_BUCKET.contains(mutant))
                && (!arguments.groups || OF_GROUPS.contains(mutant))
                && (!arguments.handlers || OF_HANDLERS.contains(mutant))
        };
        for mutant in simulated().filter(is_chosen) {
            let seeds = arguments.seeds.clone().unwrap_or(SEEDS);
            let name = mutant.name();
            if let Some((seed, broken)) = hunt(mutant, seeds, arguments.jobs) {
                eprintln!("{name:<40} seed {seed:<6} {broken}");
                found.push((mutant, seed, broken));
            } else {
                all_noticed = false;
                eprintln!("{name:<40} NOT NOTICED");
            }
        }
        for (mutant, seed, broken) in &found {
            println!("{}", line(*mutant, *seed, *broken));
        }
        print!("\n{}", table(&found));
        Ok(all_noticed)
    }

    /// Returns the first seed that catches a mutant, and the resulting failure. If `own` requires a
    /// particular invariant for the mutant, only a violation of that invariant counts.
    fn hunt(mutant: Mutant, mut seeds: Range<u64>, jobs: usize) -> Option<(u64, FailureKind)> {
        if needs_amqp(mutant) {
            seeds = amqp_seed(seeds.start)..amqp_seed(seeds.end);
        } else if OF_BUCKET.contains(&mutant) {
            seeds = bucket_seed(seeds.start)..bucket_seed(seeds.end);
        } else if OF_GROUPS.contains(&mutant) {
            seeds = groups_seed(seeds.start)..groups_seed(seeds.end);
        } else if OF_HANDLERS.contains(&mutant) {
            seeds = handlers_seed(seeds.start)..handlers_seed(seeds.end);
        }
        while !seeds.is_empty() {
            let chosen = seeds.clone().filter(|seed| can_catch(*seed, mutant));
            let report = run_seeds(chosen, jobs, || switch_here(Some(mutant)), |_| ());
            switch_here(None);
            let failed = report.failed?;
            let broken = failed.violation?.broken;
            if own(mutant).is_none_or(|invariant| broken == FailureKind::Invariant(invariant)) {
                return Some((failed.seed, broken));
            }
            seeds.start = failed.seed + 1;
        }
        None
    }
}
