//! Checks that the simulation catches every mutant. Runs only in builds with the `mutants` feature.

#![cfg(feature = "mutants")]

use tidelog_sim::known::{KNOWN, simulated};
use tidelog_sim::{Options, run};
use tidelog_types::mutant::switch_here;

#[test]
fn every_mutant_is_caught_by_known_seed() {
    assert!(
        simulated().eq(KNOWN.map(|(mutant, ..)| mutant)),
        "each has its known seed"
    );
    for (mutant, seed, known) in KNOWN {
        switch_here(Some(mutant));
        let violation = run(seed, Options::default()).violation;
        switch_here(None);
        let broken = violation.map(|violation| violation.broken);
        assert_eq!(broken, Some(known), "{} in seed {seed}", mutant.name());
    }
}
