use std::sync::atomic::{AtomicUsize, Ordering};

use tidelog_types::{ClusterId, ErrorCode, LeaderEpoch, PartitionIndex};

use super::*;

fn name() -> TopicName {
    "orders".parse().unwrap()
}

fn partition() -> TopicPartition {
    TopicPartition {
        topic: name(),
        partition: PartitionIndex(0),
    }
}

fn broker(id: u32) -> BrokerId {
    BrokerId::new(id).unwrap()
}

fn answer(index: u64, leader: u32, epoch: u32) -> MetadataResponse {
    MetadataResponse {
        cluster_id: None,
        index,
        brokers: [(broker(1), "one:1".to_owned()), (broker(2), "two:2".to_owned())].into(),
        sick: Vec::new(),
        topics: vec![topic_update(index, Ok(entry(0, leader, epoch)))],
    }
}

fn entry(id: u8, leader: u32, epoch: u32) -> TopicEntry {
    TopicEntry {
        id_window: Duration::ZERO,
        topic_id: topic_id(id),
        partitions: vec![PartitionLeader {
            leader: BrokerId::new(leader),
            epoch: LeaderEpoch(epoch),
        }],
    }
}

fn topic_update(index: u64, entry: Result<TopicEntry>) -> TopicUpdate {
    TopicUpdate {
        name: name(),
        index,
        entry,
    }
}

fn topic_id(id: u8) -> TopicId {
    TopicId(uuid::Uuid::from_bytes([id; 16]))
}

fn unknown() -> Error {
    Error::new(
        ErrorKind::Refused(ErrorCode::UnknownTopicOrPartition),
        "no such topic",
    )
}

fn topic_response(index: u64, topic: Result<TopicEntry>) -> MetadataResponse {
    MetadataResponse {
        index,
        topics: vec![topic_update(index, topic)],
        ..MetadataResponse::default()
    }
}

fn cluster(id: u8) -> Option<ClusterId> {
    ClusterId::from_slice(&[id; 16])
}

fn metadata(bootstrap: &[&str]) -> Metadata {
    let bootstrap = bootstrap.iter().map(ToString::to_string).collect();
    Metadata::new(bootstrap, HomeCluster::default(), Arc::default())
}

fn leader(snapshot: &Snapshot) -> Option<(u32, u32)> {
    snapshot
        .leader(&name(), topic_id(0), PartitionIndex(0))
        .map(|(broker, epoch, _)| (broker.get(), epoch.0))
}

#[test]
fn lagging_response_does_not_restore_old_leader() {
    let mut snapshot = Snapshot::default();
    snapshot.merge(answer(10, 1, 4));
    snapshot.merge(answer(9, 2, 3));
    assert_eq!(leader(&snapshot), Some((1, 4)));
    snapshot.merge(answer(11, 2, 5));
    assert_eq!(leader(&snapshot), Some((2, 5)));
}

#[test]
fn lost_right_is_not_taken_for_deletion() {
    let denied = || {
        Error::new(
            ErrorKind::Refused(ErrorCode::TopicAuthorizationFailed),
            "no right",
        )
    };
    let mut snapshot = Snapshot::default();
    snapshot.merge(topic_response(9, Err(denied())));
    assert_eq!(snapshot.denial(&name()), Some(&denied()));
    snapshot.merge(answer(10, 1, 4));
    snapshot.merge(topic_response(11, Err(denied())));
    assert!(!snapshot.is_deleted(topic_id(0)) && snapshot.entry(&name(), topic_id(0)).is_some());
}

#[test]
fn only_newer_leader_hint_is_applied() {
    let mut snapshot = Snapshot::default();
    snapshot.merge(answer(10, 1, 4));
    let hint = |id, epoch| LeaderHint {
        broker: broker(id),
        epoch: LeaderEpoch(epoch),
        address: "three:3".into(),
    };
    assert!(
        !snapshot.apply_hint(&partition(), Some(topic_id(0)), &hint(2, 3)),
        "an older epoch"
    );
    assert!(snapshot.apply_hint(&partition(), Some(topic_id(0)), &hint(3, 5)));
    assert_eq!(
        snapshot.leader(&name(), topic_id(0), PartitionIndex(0)),
        Some((broker(3), LeaderEpoch(5), "three:3"))
    );
}

#[test]
fn topic_unknown_to_lagging_broker_stays_known() {
    let mut snapshot = Snapshot::default();
    snapshot.merge(answer(10, 1, 4));
    snapshot.merge(topic_response(9, Err(unknown())));
    assert_eq!(leader(&snapshot), Some((1, 4)));
    assert!(!snapshot.is_deleted(topic_id(0)));
    snapshot.merge(topic_response(12, Err(unknown())));
    assert_eq!(leader(&snapshot), None);
    assert!(snapshot.is_deleted(topic_id(0)));
}

#[test]
fn restored_topic_reappears_under_any_name() {
    let mut snapshot = Snapshot::default();
    snapshot.merge(topic_response(10, Ok(entry(1, 1, 4))));
    snapshot.merge(topic_response(12, Err(unknown())));
    assert!(snapshot.is_deleted(topic_id(1)));
    let renamed = |index| MetadataResponse {
        topics: vec![TopicUpdate {
            name: "orders-old".parse().unwrap(),
            index,
            entry: Ok(entry(1, 2, 6)),
        }],
        ..topic_response(index, Err(unknown()))
    };
    snapshot.merge(renamed(14));
    assert!(!snapshot.is_deleted(topic_id(1)));
    assert_eq!(snapshot.id(&name()), None);
}

#[test]
fn lagging_broker_does_not_undo_topic_recreation() {
    let mut snapshot = Snapshot::default();
    snapshot.merge(topic_response(10, Ok(entry(1, 1, 4))));
    snapshot.merge(topic_response(12, Ok(entry(2, 2, 0))));
    // The new topic's leader epoch is lower than the old topic's, but the two are unrelated.
    assert_eq!(snapshot.id(&name()), Some(topic_id(2)));
    assert!(snapshot.is_deleted(topic_id(1)) && !snapshot.is_deleted(topic_id(2)));
    for stale in [Ok(entry(1, 1, 9)), Err(unknown())] {
        snapshot.merge(topic_response(11, stale));
        assert_eq!(snapshot.id(&name()), Some(topic_id(2)));
    }
    assert_eq!(snapshot.leader(&name(), topic_id(1), PartitionIndex(0)), None);
    let hint = LeaderHint {
        broker: broker(1),
        epoch: LeaderEpoch(9),
        address: "one:1".into(),
    };
    assert!(
        !snapshot.apply_hint(&partition(), Some(topic_id(1)), &hint),
        "the old topic's"
    );
    // An id that the client has never seen does not count as deleted, because the topic may be
    // newer than the client's metadata.
    assert!(!snapshot.is_deleted(topic_id(3)));
}

#[test]
fn client_sees_own_deletions_and_creations() {
    let metadata = metadata(&["one:1"]);
    metadata.merge(topic_response(10, Ok(entry(1, 1, 4))));
    let before = metadata.version();
    metadata.deleted("orders", 12);
    metadata.created("orders", 13, topic_id(2));
    assert_ne!(metadata.version(), before);
    assert!(metadata.snapshot().is_deleted(topic_id(1)));
    // A lagging broker knows only the old topic.
    metadata.merge(topic_response(11, Ok(entry(1, 1, 4))));
    assert_eq!(metadata.snapshot().id(&name()), None);
    metadata.merge(topic_response(14, Ok(entry(2, 1, 0))));
    assert_eq!(metadata.snapshot().id(&name()), Some(topic_id(2)));
    // A broker reported the new topic before the create call returned. Recording the creation
    // afterwards must not discard that entry.
    metadata.created("orders", 13, topic_id(2));
    assert_eq!(metadata.snapshot().id(&name()), Some(topic_id(2)));
}

#[tokio::test(start_paused = true)]
async fn unknown_since_is_kept_until_topic_appears() {
    let mut snapshot = Snapshot::default();
    let begun = Instant::now();
    for index in 1..4 {
        snapshot.merge(topic_response(index, Err(unknown())));
        assert_eq!(snapshot.unknown_since(&name()), Some(begun));
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    snapshot.merge(topic_response(5, Ok(entry(1, 1, 0))));
    assert_eq!(snapshot.unknown_since(&name()), None);
}

#[tokio::test(start_paused = true)]
async fn persistently_unknown_topic_is_final_error() {
    let metadata = Arc::new(metadata(&["one:1"]));
    let script = vec![Ok(topic_response(1, Err(unknown())))];
    let task = tokio::spawn(Arc::clone(&metadata).run(Script(Mutex::new(script))));
    let error = metadata
        .topic(&name(), Instant::now() + Duration::from_secs(5))
        .await
        .unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::UnknownTopicOrPartition));
    assert!(!error.is_retriable(), "{error:?}");
    task.abort();
}

/// Brokers of two clusters: addresses that begin with "foreign" belong to the second.
struct TwoClusters {
    ours_are_down: bool,
}

impl MetadataSource for TwoClusters {
    async fn fetch(&self, address: &str, _: Vec<TopicName>, _: u64) -> Result<MetadataResponse> {
        let is_foreign = address.starts_with("foreign");
        if !is_foreign && self.ours_are_down {
            return Err(Error::new(ErrorKind::Unreachable, "refused"));
        }
        Ok(MetadataResponse {
            cluster_id: cluster(if is_foreign { 2 } else { 1 }),
            ..answer(1, 2, 1)
        })
    }
}

fn is_foreign(error: &Error) -> bool {
    let names = [cluster(1), cluster(2)].map(|id| id.unwrap().to_string());
    error.kind() == ErrorKind::ForeignCluster
        && !error.is_retriable()
        && names.iter().all(|name| error.message().contains(name))
        && error.message().contains("foreign:7171")
}

#[tokio::test(start_paused = true)]
async fn bootstrap_check_rejects_mixed_clusters_but_tolerates_downtime() {
    let up = TwoClusters { ours_are_down: false };
    for bootstrap in [["foreign:7171", "ours:7171"], ["ours:7171", "foreign:7171"]] {
        let metadata = metadata(&bootstrap);
        assert!(metadata.refresh_once(&up).await);
        let greeted = metadata.check_bootstrap_addresses(&up).await.unwrap_err();
        assert_eq!(greeted.kind(), ErrorKind::ForeignCluster, "{greeted}");
    }
    let metadata = metadata(&["ours:7171", "mute:7171"]);
    metadata.merge(answer(1, 2, 1));
    let begun = Instant::now();
    metadata
        .check_bootstrap_addresses(&OneSilentSource(AtomicUsize::default()))
        .await
        .unwrap();
    assert!(begun.elapsed() <= BOOTSTRAP_CHECK_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn foreign_address_is_skipped_while_own_cluster_responds() {
    let metadata = metadata(&["ours:7171", "foreign:7171"]);
    let home = metadata.home.check_response(MetadataResponse {
        cluster_id: cluster(1),
        ..MetadataResponse::default()
    });
    home.unwrap();
    for _ in 0..50 {
        metadata.refresh_once(&TwoClusters { ours_are_down: false }).await;
        tokio::time::advance(Duration::from_secs(1)).await;
        metadata.check_cluster().unwrap();
    }
    assert_eq!(metadata.snapshot().cluster_id, cluster(1));
}

#[tokio::test(start_paused = true)]
async fn lost_cluster_is_reported_until_it_returns() {
    let metadata = metadata(&["ours:7171", "foreign:7171"]);
    let ours = MetadataResponse {
        cluster_id: cluster(1),
        ..MetadataResponse::default()
    };
    metadata.merge(metadata.home.check_response(ours.clone()).unwrap());
    let gone = TwoClusters { ours_are_down: true };
    for _ in 0..4 {
        metadata.refresh_once(&gone).await;
    }
    metadata.check_cluster().expect("a moment's outage");
    tokio::time::advance(Duration::from_secs(3)).await;
    metadata.refresh_once(&gone).await;
    assert!(is_foreign(&metadata.check_cluster().unwrap_err()));
    let deadline = Instant::now() + Duration::from_mins(1);
    assert!(is_foreign(&metadata.topic(&name(), deadline).await.unwrap_err()));
    metadata.snapshot.send_modify(|snapshot| {
        let topic_response = topic_response(1, Ok(entry(1, 1, 0)));
        let astray = snapshot.final_error.clone();
        let snapshot = Arc::make_mut(snapshot);
        snapshot.merge(topic_response);
        snapshot.final_error = astray;
    });
    assert!(
        is_foreign(&metadata.topic(&name(), deadline).await.unwrap_err()),
        "a topic that is known"
    );
    metadata.merge(metadata.home.check_response(ours).unwrap());
    metadata.check_cluster().unwrap();
}

struct Script(Mutex<Vec<Result<MetadataResponse>>>);

impl MetadataSource for Script {
    async fn fetch(&self, _: &str, _: Vec<TopicName>, _: u64) -> Result<MetadataResponse> {
        let next = self.0.lock().pop();
        match next {
            Some(answer) => answer,
            None => std::future::pending().await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn topic_lookup_waits_across_failures() {
    let metadata = Arc::new(metadata(&["one:1"]));
    let script = vec![
        Ok(answer(1, 2, 1)),
        Err(Error::new(ErrorKind::Unreachable, "refused")),
    ];
    let task = tokio::spawn(Arc::clone(&metadata).run(Script(Mutex::new(script))));
    let entry = metadata
        .topic(&name(), Instant::now() + Duration::from_secs(5))
        .await
        .unwrap();
    assert_eq!(entry.partitions[0].leader, Some(broker(2)));
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn wait_timeout_reports_last_cause() {
    let metadata = Arc::new(metadata(&["one:1"]));
    let script = vec![Err(Error::new(ErrorKind::Unreachable, "connection refused"))];
    let task = tokio::spawn(Arc::clone(&metadata).run(Script(Mutex::new(script))));
    let error = metadata
        .ready(Instant::now() + Duration::from_secs(5))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable);
    assert!(
        error.message().contains("one:1") && error.message().contains("connection refused"),
        "{error}"
    );
    task.abort();
}

/// One broker accepts requests and never responds. The others respond.
struct OneSilentSource(AtomicUsize);

impl MetadataSource for OneSilentSource {
    async fn fetch(&self, address: &str, _: Vec<TopicName>, _: u64) -> Result<MetadataResponse> {
        self.0.fetch_add(1, Ordering::Relaxed);
        if address == "mute:1" {
            std::future::pending::<()>().await;
        }
        Ok(answer(1, 2, 1))
    }
}

#[tokio::test(start_paused = true)]
async fn silent_broker_does_not_block_refresh() {
    for bootstrap in [["mute:1", "two:2"], ["two:2", "mute:1"]] {
        let metadata = metadata(&bootstrap);
        let ask = OneSilentSource(AtomicUsize::default());
        let begun = Instant::now();
        assert!(metadata.refresh_once(&ask).await);
        let request_count = ask.0.load(Ordering::Relaxed) as u32;
        assert_eq!(begun.elapsed(), HEDGE_DELAY * (request_count - 1));
        assert_eq!(leader(&metadata.snapshot()), Some((2, 1)));
    }
}

/// A source whose brokers all refuse connections.
#[derive(Default)]
struct UnreachableSource(AtomicUsize);

impl MetadataSource for Arc<UnreachableSource> {
    async fn fetch(&self, _: &str, _: Vec<TopicName>, _: u64) -> Result<MetadataResponse> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Err(Error::new(ErrorKind::Unreachable, "refused"))
    }
}

#[tokio::test(start_paused = true)]
async fn unreachable_brokers_are_retried_once_per_second() {
    let metadata = Arc::new(metadata(&["one:1"]));
    let source = Arc::new(UnreachableSource::default());
    let task = tokio::spawn(Arc::clone(&metadata).run(Arc::clone(&source)));
    let end = Instant::now() + Duration::from_mins(1);
    // Failing partitions request refreshes continuously.
    while Instant::now() < end {
        metadata.request_refresh();
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let request_count = source.0.load(Ordering::Relaxed);
    assert!((30..=75).contains(&request_count), "asked {request_count} times");
    task.abort();
}

/// A metadata source that holds each response until the test releases it. The response describes
/// the topic as it was when the request arrived.
struct GatedSource {
    topic: Arc<AtomicUsize>,
    release: Arc<tokio::sync::Semaphore>,
}

impl MetadataSource for GatedSource {
    async fn fetch(&self, _: &str, _: Vec<TopicName>, _: u64) -> Result<MetadataResponse> {
        let topic = self.topic.load(Ordering::Relaxed);
        self.release.acquire().await.unwrap().forget();
        Ok(topic_response(topic as u64, Ok(entry(topic as u8, 1, 0))))
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_new_topic_is_looked_up_without_a_pause() {
    let (metadata, began) = (Arc::new(metadata(&["one:1"])), Instant::now());
    let task = tokio::spawn(Arc::clone(&metadata).run(GatedSource {
        topic: Arc::new(AtomicUsize::new(1)),
        release: Arc::new(tokio::sync::Semaphore::new(10)),
    }));
    let deadline = began + Duration::from_secs(5);
    metadata.ready(deadline).await.unwrap();
    for waited in [Duration::ZERO, MIN_INTERVAL] {
        metadata.refresh_topics([name()], deadline).await.unwrap();
        assert_eq!(began.elapsed(), waited);
    }
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn refresh_ignores_response_to_earlier_request() {
    let metadata = Arc::new(metadata(&["one:1"]));
    let topic = Arc::new(AtomicUsize::new(1));
    let release = Arc::new(tokio::sync::Semaphore::new(0));
    let held = GatedSource {
        topic: Arc::clone(&topic),
        release: Arc::clone(&release),
    };
    let task = tokio::spawn(Arc::clone(&metadata).run(held));
    tokio::task::yield_now().await;
    // The topic is recreated while the request is in flight.
    topic.store(2, Ordering::Relaxed);
    let deadline = Instant::now() + Duration::from_secs(5);
    let asking = metadata.refresh_topics([name()], deadline);
    tokio::pin!(asking);
    release.add_permits(1);
    let early = tokio::time::timeout(MIN_INTERVAL / 2, &mut asking).await;
    assert!(early.is_err(), "{early:?}");
    assert_eq!(metadata.snapshot().id(&name()), Some(topic_id(1)));
    release.add_permits(10);
    asking.await.unwrap();
    assert_eq!(metadata.snapshot().id(&name()), Some(topic_id(2)));
    task.abort();
}

fn with_sick_broker() -> Metadata {
    let metadata = metadata(&["balancer:1"]);
    metadata.merge(MetadataResponse {
        sick: vec!["one:1".to_owned()],
        ..answer(10, 2, 2)
    });
    metadata
}

#[test]
fn sick_broker_and_its_possible_aliases_are_avoided_until_unmarked() {
    let metadata = with_sick_broker();
    let used = || {
        (0..6)
            .filter_map(|_| metadata.address(None))
            .collect::<BTreeSet<_>>()
    };
    metadata.merge(answer(9, 1, 1));
    assert_eq!(used(), BTreeSet::from(["two:2".to_owned()]));
    metadata.merge(answer(11, 2, 2));
    assert_eq!(used().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn broker_with_a_late_response_goes_before_a_sick_one() {
    let metadata = with_sick_broker();
    metadata
        .reachability
        .lock()
        .called(&"two:2".into(), Instant::now());
    tokio::time::advance(LATE).await;
    metadata.look();
    assert!((0..6).all(|_| metadata.address(None).unwrap() == "two:2"));
}

#[tokio::test(start_paused = true)]
async fn call_begun_long_after_the_mark_stays_at_sick_broker() {
    let (metadata, now) = (with_sick_broker(), Instant::now());
    let ends = |began| tokio::time::timeout(MAX_AGE, metadata.until_sick("one:1", began));
    assert!(ends(now).await.unwrap().is_outcome_unknown());
    assert!(ends(now + Duration::from_secs(1)).await.is_err());
}

#[test]
fn stream_that_has_long_been_idle_causes_no_look() {
    let (metadata, now) = (metadata(&["one:1"]), Instant::now());
    assert_eq!(metadata.look_if_quiet(now, now + MAX_AGE), None);
    assert!(!metadata.is_looking());
}
