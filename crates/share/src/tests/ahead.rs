//! Scans ahead of the high watermark (W13).

use std::sync::Arc;
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_cluster::{Change, ClusterImage, MetadataIndex, level};
use tidelog_types::{LeaderEpoch, Offset};

use super::rig::{LOCK, Rig, place};
use crate::command::Outcome;
use crate::scan::{LeaderLog, ScanResult};
use crate::{Command, Reply, Span, dispatch};

impl Rig {
    /// Returns a queue that has finished record 0, and whose scan is eager.
    fn eager() -> Self {
        let mut rig = Self::new(QueueSettings::default(), 1);
        let got = rig.receive(1, 1);
        assert!(rig.ack(&got, 0, Outcome::Accept));
        rig.change(Change::FeatureLevel(level::FIFTH));
        rig.fail_over(0);
        rig
    }

    pub(super) fn change(&mut self, change: Change) {
        let mut image = ClusterImage::clone(&self.metadata);
        image.replay(MetadataIndex(image.index.0 + 1), &[change]);
        self.follow(Arc::new(image));
    }

    /// Appends records that do not replicate.
    fn write(&mut self, records: u64) {
        let end = self.leader.end_of_epoch + records;
        (self.leader.end_of_epoch, self.leader.eager_end) = (end, Some(end));
        self.run();
    }

    /// Elects a leader with a log of this length, whose followers have not fetched yet.
    fn elect(&mut self, end: u64) {
        let (partition, unclean) = (place().partition, false);
        let mut registration = self.metadata.partition(partition).unwrap().clone();
        registration.leader_epoch = registration.leader_epoch.next();
        self.leader = LeaderLog {
            leader_epoch: registration.leader_epoch,
            end_of_epoch: Offset(end),
            eager_end: None,
            ..self.leader
        };
        self.change(Change::Partition {
            partition,
            registration,
            unclean,
        });
    }
}

#[test]
fn record_is_locked_while_it_replicates_from_level_5_on() {
    let mut older = Rig::new(QueueSettings::default(), 0);
    older.write(1);
    assert_eq!(older.receive(1, 9).records(), []);

    let mut rig = Rig::eager();
    rig.write(1);
    let (_, spans, epoch) = dispatch::reads(&rig.receive(1, 9).acquired).remove(0);
    assert_eq!(
        (&spans[..], epoch),
        (&[Span::of(Offset(1))][..], Some(LeaderEpoch(0)))
    );
    assert!(rig.leader.is_replicating(&spans) && rig.leader.read_end() == Offset(1));
    rig.publish(0);
    assert!(!rig.leader.is_replicating(&spans) && rig.leader.read_end() == Offset(2));
}

#[test]
pub(super) fn q2_read_leaves_out_the_record_that_replaced_a_granted_one() {
    let mut rig = Rig::eager();
    rig.write(2);
    let (_, spans, _) = dispatch::reads(&rig.receive(1, 9).acquired).remove(0);
    rig.elect(2);
    rig.leader.high_watermark = Offset(5);
    assert_eq!(
        (rig.leader.read_end(), rig.leader.is_replicating(&spans)),
        (Offset(2), false)
    );
}

#[test]
fn lost_records_cost_their_neighbours_and_successors_no_delivery() {
    let mut rig = Rig::eager();
    rig.write(2);
    let got = rig.receive(1, 9);
    rig.elect(2);
    assert_eq!(rig.counts(), [0, 2, 0, 0], "a follower may still have both");
    rig.write(0);
    assert_eq!(rig.counts(), [0, 1, 0, 0]);
    rig.publish(1);
    for request in dispatch::settle((got.grant, &got.acquired), place().partition, &[], None) {
        assert_eq!(rig.call(request), Reply::Acknowledged(Vec::new()));
    }
    rig.pass(Duration::from_secs(1));
    assert_eq!(rig.receive(2, 9).records(), [(1, 1), (2, 1)]);
}

#[test]
fn list_that_wants_no_records_still_drops_lost_ones() {
    let mut rig = Rig::eager();
    rig.write(9000);
    assert_eq!((rig.counts()[0], rig.scan.is_some()), (9000, false));
    rig.elect(1);
    rig.write(0);
    assert_eq!(rig.counts(), [0; 4]);
}

#[test]
fn idle_scan_does_not_vouch_for_uncommitted_records() {
    let mut rig = Rig::eager();
    rig.write(1);
    rig.elect(1);
    let ((job, _), place) = (rig.scan.take().unwrap(), place());
    let result = Ok(ScanResult::empty(Offset(2), rig.leader));
    rig.submit(Command::TakeOver { place, job, result });
    assert_eq!(
        rig.receive(1, 1).acquired.ranges[0].scan_epoch,
        Some(LeaderEpoch(0))
    );
}

#[test]
fn next_scan_waits_only_for_the_result_before_the_last() {
    let mut rig = Rig::eager();
    let polls = [1, 2].map(|session| {
        let mut acquire = rig.acquire(session, 1);
        acquire.wait = Duration::from_secs(9);
        rig.send(crate::Request::Acquire(acquire))
    });
    rig.replicates = false;
    for scans_on in [true, false] {
        rig.write(1);
        assert_eq!(rig.scan.is_some(), scans_on);
    }
    assert_eq!(polls.map(|id| rig.reply(id)), [None, None]);
    rig.replicates = true;
    rig.run();
    assert!(rig.scan.is_some() && polls.into_iter().all(|id| rig.reply(id).is_some()));
}

#[test]
fn lock_begins_when_stalled_replicas_have_it() {
    for stall in [LOCK / 2, 3 * LOCK] {
        let mut rig = Rig::eager();
        rig.replicates = false;
        rig.write(1);
        let polls = [1, 2].map(|session| {
            let mut acquire = rig.acquire(session, 1);
            acquire.wait = 9 * LOCK;
            rig.send(crate::Request::Acquire(acquire))
        });
        rig.pass(stall);
        rig.replicates = true;
        rig.publish(0);
        rig.pass(LOCK * 99 / 100);
        assert_eq!(polls.map(|id| rig.reply(id).is_some()), [true, false]);
        rig.pass(LOCK / 100);
        assert!(rig.reply(polls[1]).is_some());
    }
}
