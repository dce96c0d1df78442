mod history;
mod world;

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::bucket::{Lag, PointName, RoundStep, Stop};
use tidelog_cluster::command::DeleteTopic;
use tidelog_cluster::recovery::{Survivors, recover};
use tidelog_cluster::security::{Entry, Quota};
use tidelog_cluster::{Change, Command};
use tidelog_replica::ProducerTable;
use tidelog_types::archive::Archive;
use tidelog_types::{
    BatchInfo, BatchKind, Offset, ProducerEpoch, ProducerId, ProducerStamp, ProducerState, Sequence,
    TopicIdPartition, TopicName,
};

use self::world::{Object, World, batches, done};
use super::claim::own_folders;
use super::find::{FindError, Query, Source, find, take_over};
use super::host::take_step;
use super::restore::{self, Chunk, Sink};
use super::round::round;
use super::sweep::{LATE_ROUNDS, Sweeper};
use super::{Call, Host as _, Logs as _, Point, Stage, Store as _, claim};
use crate::objects::{BucketError, ObjectName};

impl Sink<BatchInfo> for Vec<BatchInfo> {
    type Error = BucketError;

    async fn reset(&mut self, _: Offset, _: Vec<ProducerState>) -> Result<(), BucketError> {
        self.clear();
        Ok(())
    }

    async fn append(&mut self, chunk: Chunk<BatchInfo>) -> Result<(), BucketError> {
        self.extend(chunk.batches.into_iter().map(|(info, _)| info));
        Ok(())
    }
}

impl World {
    /// Returns a cluster whose newest point has five records of one topic.
    fn begun() -> (Self, TopicIdPartition) {
        let world = Self::new();
        world.round();
        let id = world.topic("orders", 5);
        world.round();
        (world, id)
    }

    fn newest(&self) -> PointName {
        self.image().bucket.base().unwrap()
    }

    fn round(&self) -> Arc<Point> {
        done(round(self)).unwrap();
        done(self.read_point(self.newest())).unwrap()
    }

    fn sweep(&self) {
        done(Sweeper::default().sweep(self, self.newest()));
    }

    fn restored(&self, id: TopicIdPartition) -> Vec<BatchInfo> {
        let (source, mut log) = (done(find(self, Query::default())).unwrap(), Vec::new());
        done(restore::log(self, &source.chosen.point, id, &mut log)).unwrap();
        log
    }

    fn names(&self) -> Vec<ObjectName> {
        self.objects.borrow().keys().copied().collect()
    }

    fn segment_ends(&self) -> Vec<u64> {
        let end = |name| match name {
            ObjectName::Segment(_, name) => Some(name.end.0),
            _ => None,
        };
        self.names().into_iter().filter_map(end).collect()
    }

    fn purge(&self, id: TopicIdPartition) {
        self.decide(&Command::DeleteTopic(DeleteTopic {
            topic_id: id.topic_id,
            now_ms: 0,
            at_once: true,
        }))
        .unwrap();
    }

    /// Returns the restored cluster, on a copy of the bucket. No partition has a leader yet.
    fn successor(&self, source: &Source) -> Self {
        let (new, old) = (Self::new(), restore::image(&source.chosen.point));
        let survivors = Survivors {
            founder: self.broker(),
            others: [].into(),
        };
        let mut image = recover(&old, &self.voters(), &survivors, source.successor).image;
        source.bequeath(&mut image);
        new.image.replace(image);
        new.objects.replace(self.objects.borrow().clone());
        new.change(&[Change::Broker(Arc::clone(&old.brokers[&self.broker()]))]);
        new
    }
}

#[test]
fn tiering_begins_once_every_broker_has_read_a_point() {
    let mut world = World::new();
    world.hook = Box::new(|_, _| Err("down".to_owned()));
    world.round();
    assert_eq!(world.image().bucket.awaited, [world.broker()]);
    assert!(!world.image().bucket.is_active());
    world.hook = Box::new(|_, _| Ok(()));
    world.round();
    assert!(world.gate().allows(&world.image()));
}

#[test]
fn quiet_partition_keeps_few_pieces_and_all_records() {
    let (world, id) = World::begun();
    for end in 6..130 {
        world.set_log(id, 0..end, 0);
        assert!(world.round().rows[&id].pieces.len() <= 8);
        world.sweep();
        assert_eq!(world.restored(id), batches(0..end, 0));
    }
    assert!(world.names().len() <= 9);
}

#[test]
fn b4_logs_are_noted_in_order_during_the_hold() {
    let (mut world, records) = World::begun();
    let ids = [
        world.topic(TopicName::TRANSACTION_STATE, 1),
        world.topic(TopicName::CONSUMER_OFFSETS, 1),
        records,
    ];
    world.hook = Box::new(move |world, call| {
        let is_held = matches!(call, Call::Note(Stage::Readers | Stage::Records) | Call::Release);
        assert_eq!(world.hold.borrow_mut().delay(world.now()).is_some(), is_held);
        let end = if let Call::Note(stage) = call {
            10 + *stage as u64
        } else {
            20
        };
        for id in ids {
            world.set_log(id, 0..end, 0);
        }
        Ok(())
    });
    let point = world.round();
    assert_eq!(ids.map(|id| point.rows[&id].end.0), [10, 11, 12]);
}

#[test]
fn slow_cut_is_behind_only_if_a_transaction_passed() {
    for passes in [false, true] {
        let (mut world, _) = World::begun();
        let id = world.topic(TopicName::TRANSACTION_STATE, 1);
        world.hook = Box::new(move |world, _| {
            done(world.sleep(Duration::from_secs(2)));
            assert!(!passes || world.hold.borrow_mut().delay(world.now()).is_none());
            Ok(())
        });
        assert_eq!(world.round().rows[&id].lag, passes.then_some(Lag::SlowCut));
    }
}

#[test]
fn unclean_election_during_a_cut_repeats_and_repacks() {
    let (mut world, id) = World::begun();
    world.hook = Box::new(move |world, call| {
        if *call == Call::Release {
            world.set_log(id, 0..7, 1);
        }
        Ok(())
    });
    assert_eq!(world.round().behind().count(), 0);
    assert_eq!(world.restored(id), batches(0..7, 1));
}

#[test]
fn b4_row_never_joins_a_log_to_the_segments_of_another_history() {
    let (world, id) = World::begun();
    let compacted = Archive {
        is_evictable: false,
        was_compacted: true,
        ..world.upload(id, 3)
    };
    world.commit(id, compacted);
    world.set_log(id, 0..8, 1);
    assert_eq!(world.round().rows[&id].lag, Some(Lag::NoLeader));
    assert_eq!(world.restored(id), batches(0..5, 0));
}

#[test]
fn batches_of_an_earlier_epoch_are_restored_as_lost() {
    let (world, id) = World::begun();
    let earlier = world.round();
    world.set_log(id, 0..2, 1);
    let mut point = Point::clone(&world.round());
    let row = point.rows.get_mut(&id).unwrap();
    row.pieces.extend(&earlier.rows[&id].pieces);
    row.end = Offset(5);
    let outcome = done(restore::log(&world, &point, id, &mut Vec::new())).unwrap();
    assert_eq!(outcome.lost.first(), Some(&(Offset(2)..Offset(5))));
}

#[test]
fn topic_created_after_the_notes_is_empty_and_not_behind() {
    let (mut world, _) = World::begun();
    world.hook = Box::new(|world, call| {
        if *call == Call::Release {
            world.topic("late", 3);
        }
        Ok(())
    });
    let rows: Vec<_> = world
        .round()
        .rows
        .values()
        .map(|row| (row.end.0, row.lag))
        .collect();
    assert_eq!(rows, [(5, None), (0, None)]);
}

#[test]
fn b4_transaction_open_at_the_cut_is_restored_to_the_disk() {
    let (mut world, id) = World::begun();
    let stamp = ProducerStamp {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
        base_sequence: Sequence::ZERO,
    };
    let mut producers = ProducerTable::default();
    producers.replay(
        &BatchInfo {
            producer: Some(stamp),
            kind: BatchKind::Transactional,
            ..batches(5..6, 0)[0]
        },
        Duration::ZERO,
    );
    world.producers = producers.states();
    world.set_log(id, 0..8, 0);
    world.hook = Box::new(move |world, call| {
        if *call == Call::Release {
            world.commit(id, world.upload(id, 7));
            world.set_log(id, 0..9, 0);
        }
        Ok(())
    });
    assert_eq!(world.round().rows[&id].pieces[0].start, Offset(7));
    assert_eq!(world.restored(id), batches(0..8, 0));
}

#[test]
fn segment_past_the_cut_stands_in_for_pieces() {
    let (mut world, id) = World::begun();
    world.commit(id, world.upload(id, 3));
    world.set_log(id, 0..8, 0);
    world.hook = Box::new(move |world, call| {
        if *call == Call::Release {
            world.commit(id, world.upload(id, 12));
            world.set_log(id, 12..14, 0);
        }
        Ok(())
    });
    let point = world.round();
    world.sweep();
    assert!(point.packs.is_empty());
    assert_eq!(restore::image(&point).archive(id).unwrap().end, Offset(3));
    assert_eq!(world.restored(id), batches(3..8, 0));
}

#[test]
fn row_with_a_backlog_follows_its_archive() {
    let (mut world, id) = World::begun();
    world.settings.backlog_bytes = 1000;
    world.commit(id, world.upload(id, 9));
    world.set_log(id, 0..50, 0);
    let row = &world.round().rows[&id];
    assert_eq!((row.end, row.lag), (Offset(9), Some(Lag::Backlog)));
}

#[test]
fn lost_pack_is_reported_and_then_packed_again() {
    let (world, id) = World::begun();
    let point = world.round();
    world
        .objects
        .borrow_mut()
        .retain(|_, object| !matches!(object, Object::Pack(_)));
    let outcome = done(restore::log(&world, &point, id, &mut Vec::new())).unwrap();
    assert_eq!(
        (outcome.lost.first(), outcome.end),
        (Some(&(Offset(0)..Offset(5))), Offset(5))
    );
    world.round();
    assert_eq!(world.restored(id), batches(0..5, 0));
}

#[test]
fn r37_sweep_deletes_only_what_the_point_proves_dead() {
    let (world, id) = World::begun();
    world.commit(id, world.upload(id, 2));
    world.upload(id, 3);
    let archive = world.upload(id, 4);
    world.commit(id, archive);
    world.upload(id, 5);
    world.set_log(id, 0..5, 0);
    world.round();
    world.commit(
        id,
        Archive {
            start: Offset(2),
            ..archive
        },
    );
    world.set_log(id, 2..5, 0);
    let mut sweeper = Sweeper::default();
    for (hours, left) in [(0, &[2, 3, 4, 5][..]), (0, &[3, 4, 5]), (24, &[4, 5])] {
        world.now.set(Duration::from_hours(hours));
        done(sweeper.sweep(&world, world.newest()));
        assert_eq!(world.segment_ends(), left);
        world.round();
    }
    world
        .objects
        .borrow_mut()
        .retain(|_, object| !matches!(object, Object::Segment(_)));
    world.sweep();
    assert_eq!(world.image().bucket.sweep.missing.examples, [id]);
}

#[test]
fn b5_purge_empties_shared_packs_without_leaders_or_grace() {
    let (mut world, _) = World::begun();
    let (secret, kept) = (world.topic("secret", 1), world.topic("kept", 9));
    world.upload(secret, 1);
    let pack = world.round().rows[&secret].pieces[0].pack.object();
    let mut sweeper = Sweeper::default();
    done(sweeper.sweep(&world, world.newest()));
    world.purge(secret);
    world.hook = Box::new(|_, _| Err("down".to_owned()));
    assert_eq!(world.round().rows[&kept].lag, Some(Lag::NoResponse));
    assert_eq!(world.image().bucket.unerased_partitions(), 1);
    done(sweeper.sweep(&world, world.newest()));
    assert_eq!(world.image().bucket.unerased_partitions(), 0);
    assert!(!world.names().contains(&pack) && world.segment_ends().is_empty());
    assert_eq!(world.restored(kept), batches(0..9, 0));
}

#[test]
fn full_store_keeps_the_segments_of_its_newest_point() {
    let (world, id) = World::begun();
    let archive = world.upload(id, 2);
    world.commit(
        id,
        Archive {
            start: Offset(2),
            ..archive
        },
    );
    world.is_full.set(true);
    for minutes in [9, 10, 600] {
        world.now.set(Duration::from_mins(minutes));
        assert!(done(round(&world)).is_err());
        assert_eq!(world.segment_ends().len(), 1);
    }
}

#[test]
fn b3_full_store_keeps_the_packs_of_a_point_that_may_land() {
    let (world, id) = World::begun();
    world.set_log(id, 0..8, 0);
    world.now.set(Duration::from_mins(10));
    world.late_points.replace(Some(Vec::new()));
    let packs = || {
        let is_pack = |name: &&ObjectName| matches!(name, ObjectName::Pack { .. });
        world.names().iter().filter(is_pack).count()
    };
    for _ in 0..40 {
        assert!(done(round(&world)).is_err());
    }
    assert_eq!(packs(), 1 + 24, "older failed rounds give their room back");
    let late = world.late_points.take().unwrap().pop();
    world.objects.borrow_mut().extend(late);
    assert_eq!(world.restored(id), batches(0..8, 0));
}

#[test]
fn deposed_leader_writes_no_point() {
    let (mut world, _) = World::begun();
    let before = world.names();
    world.hook = Box::new(|world, call| {
        if *call == Call::End {
            done(take_step(world, world.image().bucket.round, RoundStep::Next)).unwrap();
        }
        Ok(())
    });
    assert!(done(round(&world)).is_err());
    assert_eq!(world.names(), before);
}

#[test]
fn r38_rolled_back_metadata_stops_until_claimed_and_keeps_unknown_folders() {
    let (world, id) = World::begun();
    let old = world.image.borrow().clone();
    let later = world.topic("later", 1);
    world.upload(later, 1);
    world.round();
    world.sweep();
    world.image.replace(old);
    assert_eq!(done(round(&world)), Err(Stop::ForeignPoint.into()));
    assert!(!world.gate().allows(&world.image()));
    done(world.propose(done(claim(&world)).unwrap().unwrap())).unwrap();
    for _ in 0..2 {
        world.round();
        world.sweep();
    }
    assert_eq!(world.image().bucket.sweep.unknown.examples, [later.topic_id]);
    assert_eq!(
        (world.segment_ends(), world.restored(id)),
        (vec![1], batches(0..5, 0))
    );
    world.objects.take();
    assert_eq!(done(round(&world)), Err(Stop::PointMissing.into()));
}

#[test]
fn r38_restores_agree_and_stop_the_old_cluster() {
    let (world, id) = World::begun();
    let early = done(find(&world, Query::default())).unwrap();
    world.round();
    let [first, second] = [early.clone(), early].map(|source| done(take_over(&world, source)).unwrap());
    assert_eq!(
        (first.chosen.name, first.successor, first.notice),
        (world.newest(), second.successor, second.notice)
    );
    assert_eq!(done(round(&world)), Err(Stop::Successor.into()));

    let new = world.successor(&first);
    new.round();
    new.sweep();
    assert_eq!(new.restored(id), batches(0..5, 0));
    assert_eq!(new.names().len(), 3, "a notice, a pack and a point");
}

#[test]
fn b5_successor_deletes_a_late_upload_of_a_purged_topic() {
    let (world, id) = World::begun();
    let on_time = world.objects.borrow().clone();
    world.upload(id, 2);
    let mut late = world.objects.replace(on_time);
    late.retain(|name, _| matches!(name, ObjectName::Segment(..)));
    world.purge(id);
    for _ in 0..2 {
        world.round();
        world.sweep();
    }
    let source = done(take_over(&world, done(find(&world, Query::default())).unwrap())).unwrap();
    let new = world.successor(&source);
    new.objects.borrow_mut().extend(late);
    assert_eq!(new.segment_ends(), [2]);
    let first = new.round();
    new.sweep();
    assert_eq!((new.segment_ends(), first.unknown_topics.len()), (vec![], 0));
    let last = (0..LATE_ROUNDS).map(|_| new.round()).last().unwrap();
    assert!(last.purged_topics.is_empty());
}

#[test]
fn b5_claimant_deletes_a_purged_topic_that_no_point_knew() {
    let (world, _) = World::begun();
    let brief = world.topic("brief", 1);
    world.upload(brief, 1);
    world.purge(brief);
    done(take_over(&world, done(find(&world, Query::default())).unwrap())).unwrap();
    assert_eq!(done(round(&world)), Err(Stop::Successor.into()));
    done(world.propose(done(claim(&world)).unwrap().unwrap())).unwrap();
    assert_eq!(world.segment_ends(), [1]);
    world.round();
    world.sweep();
    assert!(world.segment_ends().is_empty());
}

#[test]
fn r38_claim_stops_the_cluster_that_took_the_objects() {
    let (old, id) = World::begun();
    old.commit(id, old.upload(id, 2));
    let source = done(take_over(&old, done(find(&old, Query::default())).unwrap())).unwrap();
    let (new, unstarted) = (old.successor(&source), old.successor(&source));
    new.round();
    for (claimant, loser) in [(&old, &new), (&new, &old)] {
        claimant.objects.replace(loser.objects.take());
        assert_eq!(done(round(claimant)), Err(Stop::Successor.into()));
        done(claimant.propose(done(claim(claimant)).unwrap().unwrap())).unwrap();
        assert_matches!(done(find(claimant, Query::default())), Err(FindError::Several(_)));
        claimant.round();
        assert_eq!(
            done(find(claimant, Query::default())).unwrap().chosen.name,
            claimant.newest()
        );
        loser.objects.replace(claimant.objects.borrow().clone());
        assert_eq!(done(round(loser)), Err(Stop::Successor.into()));
    }
    let owned = |world: &World| done(own_folders(world)).map(|all| all.len());
    assert_eq!((owned(&new), owned(&old)), (Ok(2), Err(Stop::Successor.into())));

    // This one has no folder yet, so no notice could stop it.
    let is_old = |name: &ObjectName| !matches!(name, ObjectName::Point { cluster, .. } if *cluster == source.successor);
    unstarted.objects.replace(old.objects.take());
    unstarted.objects.borrow_mut().retain(|name, _| is_old(name));
    assert_eq!(done(round(&unstarted)), Err(Stop::Successor.into()));
}

#[test]
fn trial_leaves_the_old_folder_alone_and_is_not_live() {
    let (world, id) = World::begun();
    world.commit(id, world.upload(id, 2));
    world.change(&[Change::SecuritySet(Entry::Quota(None, Quota::default()))]);
    world.round();
    let before = world.names();
    let source = done(find(
        &world,
        Query {
            trial: Some(1),
            ..Query::default()
        },
    ))
    .unwrap();
    let trial = world.successor(&done(take_over(&world, source)).unwrap());
    trial.purge(id);
    assert_ne!(trial.image().security, Arc::default());
    assert_eq!(trial.round().image.security, Arc::default());
    trial.sweep();
    assert_eq!(world.names(), before);
    assert!(before.iter().all(|name| trial.names().contains(name)));
    assert_eq!(
        done(find(&trial, Query::default())).unwrap().chosen.name,
        world.newest()
    );
}
