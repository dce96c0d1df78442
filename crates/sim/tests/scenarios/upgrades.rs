//! Rolling upgrade scenarios.

use tidelog_sim::{FeatureLevel, Scenario};

use crate::seconds;

/// LC17: a broker of an older version never receives a metadata command that it does not know. The
/// simulation checks this for every applied command.
#[test]
pub(crate) fn upgrade_is_reversible_until_all_brokers_upgraded() {
    let (old, new) = (FeatureLevel::FIRST, FeatureLevel::NEWEST);
    let mut cluster = Scenario::of_brokers(3).topic(1, 3).of_the_first_level().build();
    cluster.produce("a").is_acknowledged();
    let brokers = cluster.brokers();
    for (broker, level) in [(0, new), (1, new), (0, old), (0, new)] {
        cluster.replace_program(brokers[broker], level);
        cluster.until(|now| !now.is_fenced(brokers[broker]));
        cluster.pass(seconds(1));
        cluster.finalize();
        cluster.request_topic_deletion();
        cluster.pass(seconds(1));
        assert_eq!(cluster.feature_level(), Some(old), "broker 3 speaks no other");
        assert_eq!(cluster.read_all(), ["a"], "what needs the new level is refused");
    }
    cluster.replace_program(brokers[2], new);
    cluster.finalize_and_wait();
    cluster.delete_topic();
    cluster.restore_topic();
    assert_eq!(cluster.read_all(), ["a"]);
    cluster.ends_well();
}
