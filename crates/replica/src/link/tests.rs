use tidelog_types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

use super::*;

const EPOCH: BrokerEpoch = BrokerEpoch(7);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn broker(id: u32) -> BrokerId {
    BrokerId::new(id).unwrap()
}

fn id(partition: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId::from_slice(&[1; 16]).unwrap(),
        partition: PartitionIndex(partition),
    }
}

fn position(leader: u32) -> FetchPosition {
    FetchPosition {
        leader: broker(leader),
        leader_epoch: LeaderEpoch(3),
        fetch_offset: Offset(5),
        last_fetched_epoch: Some(LeaderEpoch(3)),
        durable_end: Offset(4),
        log_start: Offset::ZERO,
        durable_start: Offset::ZERO,
        clean_end: Offset::ZERO,
        is_prefix: false,
    }
}

fn query(partition: u32, fetch: bool, durable: bool) -> LinkQuery {
    LinkQuery {
        partition: id(partition),
        fetch,
        durable,
        is_new: false,
    }
}

/// Returns a partition's first query on a stream.
fn first(partition: u32, durable: bool) -> LinkQuery {
    LinkQuery {
        is_new: true,
        ..query(partition, true, durable)
    }
}

/// Returns all steps that are due.
fn due(link: &mut Link, now: Duration) -> Vec<Step> {
    std::iter::from_fn(|| link.advance(now, Some(EPOCH))).collect()
}

/// A link to broker 2, with an open stream on which each of these partitions has fetched.
fn open(partitions: &[u32]) -> Link {
    let mut link = Link::new(broker(2), 10);
    for partition in partitions {
        link.queue(id(*partition), LinkWork::Fetch);
    }
    let ids: Vec<_> = partitions.iter().map(|partition| id(*partition)).collect();
    assert_eq!(
        due(&mut link, ms(0)),
        [Step::CheckMembers(ids), Step::Open(EPOCH)]
    );
    link.opened(ms(0));
    assert_eq!(link.take_queries().len(), partitions.len());
    assert_eq!(due(&mut link, ms(0)), [Step::Heartbeat]);
    link
}

#[test]
fn stream_opens_once_registered_and_following() {
    let mut link = Link::new(broker(2), 10);
    assert_eq!(due(&mut link, ms(0)), []);
    assert_eq!(link.next_wake(), None);
    link.queue(id(1), LinkWork::Durable);
    assert_eq!(link.advance(ms(1), None), None);
    assert_eq!(link.next_wake(), None, "only a registration helps");
    assert_eq!(
        due(&mut link, ms(2)),
        [Step::CheckMembers(vec![id(1)]), Step::Open(EPOCH)]
    );
    assert!(
        !link.has_pending() && link.take_queries().is_empty(),
        "the stream is not open yet"
    );
    link.opened(ms(3));
    assert_eq!(due(&mut link, ms(3)), [Step::Heartbeat]);
    assert_eq!(link.take_queries(), [first(1, true)], "and it fetches, too");
    assert!(!link.has_pending());
}

#[test]
fn no_stream_opens_without_following_partitions() {
    let mut link = Link::new(broker(2), 10);
    for partition in [1, 2] {
        link.queue(id(partition), LinkWork::Fetch);
    }
    assert_eq!(
        link.advance(ms(0), Some(EPOCH)),
        Some(Step::CheckMembers(vec![id(1), id(2)]))
    );
    // One partition starts following again during the check.
    link.queue(id(2), LinkWork::Fetch);
    link.gone(&[id(1), id(2)]);
    assert!(!link.has(id(1)) && link.has(id(2)));
    assert_eq!(due(&mut link, ms(0)), [Step::Open(EPOCH)]);
    link.closed(ms(1), 0);
    assert_eq!(
        link.advance(ms(100), Some(EPOCH)),
        Some(Step::CheckMembers(vec![id(2)])),
        "after every stream"
    );
    link.gone(&[id(2)]);
    assert_eq!(due(&mut link, ms(200)), []);
}

#[test]
fn reconnect_pause_doubles_until_stream_lasts() {
    let mut link = open(&[1]);
    let mut now = ms(0);
    let mut reopen = |link: &mut Link, lasts: Option<u64>, jitter_per_mille: u32| {
        now += ms(lasts.unwrap_or_default());
        link.closed(now, jitter_per_mille);
        let open_at = link.next_wake().unwrap();
        let pause = open_at.saturating_sub(now);
        assert_eq!(due(link, open_at.saturating_sub(ms(1))), []);
        now = open_at;
        assert_eq!(
            due(link, now),
            [Step::CheckMembers(vec![id(1)]), Step::Open(EPOCH)]
        );
        if lasts.is_some() {
            link.opened(now);
        }
        pause.as_millis()
    };
    assert_eq!(reopen(&mut link, Some(1000), 0), 20);
    assert_eq!(
        [(); 7].map(|()| reopen(&mut link, None, 0)),
        [40, 80, 160, 320, 640, 1000, 1000]
    );
    assert_eq!(
        reopen(&mut link, Some(1000), 500),
        1500,
        "it lasted no longer than a pause"
    );
    assert_eq!(reopen(&mut link, Some(1001), 0), 20);
    assert_eq!(reopen(&mut link, Some(0), 250), 50);
}

#[test]
fn stream_is_closed_after_open_timeout() {
    let mut link = open(&[1]);
    link.closed(ms(0), 0);
    assert_eq!(due(&mut link, ms(20)).last(), Some(&Step::Open(EPOCH)));
    assert_eq!(link.next_wake(), Some(ms(5_020)));
    assert_eq!(due(&mut link, ms(5_019)), []);
    let close = Step::Close(CloseReason::NotOpened);
    assert_eq!(link.advance(ms(5_020), Some(EPOCH)), Some(close));
    link.closed(ms(5_020), 0);
    assert_eq!(
        link.next_wake(),
        Some(ms(5_060)),
        "the wait does not count as a stream that lasted"
    );
}

#[test]
fn new_broker_epoch_closes_stream() {
    let new_epoch = Some(BrokerEpoch(8));
    for is_open in [false, true] {
        let mut link = Link::new(broker(2), 10);
        link.queue(id(1), LinkWork::Fetch);
        assert_eq!(due(&mut link, ms(0)).len(), 2);
        if is_open {
            link.opened(ms(1));
        }
        let close = Some(Step::Close(CloseReason::Reregistered));
        assert_eq!(link.advance(ms(2), None), close);
        assert_eq!(link.advance(ms(2), new_epoch), close);
        link.closed(ms(2), 0);
        assert_eq!(
            link.advance(ms(30), new_epoch),
            Some(Step::CheckMembers(vec![id(1)]))
        );
        assert_eq!(link.advance(ms(30), new_epoch), Some(Step::Open(BrokerEpoch(8))));
    }
}

#[test]
fn heartbeat_on_open_and_every_half_second() {
    let mut link = open(&[1]);
    assert_eq!(link.next_wake(), Some(ms(500)));
    assert_eq!(due(&mut link, ms(499)), []);
    assert_eq!(due(&mut link, ms(700)), [Step::Heartbeat]);
    assert_eq!(
        link.next_wake(),
        Some(ms(1200)),
        "what was late is not made up for"
    );
}

#[test]
fn partition_is_queued_only_once() {
    let mut link = open(&[1, 2]);
    link.queue(id(2), LinkWork::Durable);
    link.queue(id(1), LinkWork::Fetch);
    link.queue(id(2), LinkWork::Fetch);
    link.queue(id(1), LinkWork::Fetch);
    assert_eq!(link.take_queries(), [query(2, true, true), query(1, true, false)]);
    assert_eq!(link.take_queries(), []);
}

#[test]
fn partitions_over_limit_go_into_next_message() {
    let mut link = Link::new(broker(2), 2);
    for partition in 1..=3 {
        link.queue(id(partition), LinkWork::Fetch);
    }
    assert_eq!(due(&mut link, ms(0)).len(), 2);
    link.opened(ms(0));
    assert_eq!(link.take_queries(), [first(1, false), first(2, false)]);
    assert!(link.has_pending());
    // A partition that is queued again goes to the back.
    link.queue(id(1), LinkWork::Durable);
    assert_eq!(link.take_queries(), [first(3, false), query(1, false, true)]);
    assert!(!link.has_pending());
}

#[test]
fn request_drops_partitions_following_other_leaders() {
    let mut link = open(&[1, 2, 3, 4, 5]);
    let reply = |follows: Option<u32>, fetch: Option<u32>, durable: Option<u32>| LinkReply {
        follows: follows.map(broker),
        fetch: fetch.map(position),
        durable: durable.map(position),
    };
    let replies = vec![
        (id(1), reply(Some(2), Some(2), Some(2))),
        // This partition is not allowed to fetch now, but stays on the link.
        (id(2), reply(Some(2), None, Some(2))),
        (id(3), reply(Some(9), Some(9), Some(9))),
        (id(4), LinkReply::default()),
        (id(5), LinkReply::default()),
    ];
    // This partition started following again after it was queried.
    link.queue(id(5), LinkWork::Fetch);
    let request = Request {
        fetches: vec![(id(1), position(2))],
        durable: vec![(id(1), position(2)), (id(2), position(2))],
    };
    assert_eq!(link.request(replies), request);
    let has = [1, 2, 3, 4, 5].map(|partition| link.has(id(partition)));
    assert_eq!(has, [true, true, false, false, true]);
    assert!(link.request(Vec::new()).is_empty());
}

#[test]
fn refused_partition_retries_after_delay() {
    let mut link = open(&[1, 2, 3]);
    link.fetch_outcome(id(1), FetchOutcome::Refused, ms(10));
    link.fetch_outcome(id(3), FetchOutcome::Refused, ms(40));
    assert_eq!(link.next_wake(), Some(ms(60)));
    assert_eq!(due(&mut link, ms(59)), []);
    assert!(!link.has_pending());
    assert_eq!(due(&mut link, ms(60)), []);
    assert_eq!(
        link.take_queries(),
        [query(1, true, false), query(3, true, false)]
    );
    // After a later refusal, a partition waits the full delay again. A partition that has been
    // removed is not retried at all.
    link.fetch_outcome(id(1), FetchOutcome::Refused, ms(70));
    link.fetch_outcome(id(2), FetchOutcome::Refused, ms(70));
    link.gone(&[id(2)]);
    assert_eq!(due(&mut link, ms(119)), []);
    assert!(!link.has_pending());
    assert_eq!(due(&mut link, ms(120)), []);
    assert_eq!(link.take_queries(), [query(1, true, false)]);
}

#[test]
fn new_stream_refetches_all_without_retry_delay() {
    let mut link = open(&[1, 2]);
    link.fetch_outcome(id(1), FetchOutcome::Refused, ms(10));
    link.closed(ms(11), 0);
    assert_eq!(due(&mut link, ms(31)).len(), 2);
    link.opened(ms(32));
    assert_eq!(due(&mut link, ms(32)), [Step::Heartbeat]);
    assert_eq!(link.take_queries(), [first(1, false), first(2, false)]);
    assert_eq!(due(&mut link, ms(100)), []);
    assert_eq!(link.take_queries(), []);
}

#[test]
fn accepted_response_refetches_and_silent_one_rechecks() {
    let mut link = open(&[1, 2]);
    link.fetch_outcome(id(2), FetchOutcome::FetchOn, ms(10));
    link.fetch_outcome(id(1), FetchOutcome::Silent, ms(10));
    link.fetch_outcome(id(9), FetchOutcome::Silent, ms(10));
    assert_eq!(
        link.take_queries(),
        [query(2, true, false), query(1, false, false)]
    );
    assert!(!link.has(id(9)));
}

#[test]
fn fetch_errors_map_to_outcomes() {
    let stale = InvalidFetch::Stale {
        answered: LeaderEpoch(1),
    };
    let gap = InvalidFetch::Gap {
        base_offset: Offset(3),
        log_end: Offset(2),
    };
    let disorder = InvalidFetch::EpochOutOfOrder {
        base_offset: Offset(3),
        epoch: LeaderEpoch(1),
        after: Some(LeaderEpoch(2)),
    };
    assert_eq!(
        [Ok(true), Ok(false), Err(&stale), Err(&gap), Err(&disorder)].map(FetchOutcome::from),
        [
            FetchOutcome::FetchOn,
            FetchOutcome::Silent,
            FetchOutcome::Silent,
            FetchOutcome::Refused,
            FetchOutcome::Refused
        ]
    );
}
