//! The earlier points that stay, and going back to one.

use tidelog_cluster::configs::TopicConfigs;

use super::*;
use crate::points::{KeepRule, history, verify};

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);

impl World {
    fn with_history() -> (Self, TopicIdPartition) {
        let (mut world, id) = Self::begun();
        world.settings.keeping = KeepRule::new(MINUTE, DAY);
        (world, id)
    }

    /// Lets a minute pass, writes a point and sweeps. Returns the point's time.
    fn minute(&self, sweeper: &mut Sweeper) -> i64 {
        self.now.set(self.now() + MINUTE);
        let cut_ms = self.round().cut_ms;
        done(sweeper.sweep(self, self.newest()));
        assert_eq!(self.image().bucket.sweep.error, None);
        cut_ms
    }

    fn at(&self, at_ms: i64) -> Result<Source, FindError> {
        done(find(
            self,
            Query {
                at_ms: Some(at_ms),
                ..Query::default()
            },
        ))
    }

    /// Returns the offsets of the segments, and those that come to the disk. Nothing may be lost.
    fn offsets_at(&self, at_ms: i64, id: TopicIdPartition) -> Vec<u64> {
        let (point, mut log) = (self.at(at_ms).unwrap().chosen.point, Vec::new());
        assert_eq!(done(verify::read_all(self, &point, id, &|_| ())).unwrap(), []);
        assert_eq!(done(restore::log(self, &point, id, &mut log)).unwrap().lost, []);
        let archive = point.rows[&id].archive;
        (archive.start.0..archive.end.0)
            .chain(log.iter().map(|batch| batch.base_offset.0))
            .collect()
    }

    fn forgo_erasure(&self, id: TopicIdPartition) {
        let name = self.image().topic(id.topic_id).unwrap().name.clone();
        let configs = [("erase.on.delete".to_owned(), "false".to_owned())].into();
        self.change(&[Change::Topic {
            topic_id: id.topic_id,
            name,
            configs: TopicConfigs::validated(configs, false, self.image().feature_level).unwrap(),
            deletion: None,
            creator: None,
        }]);
    }

    fn packed_batches(&self) -> usize {
        let count = |object: &Object| match object {
            Object::Pack(pieces) => pieces.iter().map(|(_, batches)| batches.len()).sum(),
            _ => 0,
        };
        self.objects.borrow().values().map(count).sum()
    }
}

#[test]
fn r37_history_has_each_minute_of_an_hour_and_each_hour_of_a_day() {
    let ((world, _), mut sweeper) = (World::with_history(), Sweeper::default());
    let now_ms = (0..30 * 60).map(|_| world.minute(&mut sweeper)).last().unwrap();
    let behind = |minutes: i64| {
        let at_ms = now_ms - minutes * 60_000;
        world
            .at(at_ms)
            .map(|source| (at_ms - source.chosen.point.cut_ms) / 60_000)
    };
    assert!((0..60).all(|minutes| behind(minutes) == Ok(0)));
    assert_eq!(
        (60..=24 * 60).map(|minutes| behind(minutes).unwrap()).max(),
        Some(59)
    );
    assert_eq!(behind(26 * 60), Err(FindError::TooEarly));
    let points = world
        .names()
        .into_iter()
        .filter(|name| matches!(name, ObjectName::Point { .. }));
    assert!((84..=87).contains(&points.count()));
}

#[test]
fn r37_neither_a_stop_nor_a_wrong_clock_ends_the_history() {
    let ((world, id), mut sweeper) = (World::with_history(), Sweeper::default());
    let before_ms = world.minute(&mut sweeper);
    world.set_log(id, 5..6, 0);
    world.now.set(30 * DAY);
    for _ in 0..3 {
        world.minute(&mut sweeper);
    }
    assert_eq!(world.offsets_at(before_ms, id), [0, 1, 2, 3, 4]);
}

#[test]
fn b6_deleted_records_stay_until_their_last_point_goes() {
    let ((mut world, id), mut sweeper) = (World::with_history(), Sweeper::default());
    world.settings.keeping = KeepRule::new(MINUTE, 20 * MINUTE);
    let archive = world.upload(id, 3);
    world.commit(id, archive);
    world.set_log(id, 0..5, 0);
    let before_ms = world.minute(&mut sweeper);
    world.commit(
        id,
        Archive {
            start: Offset(3),
            ..archive
        },
    );
    world.set_log(id, 3..5, 0);
    for _ in 0..19 {
        world.minute(&mut sweeper);
        assert_eq!(world.offsets_at(before_ms, id), [0, 1, 2, 3, 4]);
    }
    for _ in 0..3 {
        world.minute(&mut sweeper);
    }
    assert_eq!(
        (world.at(before_ms).err(), world.segment_ends()),
        (Some(FindError::TooEarly), vec![])
    );
}

#[test]
fn b5_erasure_takes_only_its_own_topic_out_of_the_history() {
    let ((world, _), mut sweeper) = (World::with_history(), Sweeper::default());
    let (secret, deleted, kept) = (
        world.topic("secret", 100),
        world.topic("deleted", 2),
        world.topic("kept", 3),
    );
    world.forgo_erasure(deleted);
    let before_ms = world.minute(&mut sweeper);
    world.purge(secret);
    world.purge(deleted);
    world.set_log(kept, 3..4, 0);
    for _ in 0..2 {
        world.minute(&mut sweeper);
    }
    assert_eq!(world.image().bucket.unerased_partitions(), 0);
    assert!(world.packed_batches() < 100);
    let source = world.at(before_ms).unwrap();
    assert_eq!(source.chosen.erased, [secret.topic_id].into());
    let all = done(history::kept(&world, source.latest.0, &source.latest.1)).unwrap();
    let shown = history::describe(&source.latest.1.history, &all);
    assert_eq!(
        shown
            .iter()
            .find(|point| point.time_ms == before_ms)
            .unwrap()
            .erased_topics,
        1
    );
    let offsets = [secret, deleted, kept].map(|id| world.offsets_at(before_ms, id));
    assert_eq!(offsets, [vec![], vec![0, 1], vec![0, 1, 2]]);
}

#[test]
fn r38_cluster_that_went_back_keeps_the_later_points() {
    let ((world, id), mut sweeper) = (World::with_history(), Sweeper::default());
    let early_ms = world.minute(&mut sweeper);
    world.set_log(id, 0..9, 0);
    world.commit(id, world.upload(id, 7));
    let later = world.topic("later", 2);
    let late_ms = world.minute(&mut sweeper);
    let mut new = world.successor(&done(take_over(&world, world.at(early_ms).unwrap())).unwrap());
    (new.settings.keeping, sweeper) = (world.settings.keeping, Sweeper::default());
    new.now.set(world.now());
    assert!(new.image().bucket.retention_rests);
    let now_ms = (0..90).map(|_| new.minute(&mut sweeper)).last().unwrap();
    assert_eq!(new.offsets_at(now_ms, id), [0, 1, 2, 3, 4]);
    assert_eq!(new.offsets_at(late_ms, id), (0..9).collect::<Vec<_>>());
    assert_eq!(new.offsets_at(late_ms, later), [0, 1]);
}

#[test]
fn r38_only_the_last_of_two_restores_begins() {
    let ((world, _), mut sweeper) = (World::with_history(), Sweeper::default());
    let times = [(); 2].map(|()| world.minute(&mut sweeper));
    let sources = times.map(|ms| done(take_over(&world, world.at(ms).unwrap())).unwrap());
    let results = sources.map(|source| done(round(&world.successor(&source))));
    assert_eq!(results, [Err(Stop::Successor.into()), Ok(())]);
}

#[test]
fn r38_claim_after_a_rollback_keeps_the_newer_point() {
    let ((world, id), mut sweeper) = (World::with_history(), Sweeper::default());
    world.minute(&mut sweeper);
    let old = world.image.borrow().clone();
    world.set_log(id, 0..9, 0);
    let newer_ms = world.minute(&mut sweeper);
    world.image.replace(old);
    world.set_log(id, 0..5, 0);
    assert_eq!(done(round(&world)), Err(Stop::ForeignPoint.into()));
    done(world.propose(done(claim(&world)).unwrap().unwrap())).unwrap();
    assert!(world.image().bucket.awaits_audit());
    for _ in 0..90 {
        world.minute(&mut sweeper);
    }
    assert!(!world.image().bucket.awaits_audit());
    assert_eq!(world.offsets_at(newer_ms, id), (0..9).collect::<Vec<_>>());
}

#[test]
fn lost_segment_is_one_fault_and_hides_no_other() {
    let (world, id) = World::with_history();
    world.set_log(id, 0..10, 0);
    for end in 1..=9 {
        world.commit(id, world.upload(id, end));
    }
    world.set_log(id, 0..10, 0);
    let (point, all) = (world.round(), world.objects.borrow().clone());
    for lost in 1..=9 {
        world.objects.replace(all.clone());
        let is_lost = |name: &ObjectName| matches!(name, ObjectName::Segment(_, name) if name.end.0 == lost);
        world.objects.borrow_mut().retain(|name, _| !is_lost(name));
        let reads = std::cell::Cell::new(0);
        let faults = done(verify::read_all(&world, &point, id, &|_| {
            reads.set(reads.get() + 1);
        }))
        .unwrap();
        assert_eq!(
            (faults.len(), reads.get()),
            (1, 8 + point.rows[&id].pieces.len()),
            "segment {lost}"
        );
        assert_eq!(done(verify::incomplete(&world, &point)).unwrap(), [id]);
    }
}
