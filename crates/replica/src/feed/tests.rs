use tidelog_types::{BrokerEpoch, BrokerId, Offset, PartitionIndex, TopicId};

use super::*;
use crate::fetch_result::{DivergingEpoch, LeaderProgress};

const LIMITS: Limits = Limits {
    partition_bytes: 100,
    message_bytes: 300,
    read_bytes: 200,
    progress_delay: Duration::from_millis(20),
};

/// Test batches, represented only by their size in bytes.
type Bytes = usize;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn id(partition: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
        partition: PartitionIndex(partition),
    }
}

fn fetch(offset: u64) -> FollowerFetch {
    FollowerFetch {
        broker: BrokerId::new(2).unwrap(),
        broker_epoch: BrokerEpoch(1),
        leader_epoch: LeaderEpoch(3),
        fetch_offset: Offset(offset),
        last_fetched_epoch: None,
        durable_end: Offset::ZERO,
        log_start: None,
        durable_start: None,
        clean_end: Offset::ZERO,
        is_prefix: false,
    }
}

fn with<B>(batches: B) -> FetchResult<B> {
    FetchResult::Batches {
        batches,
        progress: LeaderProgress {
            high_watermark: Offset(4),
            log_start: Offset(1),
            ..LeaderProgress::default()
        },
    }
}

fn range() -> LogRange {
    LogRange {
        from: Offset(2),
        until: Offset(9),
    }
}

fn on_disk() -> FetchAttempt<Bytes> {
    FetchAttempt::OnDisk {
        range: range(),
        response: with(range()),
    }
}

fn in_memory(bytes: Bytes) -> FetchAttempt<Bytes> {
    FetchAttempt::PartitionResponse(with(bytes))
}

fn response(partition: u32, result: Result<FetchResult<Bytes>, ErrorCode>) -> PartitionResponse<Bytes> {
    PartitionResponse {
        partition: id(partition),
        leader_epoch: LeaderEpoch(3),
        result,
    }
}

/// Returns a feed with one fetch for each of these partitions.
fn fetched(partitions: &[u32]) -> Feed<Bytes> {
    let mut feed = Feed::new(LIMITS, |bytes| *bytes);
    for partition in partitions {
        feed.fetch(id(*partition), fetch(0));
    }
    feed
}

/// Takes the next fetch, asserts that it is for `partition`, and reports the given result for it.
fn try_next(
    feed: &mut Feed<Bytes>,
    partition: u32,
    attempt: Result<FetchAttempt<Bytes>, ErrorCode>,
) -> Option<DiskRead> {
    let (next, fetch) = feed.next_fetch().expect("a fetch");
    assert_eq!(next, id(partition));
    feed.tried(next, fetch, attempt)
}

/// Asserts the contents of the next message.
fn assert_sends(
    feed: &mut Feed<Bytes>,
    now: Duration,
    responses: Vec<PartitionResponse<Bytes>>,
    progressed: &[u32],
) {
    let message = Message {
        responses,
        progressed: progressed.iter().map(|partition| id(*partition)).collect(),
    };
    assert_eq!(feed.message(now), Some(message));
}

#[test]
fn responses_are_batched_in_arrival_order() {
    let mut feed = fetched(&[3, 1, 2]);
    assert_eq!(feed.next_wake(), Some(ms(0)));
    let diverging = FetchResult::Diverging(DivergingEpoch {
        epoch: LeaderEpoch(1),
        end_offset: Offset(3),
    });
    assert_eq!(try_next(&mut feed, 3, Ok(in_memory(10))), None);
    assert_eq!(try_next(&mut feed, 1, Err(ErrorCode::FencedLeaderEpoch)), None);
    assert_eq!(
        try_next(&mut feed, 2, Ok(FetchAttempt::PartitionResponse(diverging))),
        None
    );
    assert_eq!(feed.next_fetch(), None);
    let responses = vec![
        response(3, Ok(with(10))),
        response(1, Err(ErrorCode::FencedLeaderEpoch)),
        response(2, Ok(diverging)),
    ];
    assert_sends(&mut feed, ms(0), responses, &[]);
    assert_eq!((feed.message(ms(0)), feed.next_wake()), (None, None));
}

#[test]
fn fetch_waits_until_partition_is_ready() {
    let mut feed = fetched(&[1]);
    assert_eq!(try_next(&mut feed, 1, Ok(FetchAttempt::Nothing)), None);
    assert_eq!(
        (feed.next_fetch(), feed.message(ms(0)), feed.next_wake()),
        (None, None, None)
    );
    feed.ready(id(2));
    feed.ready(id(1));
    feed.ready(id(1));
    assert_eq!(feed.next_wake(), Some(ms(0)));
    assert_eq!(feed.next_fetch(), Some((id(1), fetch(0))), "no fetch of 2 waits");
    assert_eq!(feed.next_fetch(), None, "tried once");
}

#[test]
fn partition_ready_during_attempt_is_retried() {
    let mut feed = fetched(&[1]);
    let (partition, fetch) = feed.next_fetch().unwrap();
    feed.ready(partition);
    assert_eq!(feed.tried(partition, fetch, Ok(FetchAttempt::Nothing)), None);
    assert_eq!(feed.next_fetch(), Some((partition, fetch)));
}

#[test]
fn new_fetch_replaces_pending_one() {
    let mut feed = fetched(&[1]);
    feed.fetch(id(1), fetch(5));
    let (partition, taken) = feed.next_fetch().unwrap();
    assert_eq!(taken, fetch(5));
    // A new fetch arrives while the previous one is being tried.
    feed.fetch(id(1), fetch(6));
    assert_eq!(feed.tried(partition, taken, Ok(FetchAttempt::Nothing)), None);
    assert_eq!(feed.next_fetch(), Some((id(1), fetch(6))));
    assert_eq!(feed.next_fetch(), None);
}

#[test]
fn disk_read_does_not_delay_other_partitions() {
    let mut feed = fetched(&[1, 2]);
    let read = try_next(&mut feed, 1, Ok(on_disk())).unwrap();
    assert_eq!((read.partition, read.range), (id(1), range()));
    let failed = try_next(&mut feed, 2, Ok(on_disk())).unwrap();
    feed.fetch(id(3), fetch(0));
    try_next(&mut feed, 3, Ok(in_memory(10)));
    assert_sends(&mut feed, ms(0), vec![response(3, Ok(with(10)))], &[]);
    assert_eq!(feed.next_wake(), None);

    feed.read(read, Ok(70));
    feed.read(failed, Err(ErrorCode::StorageError));
    assert_eq!(feed.next_wake(), Some(ms(0)));
    assert_eq!(feed.next_fetch(), None);
    let responses = vec![
        response(1, Ok(with(70))),
        response(2, Err(ErrorCode::StorageError)),
    ];
    assert_sends(&mut feed, ms(0), responses, &[]);
    assert_eq!(feed.reading_bytes, 0);
}

#[test]
fn full_message_leaves_rest_for_next() {
    let mut feed = fetched(&[1, 2, 3, 4]);
    let reads = [1, 2].map(|partition| try_next(&mut feed, partition, Ok(on_disk())).unwrap());
    for read in reads {
        feed.read(read, Ok(150));
    }
    assert_eq!(feed.next_fetch(), None, "what was read goes first, and fills it");
    let read = |partition| response(partition, Ok(with(150)));
    assert_sends(&mut feed, ms(0), vec![read(1), read(2)], &[]);
    try_next(&mut feed, 3, Ok(in_memory(299)));
    try_next(&mut feed, 4, Ok(in_memory(299)));
    assert_eq!(feed.message(ms(0)).unwrap().responses.len(), 2);
}

#[test]
fn fetches_over_read_budget_are_deferred() {
    let mut feed = fetched(&[1, 2, 3, 4]);
    let first = try_next(&mut feed, 1, Ok(on_disk())).unwrap();
    let second = try_next(&mut feed, 2, Ok(on_disk())).unwrap();
    assert_eq!(try_next(&mut feed, 3, Ok(on_disk())), None);
    assert_eq!(try_next(&mut feed, 4, Ok(on_disk())), None);
    // The partition is fetched again, and deferred again.
    feed.fetch(id(3), fetch(1));
    assert_eq!(try_next(&mut feed, 3, Ok(on_disk())), None);
    assert_eq!((feed.next_fetch(), feed.next_wake()), (None, None));

    // If a read returns a batch larger than the per-read limit, the batch's full size counts
    // against the read budget.
    feed.read(first, Ok(200));
    feed.read(second, Ok(0));
    assert_eq!(
        feed.next_fetch(),
        Some((id(3), fetch(1))),
        "its answer is in a message"
    );
    assert_eq!(feed.next_fetch(), Some((id(4), fetch(0))));
    assert_eq!(feed.next_fetch(), None, "each once");
}

#[test]
fn finished_read_holds_budget_until_sent() {
    let mut feed = fetched(&[1, 2, 3]);
    let read = try_next(&mut feed, 1, Ok(on_disk())).unwrap();
    feed.read(read, Ok(250));
    try_next(&mut feed, 2, Ok(in_memory(100)));
    assert_eq!(feed.next_fetch(), None, "the message is full");
    feed.message(ms(0)).unwrap();

    let read = try_next(&mut feed, 3, Ok(on_disk())).unwrap();
    feed.read(read, Ok(250));
    assert!(!feed.may_read());
    feed.next_fetch();
    assert!(feed.may_read());
}

#[test]
fn high_watermark_is_piggybacked_or_flushed() {
    let mut feed = fetched(&[1]);
    assert!(feed.progressed(id(2), ms(100)));
    assert!(!feed.progressed(id(3), ms(110)), "they go together");
    assert_eq!(feed.message(ms(119)), None);
    try_next(&mut feed, 1, Ok(in_memory(10)));
    assert_sends(&mut feed, ms(119), vec![response(1, Ok(with(10)))], &[2, 3]);
    assert_eq!((feed.message(ms(120)), feed.next_wake()), (None, None));

    assert!(feed.progressed(id(2), ms(200)));
    assert_eq!(feed.next_wake(), Some(ms(220)));
    assert_eq!(feed.message(ms(219)), None);
    assert_sends(&mut feed, ms(220), vec![], &[2]);
    assert_eq!((feed.message(ms(300)), feed.next_wake()), (None, None));
}

#[test]
fn high_watermark_in_response_is_not_repeated() {
    let mut feed = fetched(&[1]);
    feed.progressed(id(1), ms(0));
    try_next(&mut feed, 1, Ok(in_memory(10)));
    assert_sends(&mut feed, ms(5), vec![response(1, Ok(with(10)))], &[]);
    // Once a response has carried the high watermark, no separate update follows after the delay.
    feed.fetch(id(1), fetch(0));
    feed.progressed(id(1), ms(10));
    let (partition, fetch) = feed.next_fetch().unwrap();
    feed.message(ms(10));
    feed.tried(partition, fetch, Ok(in_memory(10)));
    feed.message(ms(11)).unwrap();
    assert_eq!((feed.message(ms(30)), feed.next_wake()), (None, None));
}

#[test]
fn high_watermark_missing_from_response_is_sent_separately() {
    // The high watermark moved while the partition was being queried.
    let mut feed = fetched(&[1]);
    let (partition, fetch) = feed.next_fetch().unwrap();
    feed.progressed(partition, ms(0));
    feed.tried(partition, fetch, Ok(in_memory(10)));
    assert_sends(&mut feed, ms(0), vec![response(1, Ok(with(10)))], &[1]);
    // Three attempts that do not deliver the high watermark: an error response, a response that
    // waits for a disk read, and no response at all.
    for attempt in [
        Err(ErrorCode::FencedLeaderEpoch),
        Ok(on_disk()),
        Ok(FetchAttempt::Nothing),
    ] {
        let mut feed = fetched(&[1]);
        feed.progressed(id(1), ms(0));
        try_next(&mut feed, 1, attempt);
        assert_eq!(feed.message(ms(20)).unwrap().progressed, [id(1)]);
    }
}
