//! Rates, and the time that records wait.

use std::assert_matches;
use std::time::Duration;

use tidelog_cluster::queue::QueueSettings;
use tidelog_types::Offset;

use super::rig::{Rig, place};
use super::{REJECT, RELEASE};
use crate::command::{DeadAction, Outcome};
use crate::report::Flow;
use crate::{Limits, Reply, Request};

fn flow(rig: &mut Rig) -> Flow {
    rig.report().totals.flow
}

/// Returns a queue that has scanned 10 of its 100 records.
fn with_backlog() -> Rig {
    let limits = Limits {
        lookahead_records: 10,
        ..Limits::default()
    };
    Rig::with_limits(QueueSettings::default(), limits, 100)
}

#[test]
fn events_leave_the_rates_and_stay_in_the_history() {
    let mut rig = Rig::new(QueueSettings::default(), 3);
    rig.pass(Duration::from_secs(2));
    let got = rig.receive(1, 3);
    assert!(rig.ack(&got, 0, Outcome::Accept) && rig.ack(&got, 1, RELEASE) && rig.ack(&got, 2, REJECT));
    let all = Flow {
        incoming: 3,
        deliveries: 3,
        accepted: 1,
        released: 1,
        dead: 1,
        waits: 3,
        wait_ms: 6000,
        max_wait_ms: 2000,
    };
    assert_eq!(rig.report().recent.unwrap().flow, all);
    rig.pass(Duration::from_secs(12));
    let none = Flow::default();
    assert_eq!(rig.report().recent.unwrap().flow, none);
    let Reply::History(steps) = rig.call(Request::History) else {
        panic!("another reply");
    };
    assert_eq!(
        steps.iter().map(|step| step.flow).collect::<Vec<_>>(),
        [all, none, none]
    );
}

#[test]
fn records_behind_the_lookahead_count_once() {
    let mut rig = with_backlog();
    assert_eq!(
        rig.executor.machine_mut().unwatched(),
        [(place(), Some(Offset(100)))]
    );
    rig.publish(50);
    let ends = vec![(place().partition, Offset(150))];
    for new in [50, 0] {
        assert_eq!(rig.call(Request::LogEnds(ends.clone())), Reply::Changed(new));
    }
    rig.receive(1, 10);
    rig.call(Request::Purge(ends));
    rig.publish(1);
    assert_eq!(flow(&mut rig).incoming, 151);
    assert!(rig.executor.machine_mut().unwatched().is_empty());
}

#[test]
fn new_coordinator_counts_new_records_but_no_backlog() {
    let mut rig = with_backlog();
    rig.fail_over(0);
    rig.receive(1, 10);
    assert_eq!(flow(&mut rig).incoming, 0);
    let mut rig = Rig::new(QueueSettings::default(), 5);
    rig.fail_over(0);
    rig.pass(Duration::from_secs(1));
    rig.publish(2);
    assert_eq!(flow(&mut rig).incoming, 2);
}

#[test]
fn wait_leaves_out_delay_and_time_of_being_dead() {
    let settings = QueueSettings {
        delay: Duration::from_secs(5),
        ..QueueSettings::default()
    };
    let mut rig = Rig::new(settings, 2);
    rig.pass(Duration::from_secs(6));
    let got = rig.receive(1, 1);
    assert!(rig.ack(&got, 0, REJECT));
    rig.pass(Duration::from_secs(9));
    rig.call(Request::Dead(DeadAction::Redrive, None));
    assert_eq!(rig.receive(1, 1).records(), [(0, 1)]);
    let measured = flow(&mut rig);
    assert_eq!((measured.waits, measured.wait_ms), (1, 1000));
}

#[test]
fn time_of_death_survives_a_failover() {
    let mut rig = Rig::new(QueueSettings::default(), 1);
    let (got, died_ms) = (rig.receive(1, 1), rig.now.wall_ms);
    assert!(rig.ack(&got, 0, REJECT));
    rig.fail_over(7000);
    let dead = rig.call(Request::ListDead { from: None, limit: 1 });
    assert_matches!(dead, Reply::Records(all) if all[0].time_ms == died_ms);
}
