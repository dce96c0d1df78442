//! Workers at scripted brokers, and the ledger's rules of time.

use std::time::Duration;

use tidelog_proto::v1;
use tidelog_proto::v1::work_event::Event;
use tidelog_types::ErrorCode;
use tokio::time::Instant;

use super::ledger::{Ledger, Settings};
use super::{Message, Worker};
use crate::error::ErrorKind;
use crate::fake::{FakeCluster, FakeWork, TEST_TIMEOUT, within};
use crate::queue_types::{Outcome, QueueMessage, QueueRecord};

const HOUR_MS: u64 = 3_600_000;

async fn start(prefetch: usize) -> (FakeCluster, Worker, FakeWork) {
    let mut cluster = FakeCluster::start(3, 1).await;
    let building = cluster.client().await.queue("q").prefetch(prefetch).build();
    let (worker, stream) = tokio::join!(within(building), async { cluster.work().await.started(1) });
    (cluster, worker.unwrap(), stream)
}

async fn recv(worker: &Worker) -> Message {
    within(worker.recv()).await.unwrap()
}

fn outcomes(request: &v1::WorkAcknowledge) -> Vec<(&str, v1::Outcome)> {
    let all = request.acknowledgements.iter();
    all.map(|one| (one.receipt.as_str(), one.outcome())).collect()
}

#[tokio::test]
async fn outcomes_share_a_request_and_fail_one_by_one() {
    let (_cluster, worker, mut stream) = start(4).await;
    assert_eq!(stream.request().await.credit, 4);
    stream.deliver(0..4, HOUR_MS);
    let [a, b, c, d] = [
        recv(&worker).await,
        recv(&worker).await,
        recv(&worker).await,
        recv(&worker).await,
    ];
    let (accepted, rejected, released) = (a.accept(), b.reject("é".repeat(200)), c.release());
    drop(d);
    let request = stream.acknowledgements().await;
    let expected = [
        ("r0", v1::Outcome::Accept),
        ("r1", v1::Outcome::Reject),
        ("r2", v1::Outcome::Release),
        ("r3", v1::Outcome::Release),
    ];
    assert_eq!(outcomes(&request), expected);
    assert_eq!(request.acknowledgements[1].reason.len(), 256);
    let failures = [(1, ErrorCode::InvalidRecordState), (2, ErrorCode::NotCoordinator)];
    stream.answer(&request, &failures);
    within(accepted).await.unwrap();
    let stale = within(rejected).await.unwrap_err();
    assert_eq!(stale.code(), Some(ErrorCode::InvalidRecordState));
    let repeated = stream.acknowledgements().await;
    assert_eq!(outcomes(&repeated), [("r2", v1::Outcome::Release)]);
    stream.answer(&repeated, &[]);
    within(released).await.unwrap();
}

#[tokio::test]
async fn broken_stream_resumes_with_receipts_and_repeats_outcomes() {
    let (mut cluster, worker, mut stream) = start(3).await;
    stream.deliver(0..3, HOUR_MS);
    let (accepted, held) = (recv(&worker).await.accept(), recv(&worker).await);
    stream.acknowledgements().await;
    drop(stream);

    let mut stream = cluster.work().await.started(2);
    assert_eq!(stream.start.old_session, 1);
    assert_eq!(stream.start.held_receipts, ["r0", "r1", "r2"]);
    let request = stream.acknowledgements().await;
    let renew = v1::Outcome::Renew;
    assert_eq!(
        outcomes(&request),
        [("r0", v1::Outcome::Accept), ("r1", renew), ("r2", renew)]
    );
    let stale = ErrorCode::InvalidRecordState;
    stream.answer(&request, &[(1, stale), (2, stale)]);
    within(accepted).await.unwrap();
    assert!(held.is_lock_lost());
    stream.deliver(3..4, HOUR_MS);
    assert_eq!(
        recv(&worker).await.offset,
        3,
        "the prefetched record went to another worker"
    );
}

#[tokio::test]
async fn close_gives_back_unseen_messages_and_keeps_held_ones() {
    let (mut cluster, worker, mut stream) = start(8).await;
    assert_eq!(stream.request().await.credit, 8);
    stream.deliver(0..3, HOUR_MS);
    let held = recv(&worker).await;
    let broker = async move { stream.request().await.close.unwrap().held_receipts };
    let (closed, kept) = tokio::join!(worker.close(TEST_TIMEOUT), broker);
    assert_eq!((closed, kept), (Ok(()), vec!["r0".to_owned()]));
    assert_eq!(worker.recv().await.unwrap_err().kind(), ErrorKind::Closed);

    let accepted = held.accept();
    let mut stream = cluster.work().await.started(2);
    let request = stream.request().await;
    assert_eq!((stream.start.old_session, request.credit), (0, 0));
    stream.answer(&request.acknowledge.unwrap(), &[]);
    within(accepted).await.unwrap();
    assert_eq!(stream.request().await.close, Some(v1::WorkClose::default()));
}

#[tokio::test]
async fn without_prefetch_each_waiting_task_earns_one_credit() {
    let (_cluster, worker, mut stream) = start(0).await;
    let tasks =
        [worker.clone(), worker.clone()].map(|worker| tokio::spawn(async move { recv(&worker).await }));
    assert_eq!(stream.request().await.credit, 2);
    stream.send(Event::Hindrance(v1::Hindrance {
        kind: "no_leader".into(),
        message: "t-0 has no leader".into(),
    }));
    within(worker.watch_hindrance().wait_for(Option::is_some))
        .await
        .unwrap();
    stream.deliver(0..2, HOUR_MS);
    let messages = futures::future::try_join_all(tasks).await.unwrap();
    assert_ne!(messages[0].offset, messages[1].offset);
    assert_eq!(worker.hindrance(), None);
    drop(messages);
    assert_eq!(stream.request().await.credit, 0);
}

#[tokio::test]
async fn final_error_reaches_callers_and_confirmations() {
    let (_cluster, worker, stream) = start(2).await;
    stream.deliver(0..2, HOUR_MS);
    let (accepted, held) = (recv(&worker).await.accept(), recv(&worker).await);
    stream.end(ErrorCode::GroupAuthorizationFailed);
    assert!(within(accepted).await.unwrap_err().is_denied());
    assert!(within(worker.recv()).await.unwrap_err().is_denied());
    assert!(within(held.accept()).await.unwrap_err().is_denied());
}

fn ledger(prefetch: usize, messages: u64, now: Instant) -> Ledger {
    let mut ledger = Ledger::new(Settings {
        prefetch,
        lock: None,
        timeout: Duration::from_secs(30),
    });
    let message = |offset| QueueMessage {
        receipt: format!("r{offset}"),
        delivery: 1,
        lock: Duration::from_hours(3),
        record: QueueRecord {
            topic: "t".parse().unwrap(),
            partition: 0,
            offset,
            timestamp_ms: 0,
            key: None,
            value: None,
            headers: tidelog_record::Headers::default(),
        },
    };
    ledger.arrived((0..messages).map(message).collect(), now);
    ledger
}

#[test]
fn locks_are_renewed_for_twelve_hours() {
    let began = Instant::now();
    let mut ledger = ledger(0, 2, began);
    let (held, _) = ledger.take(began).unwrap();
    let mut sent = Vec::new();
    for hour in 1..=14 {
        let now = began + Duration::from_hours(hour);
        assert!(ledger.sweep(now).is_empty());
        if let Some((id, all)) = ledger.next_request(now).and_then(|request| request.acknowledge) {
            sent.push(all.into_iter().map(|one| one.outcome).collect::<Vec<_>>());
            ledger.answered(id, Vec::new(), now);
        }
    }
    let lock = Some(Duration::from_hours(3));
    let mut expected = vec![vec![Outcome::Renew { lock }; 2]; 11];
    expected.push(vec![Outcome::Unused]);
    assert_eq!(sent, expected);
    assert!(ledger.is_lost(held, began));
}

#[test]
fn prefetched_message_needs_a_renewal_after_a_silence() {
    let began = Instant::now();
    let (mut ledger, now) = (ledger(0, 1, began), began + Duration::from_secs(5));
    assert!(ledger.take(now).is_none());
    let (id, _) = ledger.next_request(now).unwrap().acknowledge.unwrap();
    assert_eq!(ledger.release_withheld(now), 0);
    ledger.answered(id, Vec::new(), now);
    assert_eq!(ledger.release_withheld(now), 1);
    assert!(ledger.take(now).is_some());
}

#[test]
fn message_that_is_read_after_a_freeze_needs_a_renewal() {
    let began = Instant::now();
    for (gap_s, is_handed_out) in [(1, true), (60, false)] {
        let (mut ledger, now) = (ledger(0, 1, began), began + Duration::from_secs(gap_s));
        let (_, message) = ledger.take(began).unwrap();
        ledger.awake(began);
        ledger.awake(now);
        ledger.arrived(vec![message], now);
        assert_eq!(ledger.take(now).is_some(), is_handed_out);
    }
}

#[test]
fn lock_counts_from_the_credit_that_brought_its_message() {
    let began = Instant::now();
    let after = |hours| began + Duration::from_hours(hours);
    for (hours, is_handed_out) in [(1, true), (2, false)] {
        let mut ledger = ledger(1, 1, began);
        let (first, message) = ledger.take(began).unwrap();
        assert_eq!(ledger.next_request(began).unwrap().credit, 1);
        ledger.arrived(vec![message], after(hours));
        assert_eq!(ledger.take(after(hours)).is_some(), is_handed_out);
        assert!(ledger.is_lost(first + 1, after(3)));
    }
}

#[test]
fn lock_too_brief_for_a_renewal_withholds_nothing() {
    let now = Instant::now();
    let mut ledger = ledger(0, 1, now);
    let (_, mut message) = ledger.take(now).unwrap();
    message.lock = Duration::ZERO;
    ledger.arrived(vec![message], now);
    assert!(ledger.take(now).is_some());
}

#[test]
fn credit_for_large_messages_follows_the_link() {
    let began = Instant::now();
    let (_, mut message) = ledger(0, 1, began).take(began).unwrap();
    message.record.value = Some(vec![0; 200_000].into());
    for (millis, credit) in [(10, 92), (13_000, 2)] {
        let (mut ledger, now) = (ledger(100, 0, began), began + Duration::from_millis(millis));
        assert_eq!(ledger.next_request(began).unwrap().credit, 8);
        ledger.arrived(vec![message.clone(); 8], now);
        assert_eq!(ledger.next_request(now).unwrap().credit, credit);
    }
}

#[test]
fn lock_is_lost_once_it_ends_or_the_stream_stays_away() {
    let began = Instant::now();
    let (mut ledger, ended) = (ledger(0, 2, began), began + Duration::from_hours(3));
    let (held, _) = ledger.take(began).unwrap();
    ledger.arrived(Vec::new(), ended);
    assert!(ledger.is_lost(held, ended) && ledger.take(ended).is_none());
    ledger.stream_ended(began);
    assert!(!ledger.is_lost(held, began + Duration::from_secs(4)));
    assert!(ledger.is_lost(held, began + Duration::from_secs(5)));
}

#[tokio::test]
async fn resumed_worker_withholds_prefetched_messages_until_renewed() {
    let (mut cluster, worker, stream) = start(2).await;
    stream.deliver(0..2, HOUR_MS);
    drop(stream);
    let mut stream = cluster.work().await.started(2);
    let broker = async {
        let request = stream.acknowledgements().await;
        stream.answer(&request, &[(0, ErrorCode::InvalidRecordState)]);
    };
    let (message, ()) = tokio::join!(recv(&worker), broker);
    assert_eq!(message.offset, 1, "record 0 went to another worker");
}

#[test]
fn unanswered_outcome_times_out() {
    let now = Instant::now();
    let mut ledger = ledger(0, 1, now);
    let (id, _) = ledger.take(now).unwrap();
    let (reply, mut result) = tokio::sync::oneshot::channel();
    ledger.settle(id, Outcome::Accept, Some(reply), now);
    ledger.sweep(now + Duration::from_secs(29));
    assert!(result.try_recv().is_err());
    ledger.sweep(now + Duration::from_secs(30));
    assert_eq!(
        result.try_recv().unwrap().unwrap_err().kind(),
        ErrorKind::TimedOut
    );
    assert!(ledger.is_empty());
}

#[test]
fn credit_stops_at_the_receipts_that_can_resume() {
    let now = Instant::now();
    let mut ledger = ledger(100, 3990, now);
    while ledger.take(now).is_some() {}
    assert_eq!(ledger.next_request(now).unwrap().credit, 10);
    assert_eq!(ledger.next_request(now), None);
}

#[tokio::test]
async fn waiting_worker_leaves_sick_broker_with_its_receipts() {
    let (mut cluster, worker, stream) = start(1).await;
    stream.deliver(0..1, HOUR_MS);
    let _held = recv(&worker).await;
    cluster.freeze(stream.broker);
    cluster.mark_sick(stream.broker);
    let resumed = cluster.work().await;
    assert_ne!(resumed.broker, stream.broker);
    assert_eq!(resumed.start.old_session, 1);
    assert_eq!(resumed.start.held_receipts, ["r0"]);
}
