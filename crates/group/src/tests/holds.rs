//! The records that a coordinator's groups hold.

use super::positions::{DAY, level_7};
use super::*;

const NONE: u64 = Offset::MAX.0;

/// Returns what the recent, the monthly and all groups need in a partition.
fn needs(bench: &Bench, partition: TopicIdPartition) -> [u64; 3] {
    let needs = bench.coordinator.needs(partition, bench.now.wall_ms);
    [needs.recent.0, needs.monthly.0, needs.any.0]
}

#[test]
fn stopped_group_holds_less_after_a_week_and_nothing_after_five() {
    let mut bench = Bench::with_member();
    bench.commit(Some((1, 1)), &[("t1", 0, 7)]);
    bench.begin(1, 40);
    bench.stop_member();
    assert_eq!(
        [0, 1, 2].map(|index| needs(&bench, p(1, index))),
        [[7; 3], [40; 3], [0; 3]]
    );
    bench.pass(8 * DAY);
    assert_eq!(needs(&bench, p(1, 0)), [NONE, 7, 7]);
    bench.pass(28 * DAY);
    assert_eq!(needs(&bench, p(1, 0)), [NONE, NONE, 7]);
}

#[test]
fn group_that_never_commits_holds_no_retention() {
    let mut bench = Bench::with_member();
    bench.begin(0, 40);
    assert_eq!(needs(&bench, p(1, 0)), [NONE, NONE, 0]);
}

#[test]
fn member_holds_its_topics_however_long_the_cluster_was_stopped() {
    let mut bench = Bench::at_level_7(GroupConfig::default());
    bench.show(level_7(&[("t1", topic_id(1), 1), ("t2", topic_id(2), 1)]));
    bench.commit(None, &[("t1", 0, 7), ("t2", 0, 8)]);
    bench.join(1, join(1));
    bench.now.wall_ms += 40 * DAY.as_millis() as i64;
    bench.fail_over();
    assert_eq!(needs(&bench, p(1, 0)), [7; 3]);
    bench.run_due();
    assert_eq!(needs(&bench, p(1, 0)), [7; 3]);
    assert_eq!(
        needs(&bench, p(2, 0)),
        [NONE, NONE, 8],
        "it has dropped this topic"
    );
}

#[test]
fn standalone_consumer_holds_its_partitions_and_a_later_topic() {
    let mut bench = Bench::at_level_7(GroupConfig::default());
    bench.commit(None, &[("t1", 0, 7)]);
    assert_eq!(
        [0, 1].map(|index| needs(&bench, p(1, index))),
        [[7; 3], [NONE; 3]]
    );
    assert_eq!(needs(&bench, p(2, 0)), [0; 3], "this coordinator may be behind");
    bench.show(level_7(&[("t1", topic_id(2), 1)]));
    assert_eq!(needs(&bench, p(2, 0)), [0; 3]);
}

#[test]
fn no_more_gives_way_for_a_minute_unless_the_disk_goes_on_filling() {
    use crate::holds::{Disk, Pause};
    let disks = |free_bytes| {
        let disk = Disk {
            total_bytes: 1000,
            free_bytes,
            is_short: true,
        };
        [(tidelog_types::BrokerId::new(1).unwrap(), disk)].into()
    };
    let pause = Pause::begin(&disks(90), 0);
    let lasts = [(90, 59_000), (80, 1), (79, 1), (90, 60_000)];
    let lasts = lasts.map(|(free_bytes, now_ms)| pause.lasts(&disks(free_bytes), now_ms));
    assert_eq!(lasts, [true, true, false, false]);
}
