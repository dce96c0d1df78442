use super::Dial::{Connected, Refused};
use super::*;
use crate::testing::{image, incarnation};

const TIMEOUT: Duration = Duration::from_secs(6);
/// The leader itself is broker 1.
const ME: u32 = 1;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn two() -> BrokerIncarnation {
    incarnation(2, 5)
}

fn detector(brokers: &[(BrokerIncarnation, bool)]) -> FailureDetector {
    FailureDetector::begin(BrokerId::new(ME).unwrap(), TIMEOUT, &image(9, brokers), ms(0))
}

/// Returns a detector that has received a heartbeat from broker 2.
fn calm() -> FailureDetector {
    let mut detector = detector(&[(incarnation(ME, 4), false), (two(), false)]);
    detector.record_heartbeat(two(), ms(0));
    assert_eq!(detector.advance(ms(0)), None);
    detector
}

/// Expects a dial of `broker` to be due, and returns it.
fn dial(detector: &mut FailureDetector, broker: BrokerIncarnation, now: Duration) -> PendingDial {
    match detector.advance(now) {
        Some(DetectorAction::Dial(dial)) if dial.broker == broker => dial,
        other => panic!("{other:?} at {now:?}"),
    }
}

fn fence(reason: FenceReason) -> DetectorAction {
    DetectorAction::Fence(two(), reason)
}

/// Refuses dials until the detector decides to fence the broker, and returns the time of that
/// decision.
fn refused_from(detector: &mut FailureDetector, mut now: Duration) -> Duration {
    for _ in 0..REFUSALS_TO_FENCE {
        let dial = dial(detector, two(), now);
        detector.dialled(dial, Refused, now);
        now = detector.next_wake().unwrap().max(now);
    }
    now
}

#[test]
fn new_leader_dials_brokers_until_heartbeat() {
    let three = incarnation(3, 6);
    let mut detector = detector(&[(incarnation(ME, 4), false), (two(), false), (three, false)]);
    dial(&mut detector, two(), ms(0));
    dial(&mut detector, three, ms(0));
    assert_eq!(detector.advance(ms(0)), None);
    detector.record_heartbeat(two(), ms(1));
    detector.record_heartbeat(three, ms(1));
    assert_eq!(detector.advance(ms(1_000)), None);
    assert_eq!(detector.next_wake(), Some(TIMEOUT), "of its own session");
}

#[test]
fn three_refused_dials_fence_and_failure_is_retried() {
    let mut detector = calm();
    detector.broken(two(), ms(100));
    // A second stream failure does not create a second suspect.
    detector.broken(two(), ms(100));
    let now = refused_from(&mut detector, ms(100));
    assert!(now <= ms(100) + REFUSAL_WINDOW, "{now:?}");
    assert_eq!(detector.advance(now), Some(fence(FenceReason::Refuses)));
    assert_eq!(detector.advance(now + ms(1_000)), None, "it is under way");
    detector.fencing_ended(two(), FenceReason::Refuses, now + ms(1_000));
    let again = detector.next_wake().unwrap();
    assert_eq!(again, now + ms(1_000) + DIAL_AGAIN);
    let now = refused_from(&mut detector, again);
    assert_eq!(detector.advance(now), Some(fence(FenceReason::Refuses)));
    detector.follow(&image(10, &[(two(), true)]), now);
    detector.fencing_ended(two(), FenceReason::Refuses, now);
    assert_eq!(
        (detector.advance(now + ms(9_000)), detector.next_wake()),
        (None, None)
    );
}

#[test]
fn connected_or_timed_out_dial_proves_nothing() {
    let mut detector = calm();
    detector.broken(two(), ms(0));
    let first = dial(&mut detector, two(), ms(0));
    detector.dialled(first, Connected, ms(1));
    assert_eq!(detector.advance(ms(100)), None);
    let second = dial(&mut detector, two(), ms(1) + DIAL_AGAIN);
    let late = ms(1) + DIAL_AGAIN + DIAL_TIMEOUT;
    assert_eq!(detector.next_wake(), Some(late));
    assert_eq!(detector.advance(late), None);
    // The second dial has timed out. Its late result does not count for a later dial.
    let third = dial(&mut detector, two(), late + DIAL_AGAIN);
    detector.dialled(second, Refused, late + DIAL_AGAIN);
    assert_eq!(detector.next_wake(), Some(late + DIAL_AGAIN + DIAL_TIMEOUT));
    detector.dialled(third, Refused, late + DIAL_AGAIN);
    let now = refused_once_more(&mut detector, late + DIAL_AGAIN);
    assert_eq!(detector.advance(now), None, "two refusals are not three");
}

fn refused_once_more(detector: &mut FailureDetector, after: Duration) -> Duration {
    let now = detector.next_wake().unwrap();
    assert!(now > after);
    let dial = dial(detector, two(), now);
    detector.dialled(dial, Refused, now);
    now
}

#[test]
fn silent_broker_is_fenced_with_retries() {
    let mut detector = calm();
    detector.record_heartbeat(incarnation(ME, 4), ms(5_000));
    assert_eq!(detector.advance(ms(5_999)), None);
    assert_eq!(detector.advance(TIMEOUT), Some(fence(FenceReason::Silent)));
    assert_eq!(detector.advance(TIMEOUT + ms(3_000)), None, "it is under way");
    assert_eq!(detector.next_wake(), Some(ms(5_000) + TIMEOUT));
    detector.fencing_ended(two(), FenceReason::Silent, ms(9_000));
    assert_eq!(detector.next_wake(), Some(ms(9_000) + RETRY));
    assert_eq!(
        detector.advance(ms(9_000) + RETRY),
        Some(fence(FenceReason::Silent))
    );
    // A heartbeat arrives before the second proposal also fails.
    detector.record_heartbeat(two(), ms(9_500));
    detector.fencing_ended(two(), FenceReason::Silent, ms(9_600));
    detector.record_heartbeat(incarnation(ME, 4), ms(9_500));
    assert_eq!(detector.advance(ms(15_499)), None);
    assert_eq!(
        detector.advance(ms(15_500)),
        Some(DetectorAction::Fence(incarnation(ME, 4), FenceReason::Silent))
    );
}

#[test]
fn unfenced_broker_without_heartbeat_is_suspect() {
    let mut detector = detector(&[(incarnation(ME, 4), false), (two(), true)]);
    assert_eq!(detector.advance(ms(0)), None);
    // The previous leader proposed the unfencing, and it is applied only now.
    detector.follow(&image(10, &[(incarnation(ME, 4), false), (two(), false)]), ms(50));
    dial(&mut detector, two(), ms(50));
}

#[test]
fn heartbeat_before_unfencing_counts_unless_stream_broke() {
    for breaks in [false, true] {
        let mut detector = detector(&[(incarnation(ME, 4), false), (two(), true)]);
        detector.record_heartbeat(two(), ms(10));
        if breaks {
            detector.broken(two(), ms(20));
            assert_eq!(
                detector.advance(ms(20)),
                None,
                "it is fenced, and nobody's concern"
            );
        }
        detector.follow(&image(10, &[(incarnation(ME, 4), false), (two(), false)]), ms(50));
        assert_eq!(detector.advance(ms(50)).is_some(), breaks);
    }
}

#[test]
fn new_registration_is_tracked_separately() {
    let mut detector = calm();
    let reregistered = incarnation(2, 20);
    detector.broken(two(), ms(100));
    detector.follow(&image(20, &[(reregistered, false)]), ms(100));
    dial(&mut detector, reregistered, ms(100));
    assert_eq!(detector.advance(ms(100)), None);
    detector.record_heartbeat(two(), ms(200));
    assert_eq!(
        detector.next_wake(),
        Some(ms(100) + DIAL_TIMEOUT),
        "a word of the old one clears nothing"
    );
}

/// Lets dials time out until another action is due.
fn undialled_from(detector: &mut FailureDetector, mut now: Duration) -> (DetectorAction, Duration) {
    for _ in 0..100 {
        match detector.advance(now) {
            Some(DetectorAction::Dial(_)) | None => now = detector.next_wake().unwrap().max(now),
            Some(action) => return (action, now),
        }
    }
    panic!("it is dialled for ever");
}

#[test]
fn broker_unreachable_for_one_second_is_fenced() {
    let mut detector = calm();
    detector.broken(two(), ms(100));
    let (action, now) = undialled_from(&mut detector, ms(100));
    assert_eq!(action, fence(FenceReason::Gone));
    assert!(now >= ms(1_100) && now <= ms(1_400), "{now:?}");
    detector.fencing_ended(two(), FenceReason::Gone, now);
    let (again, later) = undialled_from(&mut detector, now);
    assert_eq!(again, fence(FenceReason::Gone), "it failed, and its ground lasts");
    assert!(later <= now + ms(300), "{later:?}");
}

#[test]
fn successful_dial_grants_another_second() {
    let mut detector = calm();
    detector.broken(two(), ms(0));
    let first = dial(&mut detector, two(), ms(0));
    detector.dialled(first, Connected, ms(140));
    let (action, now) = undialled_from(&mut detector, ms(140));
    assert_eq!(action, fence(FenceReason::Gone));
    assert!(now >= ms(1_140), "{now:?}");
}

#[test]
fn lost_previous_leader_is_fenced_before_silent_brokers() {
    let three = incarnation(3, 6);
    let mut detector = detector(&[(two(), false), (three, false)]);
    detector.lost_before(two().broker, ms(1_200), ms(0));
    let (action, now) = undialled_from(&mut detector, ms(0));
    assert_eq!(action, fence(FenceReason::Gone));
    assert!(now <= ms(300), "{now:?}");
    let (action, now) = undialled_from(&mut detector, now);
    assert_eq!(
        (action, now),
        (DetectorAction::Fence(two(), FenceReason::Silent), TIMEOUT)
    );
}
