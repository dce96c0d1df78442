//! Turns the arguments of `cargo xtask test` into crates, targets and tests.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use clap::Args;

use super::changes;
use super::members::{self, Members};
use super::programs::Test;
use super::tiers::Tier;

#[derive(Args, Default)]
pub(super) struct Selection {
    /// Only the tests whose names contain one of these
    #[arg(value_name = "NAME", value_parser = name)]
    pub(super) names: Vec<String>,
    /// Only this crate, such as broker; repeatable
    #[arg(short, long = "package", value_name = "CRATE", conflicts_with = "changed")]
    packages: Vec<String>,
    /// Only the crates that differ from a commit, by default HEAD, and those that depend on them
    #[arg(long, value_name = "COMMIT", num_args = 0..=1, default_missing_value = "HEAD")]
    changed: Option<String>,
    /// Only this test program, such as smoke, cluster, interop, scenarios or seeds
    #[arg(long = "test", value_name = "PROGRAM")]
    program: Option<String>,
    /// Also the long tests, and those that need other languages, a browser, root or Docker
    #[arg(long)]
    all: bool,
    /// Only the tests that --all adds
    #[arg(long, conflicts_with = "all")]
    pub(super) rest: bool,
    /// Leave out the tests in xtask/slow-tests.txt
    #[arg(long)]
    pub(super) without_slow: bool,
}

fn name(text: &str) -> Result<String, &'static str> {
    if text.starts_with('-') {
        return Err("flags are not passed on to the tests; use --show-output for --nocapture");
    }
    Ok(text.to_owned())
}

impl Selection {
    pub(super) fn all() -> Self {
        Self {
            all: true,
            ..Self::default()
        }
    }

    /// Fails if no test was found, or none for one of the names.
    pub(super) fn check_found(&self, tests: &[Test], members: &Members) -> Result<()> {
        let hint = if self.has_rest() {
            ""
        } else {
            "; --all searches the long tests too"
        };
        for name in &self.names {
            let is_found = tests.iter().any(|test| test.name.contains(name));
            ensure!(is_found, "no selected test has {name:?} in its name{hint}");
        }
        if let (Some(program), []) = (&self.program, tests) {
            let targets = members.values().flat_map(|member| &member.targets);
            let known: Vec<_> = targets
                .filter_map(|target| target.strip_prefix("--test="))
                .collect();
            bail!("the selected crates have no tests in a program {program:?}; their programs are {known:?}");
        }
        ensure!(!tests.is_empty(), "the arguments select no test{hint}");
        Ok(())
    }

    pub(super) fn crates(&self, members: &Members) -> Result<BTreeSet<String>> {
        match &self.changed {
            Some(commit) => changes::reached_since(members, commit),
            None if self.packages.is_empty() => Ok(members.keys().cloned().collect()),
            None => self
                .packages
                .iter()
                .map(|name| members::find(members, name))
                .collect(),
        }
    }

    /// True if nothing but tiers limits the tests.
    pub(super) fn is_whole(&self) -> bool {
        self.names.is_empty() && self.packages.is_empty() && self.changed.is_none() && self.program.is_none()
    }

    /// True if tests beyond [`Tier::Basic`] may run.
    pub(super) fn has_rest(&self) -> bool {
        self.all || self.rest || self.program.is_some()
    }

    /// True if this target of a crate may hold selected tests.
    pub(super) fn builds(&self, target: &str, tier: Tier) -> bool {
        match &self.program {
            Some(program) => target.strip_prefix("--test=") == Some(program),
            None => tier == Tier::Basic || self.has_rest(),
        }
    }

    pub(super) fn runs(&self, test: &Test) -> bool {
        let is_in_tier = if test.tier == Tier::Basic {
            !self.rest
        } else {
            self.has_rest()
        };
        is_in_tier && (self.names.is_empty() || self.names.iter().any(|name| test.name.contains(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_or_unknown_name_is_refused() {
        assert!(name("--skip").is_err());
        let selection = Selection {
            names: vec![name("epohc").unwrap()],
            ..Selection::default()
        };
        let error = selection.check_found(&[], &Members::new()).unwrap_err();
        assert!(error.to_string().contains("\"epohc\""), "{error}");
    }

    #[test]
    fn plain_run_and_rest_have_each_test_of_all_once() {
        for tier in [Tier::Basic, Tier::Long, Tier::Interop, Tier::Docker] {
            let test = Test {
                program: "a".into(),
                folder: "a".into(),
                target: "--lib".into(),
                name: "a".into(),
                tier,
            };
            let has = |all, rest| {
                let selection = Selection {
                    all,
                    rest,
                    ..Selection::default()
                };
                selection.builds(&test.target, tier) && selection.runs(&test)
            };
            assert!(has(true, false));
            assert_eq!(has(false, false), tier == Tier::Basic);
            assert_eq!(has(false, true), tier != Tier::Basic);
        }
    }
}
