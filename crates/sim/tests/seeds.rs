//! Runs a fixed range of seeds. They must pass, be deterministic, and reach the situations that the
//! simulation exists to test.

use tidelog_sim::report::{describe, run_seeds};
use tidelog_sim::{Options, RunStats, amqp_seed, bucket_seed, groups_seed, handlers_seed, run, with_twins};

/// Number of seeds in a test run. `cargo xtask sim` can run any number.
const SEEDS: u64 = 200;

#[test]
fn invariants_hold_and_coverage_is_reached() {
    let report = run_seeds(with_twins(0..SEEDS), 2, || (), |_| ());
    if let Some(failed) = &report.failed {
        panic!("{}", describe(failed, None));
    }
    assert_eq!(report.runs, 2 * SEEDS + 2 * (SEEDS / 4) + SEEDS / 2);
    let least = RunStats {
        events: 2_000_000,
        faults: 20 * SEEDS,
        operations: 500_000,
        acknowledged: 200_000,
        unknown: 400,
        duplicates: 2000,
        truncations: 300,
        rebuilds: 100,
        deferred_fetches: 500,
        leaderships: 3000,
        elected_from_elr: 300,
        joins: 4000,
        fencings: 1000,
        self_fencings: 100,
        forgeries: 3000,
        cut_logs: 300,
        metadata_leaders: 500,
        resignations: 20,
        unreachable_runs: 10,
        brokers_replaced: 15,
        marks: 100,
        severe_marks: 50,
        false_verdicts: 30,
        faults_during_marks: 200,
        shunned_leaders: 10,
        deposed_reads: 1,
        voters_replaced: 40,
        voter_changes: 30,
        brokers_removed: 20,
        coordinators: 1000,
        members_removed: 500,
        commits: 4000,
        zombie_commits: 30,
        finished_turns: 10_000,
        failed_turns: 500,
        lost_turns: 5,
        inherited_records: 200,
        under_min_isr: 1000,
        interrupted_coordinators: 200,
        cut_decisions: 50,
        slow_members: 50,
        deleted_groups: 2000,
        trims: 200,
        deletions: 100,
        expiries: 50,
        compacted_batches: 50_000,
        merged_batches: 1000,
        cut_batches: 1,
        trimmed_batches: 1,
        alterations: 50,
        restored_topics: 50,
        added_partitions: 50,
        moved_replicas: 200,
        held_copies: 1000,
        upgrades: 5,
        forgetful_disks: 20,
        deliveries: 50_000,
        redeliveries: 2000,
        stale_receipts: 500,
        resumed_streams: 150,
        dead_letters: 1000,
        redrives: 300,
        holds: 200,
        lost_records: 1000,
        rewinds: 5,
        full_lists: 10,
        queue_snapshots: 3000,
        duplicate_ids: 2000,
        recalled_ids: 5000,
        committed_transactions: 2500,
        aborted_transactions: 1000,
        timed_out_transactions: 100,
        confirms: 5000,
        nacks: 100,
        fan_outs: 2500,
        lost_attempts: 1000,
        bindings: 1000,
        closed_channels: 400,
        full_prefetches: 150,
        evictions: 200,
        expired_queues: 60,
        deleted_queues: 150,
        dropped_by_ttl: 1,
        dropped_by_length: 1,
        dropped_with_queue: 1,
        letters_after_deletion: 1,
        passed_brokers: 1,
        unclean_elections: 60,
        segments: 10_000,
        generations: 800,
        packs: 4000,
        lost_packs: 10,
        evicted_logs: 15_000,
        tail_starts: 250,
        reset_leaders: 5,
        cold_reads: 20_000,
        cold_queue_reads: 10_000,
        overtaken_reads: 30,
        cold_expiries: 2000,
        restores: 1500,
        restores_of_transactions: 500,
        restores_of_earlier_points: 500,
        editions: 50,
        rows_behind: 400,
        covered_rows: 60,
        held_markers: 80,
        swept_objects: 15_000,
        dropped_archives: 20,
        erasures: 15,
        failed_requests: 4000,
        late_edits: 80,
        foreign_clusters: 10,
        bucket_stops: 10,
        days: 6000,
        accounted_records: 100_000,
        beginnings: 1000,
        recreated_topics: 300,
        raised_offsets: 200,
        jumps: 40,
        expiries_without_room: 60,
        evicted_groups: 1000,
        recovery_ms: 1,
    };
    // Few runs have late edits, so further runs count for that figure alone.
    let more = run_seeds((SEEDS / 2..SEEDS * 3 / 4).map(bucket_seed), 2, || (), |_| ());
    if let Some(failed) = &more.failed {
        panic!("{}", describe(failed, None));
    }
    let mut seen = report.stats;
    seen.late_edits += more.stats.late_edits;
    let figures = seen.figures().into_iter().zip(least.figures());
    for ((what, seen), (_, least)) in figures {
        assert!(
            seen >= least,
            "{what}: {seen}, and {least} is the least:\n{}",
            report.figures()
        );
    }
}

#[test]
fn same_seed_gives_identical_history() {
    let options = Options {
        digest: true,
        ..Options::default()
    };
    let mut digests = Vec::new();
    for seed in (0..5)
        .chain([128])
        .chain([0, 1].map(amqp_seed))
        .chain([3, 13].map(bucket_seed))
        .chain([2, 3].map(groups_seed))
        .chain([0, 1].map(handlers_seed))
    {
        let (first, second) = (run(seed, options), run(seed, options));
        assert_eq!(first.digest, second.digest, "seed {seed}");
        assert_eq!(first.stats, second.stats, "seed {seed}");
        digests.push(first.digest);
    }
    digests.sort_unstable();
    digests.dedup();
    assert_eq!(digests.len(), 14, "different seeds give different histories");
}

/// This seed leaves its slow workers more records than they finish in one period of Q11.
#[test]
fn queue_that_keeps_its_pace_may_finish_a_long_backlog() {
    let verdict = run(53_095, Options::default());
    assert!(verdict.violation.is_none(), "{}", describe(&verdict, None));
}
