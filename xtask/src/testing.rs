//! `cargo xtask test`: builds the selected tests, provides what they need, and runs them.

mod changes;
mod doc_tests;
mod load;
mod members;
mod needs;
mod pool;
mod programs;
mod report;
mod selection;
mod slow;
mod tiers;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::num::NonZeroUsize;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::Args;

use crate::progress::{minutes, timed};
use crate::{features, image, prerequisites};
use members::{Members, SIMULATION};
use programs::Test;
use selection::Selection;
use slow::SlowTests;
use tiers::Tier;

/// The crate that defines mutants and crash points. It has no tests that use them.
const SWITCHES: &str = "tidelog-types";

#[derive(Args)]
pub(crate) struct TestArgs {
    #[command(flatten)]
    selection: Selection,
    /// Print the names of the tests, and run none
    #[arg(long)]
    list: bool,
    /// Also print the output of the tests that pass
    #[arg(long, alias = "nocapture")]
    show_output: bool,
    /// Run this many tests at once; by default one for each core, and more while cores are idle
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
}

/// `cargo xtask test`.
pub(crate) fn test(args: &TestArgs) -> Result<()> {
    let (selection, begun) = (&args.selection, Instant::now());
    let mut members = members::read()?;
    let crates = selection.crates(&members)?;
    members.retain(|name, _| crates.contains(name));
    if members.is_empty() {
        eprintln!("test: no crate has changed");
        return Ok(());
    }
    prerequisites::for_build()?;
    let slow = if selection.without_slow {
        SlowTests::read()?
    } else {
        SlowTests::default()
    };
    members.retain(|_, member| !slow.has_suite(&member.folder));
    let mut tests = timed("building the tests", || {
        ordinary_tests(&members, selection, &slow)
    })?;
    if args.list {
        tests.extend(tests_with_own_builds(&members, selection, &slow)?);
        // The reader may stop early, as `head` does.
        let _ = tests
            .iter()
            .try_for_each(|test| writeln!(std::io::stdout(), "{test}"));
        return Ok(());
    }
    let lacks_docker = tests.iter().any(|test| test.tier == Tier::Docker) && !image::has_engine();
    if lacks_docker {
        eprintln!("test: no Docker engine answers, so the tests in containers are left out");
        tests.retain(|test| test.tier != Tier::Docker);
    }
    let built = needs::programs(&tests)?;
    // Tools and images mostly wait for downloads, so the compiler works meanwhile.
    let (environment, more) = std::thread::scope(|scope| {
        let environment = scope.spawn(|| {
            timed("preparing tools and images", || {
                needs::environment(&tests, built.as_ref())
            })
        });
        let more = tests_with_own_builds(&members, selection, &slow);
        (environment.join().expect("the preparation does not panic"), more)
    });
    tests.extend(more?);
    selection.check_found(&tests, &members)?;
    let left_out = left_out(selection, lacks_docker);

    // The longest tiers come first, so that no long test runs alone at the end.
    tests.sort_by_key(|test| {
        (
            // Containers and browsers take turns, so they should not start together.
            test.tier != Tier::Interop,
            test.tier,
            !test.starts_brokers(),
            test.folder.clone(),
            test.target.clone(),
        )
    });
    let mut outcomes = timed("running the tests", || {
        pool::run(&tests, &environment?, args.jobs.map(usize::from))
    })?;
    for outcome in outcomes
        .iter()
        .filter(|outcome| args.show_output && outcome.passed)
    {
        println!("{}\n", outcome.output);
    }
    report::times(&mut outcomes, selection.is_whole())?;
    report::verdict(&outcomes)?;
    if selection.names.is_empty() && selection.builds("--doc", Tier::Long) {
        timed("the doc tests", || doc_tests::run(&members))?;
    }
    eprintln!(
        "test: {} passed in {}. {left_out}",
        tests.len(),
        minutes(begun.elapsed())
    );
    Ok(())
}

/// `cargo xtask test --all`.
pub(crate) fn all() -> Result<()> {
    test(&TestArgs {
        selection: Selection::all(),
        list: false,
        show_output: false,
        jobs: None,
    })
}

/// Runs the tests within individual crates that must catch a mutant.
pub(crate) fn mutants_within_crates() -> Result<()> {
    let mut members = members::read()?;
    members.remove(SIMULATION);
    let tests = tests_with_feature(&members, "mutants", "mutant")?;
    report::verdict(&pool::run(&tests, &Vec::new(), None)?)
}

/// Builds the selected tests that have the common profile and features.
fn ordinary_tests(members: &Members, selection: &Selection, slow: &SlowTests) -> Result<Vec<Test>> {
    let mut words = BTreeSet::new();
    for (name, member) in members {
        for target in &member.targets {
            if selection.builds(target, Tier::of_program(&member.folder, target))
                && !slow.has_suite(slow::suite(&member.folder, target))
            {
                words.extend([format!("--package={name}"), target.clone()]);
            }
        }
    }
    let mut tests = build_together(words)?;
    if selection.is_whole() {
        let listed = SlowTests::read()?;
        listed.make_long(&mut tests);
        if selection.has_rest() {
            listed.check_known(&tests)?;
        }
    }
    tests.retain(|test| selection.runs(test) && !slow.has(test));
    Ok(tests)
}

/// Builds the selected seeds, which are optimised, and the crash points, which the shipped program
/// must not have.
fn tests_with_own_builds(members: &Members, selection: &Selection, slow: &SlowTests) -> Result<Vec<Test>> {
    let mut tests = Vec::new();
    if members.contains_key(SIMULATION)
        && selection.builds("--test=seeds", Tier::Long)
        && !slow.has_suite("seeds")
    {
        let seeds = ["--profile=sim", "--package", SIMULATION, "--test=seeds"];
        tests.extend(timed("building the seeds", || programs::build(&seeds))?);
    }
    if selection.builds("--lib", Tier::Long) && !slow.has_suite("failpoints") {
        tests.extend(timed("building the crash points", || {
            tests_with_feature(members, "failpoints", "crash")
        })?);
    }
    let tests = tests.into_iter().map(|test| Test {
        tier: Tier::Long,
        ..test
    });
    Ok(tests.filter(|test| selection.runs(test)).collect())
}

/// Builds the crates that have `feature`, with their mutants and crash points. Returns the tests
/// that have `word` in their names.
fn tests_with_feature(members: &Members, feature: &str, word: &str) -> Result<Vec<Test>> {
    let mut words = BTreeSet::new();
    for (name, member) in members
        .iter()
        .filter(|(name, member)| *name != SWITCHES && member.features.contains(feature))
    {
        let features = ["mutants", "failpoints"]
            .into_iter()
            .filter(|one| member.features.contains(*one));
        words.extend(features.map(|one| format!("--features={name}/{one}")));
        words.extend([format!("--package={name}"), "--lib".to_owned()]);
    }
    let has_crates = !words.is_empty();
    let mut tests = build_together(words)?;
    tests.retain(|test| test.name.contains(word));
    ensure!(
        !has_crates || !tests.is_empty(),
        "the crates with {feature} have no test named {word}"
    );
    Ok(tests)
}

/// Builds what these cargo arguments select, with the features of all other tests.
fn build_together(words: BTreeSet<String>) -> Result<Vec<Test>> {
    if words.is_empty() {
        return Ok(Vec::new());
    }
    let words: Vec<&str> = words
        .iter()
        .map(String::as_str)
        .chain([features::OF_TESTS])
        .collect();
    programs::build(&words)
}

/// Returns the sentence that names the tests that a run leaves out.
fn left_out(selection: &Selection, lacks_docker: bool) -> String {
    let rest = format!("{} (--all runs them)", tiers::REST);
    let slow = format!("the tests in {}", slow::LIST);
    let parts = [
        (
            !selection.is_whole(),
            "the tests that the arguments do not select (--all alone runs every test)",
        ),
        (selection.is_whole() && !selection.has_rest(), &rest),
        (selection.without_slow, &slow),
        (selection.rest, "the tests of a plain `cargo xtask test`"),
        (
            lacks_docker,
            "the compose files and the packages, because no Docker engine answers",
        ),
    ];
    let parts: Vec<&str> = parts
        .into_iter()
        .filter_map(|(applies, part)| applies.then_some(part))
        .collect();
    if parts.is_empty() {
        return "No test was left out.".to_owned();
    }
    format!("Left out: {}.", parts.join("; "))
}
