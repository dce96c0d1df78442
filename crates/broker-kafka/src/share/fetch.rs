//! ShareFetch and ShareAcknowledge.
//!
//! A share session ends with its connection, and its records are then released. This broker serves
//! the session's partitions even if it does not lead them, so a new leader fails no request.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tidelog_broker::service::TopicRef;
use tidelog_broker::service::access::Operation;
use tidelog_broker::service::access::authorizer::Direction;
use tidelog_broker::service::log::FetchPermit;
use tidelog_broker::service::queues::Demand;
use tidelog_broker::service::queues::work::{Delivery, MAX_WAIT, WorkerOptions};
use tidelog_cluster::queue::QueueImage;
use tidelog_kafka::messages::share_acknowledge_response as acknowledged;
use tidelog_kafka::messages::share_fetch_response::{
    LeaderIdAndEpoch, PartitionData, ShareFetchableTopicResponse,
};
use tidelog_kafka::messages::{
    GroupId as KafkaId, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse,
};
use tidelog_kafka::{Request, StrBytes, share};
use tidelog_share::Span;
use tidelog_share::command::Acknowledgement;
use tidelog_share::limits::{MAX_ACKNOWLEDGED_RECORDS, MAX_ACKNOWLEDGEMENTS, MAX_ACQUIRED_RECORDS};
use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;
use tidelog_types::{ErrorCode, LeaderEpoch, PartitionIndex, Refusal, TopicId, TopicIdPartition};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use super::records;
use crate::call::Call;
use crate::connection_members::MemberKey;
use crate::convert::millis;
use crate::groups::{group_id, member_id};
use crate::response::Response;
use crate::share_session::{HeldRecords, ShareSession, Verdicts};

/// The epochs of the requests that open and close a session.
const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;
/// Maximum number of sessions on one connection. A normal client has only one.
const MAX_SESSIONS: usize = 16;
/// Maximum size of the records of one response, in bytes.
const MAX_BYTES: usize = 4 * 1024 * 1024;

type Sessions = HashMap<MemberKey, ShareSession>;
type Results = BTreeMap<TopicIdPartition, Result<(), Refusal>>;

/// A negative index becomes one that no topic has.
fn partition(topic_id: Uuid, index: i32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId(topic_id),
        partition: PartitionIndex(index.cast_unsigned()),
    }
}

/// Lists the partitions of a request of either API, each with its verdicts.
macro_rules! verdicts {
    ($request:expr) => {{
        let mut all = Vec::new();
        for topic in &$request.topics {
            for one in &topic.partitions {
                let batches = one.acknowledgement_batches.iter().map(|batch| Verdicts {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    types: &batch.acknowledge_types,
                });
                all.push((partition(topic.topic_id, one.partition_index), batches.collect()));
            }
        }
        all
    }};
}

pub(crate) async fn fetch(call: Call, request: Request) -> Response {
    let request = match call.read::<ShareFetchRequest>(request) {
        Ok(request) => request,
        Err(ended) => return ended,
    };
    let deadline = Instant::now() + millis(request.max_wait_ms).min(MAX_WAIT);
    let (response, permit) = match serve_fetch(&call, &request, deadline).await {
        Ok(served) => served,
        Err(error) => {
            // Clients repeat a failed fetch at once.
            if !matches!(
                error.code,
                ErrorCode::ShareSessionNotFound | ErrorCode::InvalidShareSessionEpoch
            ) {
                sleep_until(deadline).await;
            }
            let (code, message) = call.code_and_message(&error);
            (
                ShareFetchResponse::default()
                    .with_error_code(code)
                    .with_error_message(message),
                None,
            )
        }
    };
    match call.respond::<ShareFetchRequest>(
        &response.with_throttle_time_ms(call.throttle_time_ms(Direction::Fetch)),
    ) {
        Response::Frame { pieces, .. } => Response::Frame { pieces, permit },
        other => other,
    }
}

async fn serve_fetch(
    call: &Call,
    request: &ShareFetchRequest,
    deadline: Instant,
) -> Result<(ShareFetchResponse, Option<FetchPermit>), Refusal> {
    let (key, epoch) = (
        key(request.group_id.as_ref(), request.member_id.as_ref())?,
        request.share_session_epoch,
    );
    let queue = call
        .api
        .queues
        .find_queue(&call.caller, Operation::Read, &key.0)?;
    let named: Vec<(_, Vec<_>)> = verdicts!(request);
    let mut sessions = call.connection.share_sessions.lock().await;
    if epoch == OPEN_EPOCH {
        if named.iter().any(|(_, verdicts)| !verdicts.is_empty()) {
            return Err(invalid(
                "the request that opens a share session cannot acknowledge records",
            ));
        }
        open(call, &mut sessions, &key).await?;
    }
    let session = next_request(&mut sessions, (&key, &queue), epoch)?;
    session
        .partitions
        .extend(named.iter().map(|(partition, _)| *partition));
    for topic in &request.forgotten_topics_data {
        for index in &topic.partitions {
            session.partitions.remove(&partition(topic.topic_id, *index));
        }
    }
    if session.partitions.len() > MAX_PARTITIONS_PER_REQUEST {
        sessions.remove(&key);
        return Err(invalid(&format!(
            "a share session cannot have more than {MAX_PARTITIONS_PER_REQUEST} partitions"
        ))
        .with_advice("use more consumers"));
    }
    let mut parts = Parts::new(call);
    for (partition, result) in acknowledge_all(call, &queue, &mut session.held, named).await {
        let part = parts.of(partition);
        (part.acknowledge_error_code, part.acknowledge_error_message) = call.outcome(&result);
    }
    let mut permit = None;
    if epoch == CLOSE_EPOCH {
        close(&mut sessions, &key).await;
    } else if request.max_records > 0 {
        permit = deliver(session, &queue, (request, deadline), &mut parts).await;
    }
    let response = ShareFetchResponse::default()
        .with_acquisition_lock_timeout_ms(queue.settings.lock.as_millis() as i32);
    Ok((response.with_responses(parts.into_topics()), permit))
}

/// Waits for records of the session's partitions, and adds them to the response.
async fn deliver(
    session: &mut ShareSession,
    queue: &QueueImage,
    (request, deadline): (&ShareFetchRequest, Instant),
    parts: &mut Parts<'_>,
) -> Option<FetchPermit> {
    let mut only = Vec::new();
    for &partition in &session.partitions {
        match check(parts.call, queue, partition) {
            Ok(()) => only.push((partition, Span::ALL)),
            Err(error) => parts.fail(partition, &error),
        }
    }
    // An acknowledgement's result must not wait for records. The client's next fetch does.
    let has_verdicts = request
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|one| !one.acknowledgement_batches.is_empty());
    let deadline = if has_verdicts { Instant::now() } else { deadline };
    // As in Kafka, a limit of no bytes gives no records. Any other limit gives at least one.
    if request.max_bytes <= 0 {
        sleep_until(deadline).await;
        return None;
    }
    let demand = Demand {
        max_records: request.max_records.unsigned_abs().min(MAX_ACQUIRED_RECORDS),
        max_bytes: (request.max_bytes.unsigned_abs() as usize).min(MAX_BYTES),
        wait: deadline.saturating_duration_since(Instant::now()),
        only: Some(only.clone()),
        ..Demand::default()
    };
    match session.worker.next(demand).await {
        Ok(delivery) => {
            session.held.add(&delivery);
            parts.add(&delivery);
            Some(delivery.permit)
        }
        Err(mut error) => {
            // Clients take most other codes of a partition as fatal.
            if error.code.is_retriable() {
                error.code = ErrorCode::OffsetNotAvailable;
            }
            for (partition, _) in only {
                parts.fail(partition, &error);
            }
            sleep_until(deadline).await;
            None
        }
    }
}

pub(crate) async fn acknowledge(call: Call, request: Request) -> Response {
    let request = match call.read::<ShareAcknowledgeRequest>(request) {
        Ok(request) => request,
        Err(ended) => return ended,
    };
    let (mut response, mut lock_ms) = (ShareAcknowledgeResponse::default(), 0);
    let served = serve_acknowledge(&call, &request).await;
    (response.error_code, response.error_message) = call.outcome(&served);
    if let Ok((results, lock)) = served {
        lock_ms = lock.as_millis() as i32;
        let results: Vec<_> = results.into_iter().collect();
        for own in results.chunk_by(|(one, _), (next, _)| one.topic_id == next.topic_id) {
            let partitions = own.iter().map(|(partition, result)| {
                let (code, message) = call.outcome(result);
                acknowledged::PartitionData::default()
                    .with_partition_index(partition.partition.0.cast_signed())
                    .with_error_code(code)
                    .with_error_message(message)
                    .with_current_leader(
                        acknowledged::LeaderIdAndEpoch::default()
                            .with_leader_id(-1)
                            .with_leader_epoch(-1),
                    )
            });
            let topic =
                acknowledged::ShareAcknowledgeTopicResponse::default().with_topic_id(own[0].0.topic_id.0);
            response
                .responses
                .push(topic.with_partitions(partitions.collect()));
        }
    }
    match share::encode_acknowledged(&call.info, &response, lock_ms) {
        Ok(frame) => Response::frame(frame),
        Err(refused) => call.api.close_for(&refused, &call.caller),
    }
}

/// Also returns the queue's lock duration.
async fn serve_acknowledge(
    call: &Call,
    request: &ShareAcknowledgeRequest,
) -> Result<(Results, Duration), Refusal> {
    let (key, epoch) = (
        key(request.group_id.as_ref(), request.member_id.as_ref())?,
        request.share_session_epoch,
    );
    let queue = call
        .api
        .queues
        .find_queue(&call.caller, Operation::Read, &key.0)?;
    if epoch == OPEN_EPOCH {
        let text = "an acknowledgement cannot open a share session";
        return Err(Refusal::new(ErrorCode::InvalidShareSessionEpoch, text).with_advice("fetch first"));
    }
    let mut sessions = call.connection.share_sessions.lock().await;
    let session = next_request(&mut sessions, (&key, &queue), epoch)?;
    let results = acknowledge_all(call, &queue, &mut session.held, verdicts!(request)).await;
    if epoch == CLOSE_EPOCH {
        close(&mut sessions, &key).await;
    }
    Ok((results, queue.settings.lock))
}

/// Returns a result for each partition of the request.
async fn acknowledge_all(
    call: &Call,
    queue: &QueueImage,
    held: &mut HeldRecords,
    named: Vec<(TopicIdPartition, Vec<Verdicts<'_>>)>,
) -> Results {
    let (mut results, mut all) = (Results::new(), Vec::new());
    for (partition, verdicts) in named {
        let translated = if verdicts.is_empty() {
            Ok(Vec::new())
        } else if results.contains_key(&partition) {
            Err(invalid("the request lists the partition more than once"))
        } else {
            check(call, queue, partition).and_then(|()| held.translate(partition, verdicts.into_iter()))
        };
        results.insert(partition, translated.map(|own| all.extend(own)));
    }
    let (mut rest, lock_end) = (&all[..], Instant::now() + queue.settings.lock);
    while !rest.is_empty() {
        let mut records = 0;
        let fits = |one: &&Acknowledgement| {
            records += one.span.count();
            records <= MAX_ACKNOWLEDGED_RECORDS
        };
        let part;
        (part, rest) = rest.split_at(
            rest.iter()
                .take(MAX_ACKNOWLEDGEMENTS)
                .take_while(fits)
                .count()
                .max(1),
        );
        let entries = part.iter().map(|one| Ok((queue.id, one.clone()))).collect();
        let failures = call
            .api
            .queues
            .acknowledge(&call.caller, Some(&queue.name), entries)
            .await;
        let mut failures: BTreeMap<_, _> = match failures {
            Ok(failures) => failures.into_iter().collect(),
            Err(error) => (0..part.len() as u32)
                .map(|index| (index, error.clone()))
                .collect(),
        };
        for (index, one) in (0..).zip(part) {
            match failures.remove(&index) {
                Some(error) => drop(results.insert(one.partition, Err(error))),
                None => held.settle(one, lock_end),
            }
        }
    }
    results
}

/// Refuses a partition that the caller may not read, or that the queue does not have.
fn check(call: &Call, queue: &QueueImage, partition: TopicIdPartition) -> Result<(), Refusal> {
    let topic = call
        .api
        .queues
        .find_readable(&call.caller, &TopicRef::Id(partition.topic_id))?;
    if queue.has_topic(topic.id) && topic.partition(partition.partition).is_some() {
        return Ok(());
    }
    let text = format!(
        "share group {} does not have this partition of topic {}",
        queue.name, topic.name
    );
    Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, text))
}

fn key(group: Option<&KafkaId>, member: Option<&StrBytes>) -> Result<MemberKey, Refusal> {
    let group = group_id(group.map_or("", |group| group.as_str()))?;
    let member = member.map(|id| member_id(id)).transpose()?.flatten();
    Ok((
        group,
        member.ok_or_else(|| invalid("the request has no member id"))?,
    ))
}

async fn open(call: &Call, sessions: &mut Sessions, key: &MemberKey) -> Result<(), Refusal> {
    close(sessions, key).await;
    let full = ErrorCode::ShareSessionLimitReached;
    if sessions.len() >= MAX_SESSIONS {
        let text = format!("a connection cannot have more than {MAX_SESSIONS} share sessions");
        return Err(Refusal::new(full, text).with_advice("open another"));
    }
    let options = WorkerOptions {
        queue: key.0.clone(),
        lock: None,
        name: String::new(),
    };
    let worker = call.api.queues.open_session(&call.caller, options).await;
    let session = ShareSession {
        worker: worker.map_err(|error| {
            if error.code.is_retriable() {
                error.with_code(full)
            } else {
                error
            }
        })?,
        epoch: OPEN_EPOCH,
        partitions: [].into(),
        held: HeldRecords::default(),
    };
    sessions.insert(key.clone(), session);
    Ok(())
}

async fn close(sessions: &mut Sessions, key: &MemberKey) {
    if let Some(session) = sessions.remove(key) {
        session.worker.release_all().await;
    }
}

/// Checks a request's epoch against its session, and counts it.
fn next_request<'a>(
    sessions: &'a mut Sessions,
    (key, queue): (&MemberKey, &QueueImage),
    epoch: i32,
) -> Result<&'a mut ShareSession, Refusal> {
    let session = sessions
        .get_mut(key)
        .filter(|session| session.worker.queue() == queue.id);
    let session = session.ok_or_else(|| {
        let text = "the share session ended with its connection or its queue";
        Refusal::new(ErrorCode::ShareSessionNotFound, text).with_advice("open a new one")
    })?;
    if epoch != CLOSE_EPOCH && epoch != session.epoch {
        let text = format!("the share session is in epoch {}, not {epoch}", session.epoch);
        return Err(Refusal::new(ErrorCode::InvalidShareSessionEpoch, text).with_advice("open a new one"));
    }
    session.epoch = session.epoch.checked_add(1).unwrap_or(1);
    Ok(session)
}

fn invalid(text: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}

/// The partitions of a ShareFetch response.
struct Parts<'a> {
    call: &'a Call,
    partitions: BTreeMap<TopicIdPartition, PartitionData>,
}

impl<'a> Parts<'a> {
    const fn new(call: &'a Call) -> Self {
        Self {
            call,
            partitions: BTreeMap::new(),
        }
    }

    fn of(&mut self, partition: TopicIdPartition) -> &mut PartitionData {
        self.partitions.entry(partition).or_insert_with(|| {
            PartitionData::default()
                .with_partition_index(partition.partition.0.cast_signed())
                .with_current_leader(
                    LeaderIdAndEpoch::default()
                        .with_leader_id(-1)
                        .with_leader_epoch(-1),
                )
                .with_records(Some(bytes::Bytes::new()))
        })
    }

    fn fail(&mut self, partition: TopicIdPartition, error: &Refusal) {
        let outcome = self.call.code_and_message(error);
        let part = self.of(partition);
        (part.error_code, part.error_message) = outcome;
    }

    fn add(&mut self, delivery: &Delivery) {
        for own in delivery
            .messages
            .chunk_by(|one, next| one.receipt.partition == next.receipt.partition)
        {
            let partition = own[0].receipt.partition;
            let epoch = delivery
                .image
                .partition(partition)
                .map_or(LeaderEpoch(0), |found| found.leader_epoch);
            match records::batches(own, epoch) {
                Ok(batches) => {
                    let part = self.of(partition);
                    (part.records, part.acquired_records) = (Some(batches), records::acquired(own));
                }
                Err(error) => self.fail(
                    partition,
                    &Refusal::new(ErrorCode::UnknownServerError, error.to_string()),
                ),
            }
        }
    }

    fn into_topics(self) -> Vec<ShareFetchableTopicResponse> {
        let mut topics: Vec<ShareFetchableTopicResponse> = Vec::new();
        for (partition, part) in self.partitions {
            match topics.last_mut() {
                Some(topic) if topic.topic_id == partition.topic_id.0 => topic.partitions.push(part),
                _ => topics.push(
                    ShareFetchableTopicResponse::default()
                        .with_topic_id(partition.topic_id.0)
                        .with_partitions(vec![part]),
                ),
            }
        }
        topics
    }
}
