use proptest::prelude::*;
use tidelog_record::Batch;

use super::*;
use crate::rewrite::tests::batch;

const SECOND: Duration = Duration::from_secs(1);

/// One partition at both sides, and a lane. Each batch of the source has three offsets.
struct World {
    source: Range<u64>,
    /// The first offset of an open transaction.
    open: Option<u64>,
    /// The number of offsets at the end that no fetch returns.
    hidden: u64,
    copy: Stretch,
    own: Progress,
    fetched: Option<Stretch>,
    now: Instant,
}

fn progress(caught_up: Instant) -> Progress {
    let id = TopicId::from_slice(&[1; 16]).unwrap();
    Progress {
        limit: u64::MAX,
        is_compacted: false,
        ..Progress::new(id, id, caught_up)
    }
}

impl World {
    fn new(source: Range<u64>) -> Self {
        let now = Instant::now();
        let mut world = Self {
            source,
            open: None,
            hidden: 0,
            copy: Stretch::at(0),
            own: progress(now),
            fetched: None,
            now,
        };
        world.round();
        world
    }

    fn round(&mut self) {
        self.own.set_offsets(self.source.clone(), self.now);
    }

    fn append(&mut self, batches: Vec<Batch>) -> Result<u64> {
        for batch in batches {
            anyhow::ensure!(batch.header().base_offset.0 == self.copy.end, "wrong offset");
            self.copy.end = batch.header().last_offset().0 + 1;
            self.copy.batches.push(batch);
        }
        Ok(self.copy.end)
    }

    fn fetch(&self, from: u64) -> Result<FetchResult, SourceError> {
        if !(self.source.start..=self.source.end).contains(&from) {
            return Err(SourceError::Refusal("Fetch", 1));
        }
        let stable = self.open.unwrap_or(self.source.end);
        let bases = (from / 3 * 3..stable - self.hidden).step_by(3).take(2);
        Ok(FetchResult {
            end: self.source.end,
            stable,
            aborted: Vec::new(),
            batches: bases.flat_map(|base| batch(base, 0, 7)).collect(),
        })
    }

    fn turn(&mut self, loses_response: bool) {
        self.now += SECOND;
        let Step { append, read, fetch } = self.own.plan(self.fetched.take(), self.now);
        if let Some((stretch, note)) = append {
            let result = self.append(stretch.batches);
            self.own.appended(
                note,
                if loses_response {
                    Err(anyhow!("timeout"))
                } else {
                    result
                },
                self.now,
            );
        }
        if let Some(window) = read {
            self.own.was_read(
                &window,
                self.copy.digests(window.end).map(|all| (0, all)),
                self.now,
            );
        }
        if let Some(from) = fetch {
            self.fetched = self
                .own
                .fetched(from, (self.fetch(from), true), (self.now, self.now));
        }
    }

    fn run(&mut self, seconds: usize) -> &str {
        (0..seconds).for_each(|_| self.turn(false));
        self.own.problem(self.now).unwrap_or_default()
    }

    fn offsets(&self) -> Vec<u64> {
        self.copy
            .digests(u64::MAX)
            .unwrap()
            .iter()
            .map(|one| one.offset)
            .collect()
    }
}

proptest! {
    #[test]
    fn each_record_is_copied_once_despite_restarts_and_lost_responses(actions in prop::collection::vec(0..8_u8, 0..150)) {
        let mut world = World::new(0..0);
        for action in actions {
            match action {
                0 => world.source.end = (world.source.end + 3).min(120),
                1 => world.round(),
                2 => (world.own, world.fetched) = (progress(world.now), None),
                _ => world.turn(action == 3),
            }
            prop_assert!(!world.own.has_reached(world.copy.end + 1));
        }
        world.round();
        prop_assert_eq!(world.run(60), "");
        prop_assert!(world.own.has_reached(world.source.end));
        prop_assert_eq!(world.offsets(), (0..world.source.end).filter(|offset| offset % 3 != 1).collect::<Vec<_>>());
    }
}

#[test]
fn gap_is_filled_only_after_it_is_counted() {
    let mut world = World::new(0..3);
    world.run(5);
    world.source = 9..12;
    world.round();
    world.run(5);
    assert_eq!((world.own.gap(world.now), world.copy.end), (Some(3..9), 3));
    world.own.skip_to(9);
    assert_eq!(world.run(5), "");
    assert_eq!(
        (world.own.gap(world.now), world.offsets()),
        (None, vec![0, 2, 9, 11])
    );
}

#[test]
fn pause_beyond_the_tombstones_time_stops_only_a_copy_that_is_behind() {
    for (end, problem) in [(3, ""), (6, LATE)] {
        let mut world = World::new(0..3);
        world.own.max_lag = Some(20 * SECOND);
        assert_eq!(world.run(60), "");
        (world.source.end, world.now) = (end, world.now + 21 * SECOND);
        assert_eq!(world.run(5), problem);
        assert_eq!(world.copy.end, 3);
    }
}

#[test]
fn open_transaction_is_reported_after_a_minute() {
    let mut world = World::new(0..6);
    world.open = Some(3);
    assert_eq!(world.run(50), "");
    assert!(world.run(20).starts_with("a transaction is open at offset 3"));
    world.open = None;
    assert_eq!(world.run(10), "");
    assert!(world.own.has_reached(6));
}

#[test]
fn source_that_has_lost_its_tail_is_reported() {
    let mut world = World::new(0..12);
    world.run(10);
    world.source.end = 6;
    world.round();
    assert!(world.run(30).contains(DIVERGED));
    assert!(!world.own.has_reached(6));
}

#[test]
fn hidden_last_batch_is_passed_only_at_a_source_that_hides_it() {
    for hides in [false, true] {
        let mut world = World::new(0..9);
        (world.hidden, world.own.hides_last_batch, world.own.is_compacted) = (3, hides, true);
        world.run(4);
        assert_eq!(world.copy.end, 6);
        assert_eq!(world.run(30).is_empty(), hides);
        world.own.enter(Phase::Probe);
        world.run(30);
        assert_eq!(
            (world.own.has_reached(9), world.offsets()),
            (hides, vec![0, 2, 3, 5])
        );
    }
}
