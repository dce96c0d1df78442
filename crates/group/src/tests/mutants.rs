//! Mutation testing: checks that random schedules catch a deliberately broken rule.

use std::fmt::Debug;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};
use tidelog_types::mutant::{Mutant, switch_here};

/// Asserts that, with `mutant` enabled, at least one of 1,000 random schedules fails with a message
/// that names `invariant`.
pub(super) fn assert_caught<S: Debug>(
    mutant: Mutant,
    invariant: &str,
    step: impl Strategy<Value = S>,
    run: impl Fn(&[S]),
) {
    switch_here(Some(mutant));
    let config = Config {
        failure_persistence: None,
        ..Config::with_cases(1_000)
    };
    let random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut runner = TestRunner::new_with_rng(config, random);
    let outcome = runner.run(&prop::collection::vec(step, 1..150), |steps| {
        run(&steps);
        Ok(())
    });
    switch_here(None);
    let Err(TestError::Fail(reason, _)) = outcome else {
        panic!("nobody noticed {mutant:?}: {outcome:?}")
    };
    assert!(reason.message().contains(invariant), "{mutant:?}: {reason}");
}
