//! The requests of `kafka-transactions`: it lists, describes, and aborts what hangs (KIP-664).

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use regex::{Regex, RegexBuilder};
use tidelog_broker::service::TopicRef;
use tidelog_broker::service::transactions::{ListScope, TransactionDescription};
use tidelog_group::limits::{MAX_COMPILED_REGEX_BYTES, MAX_REGEX_BYTES};
use tidelog_kafka::messages::describe_transactions_response::{TopicData, TransactionState};
use tidelog_kafka::messages::list_transactions_response::TransactionState as ListEntry;
use tidelog_kafka::messages::write_txn_markers_request::WritableTxnMarker;
use tidelog_kafka::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use tidelog_kafka::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ListTransactionsRequest,
    ListTransactionsResponse, ProducerId, TopicName, TransactionalId, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use tidelog_types::{ErrorCode, Refusal};

use crate::call::Call;
use crate::convert::{partition_index, text};
use crate::draft::Draft;

/// Maximum time for matching a pattern against all ids.
const MAX_MATCHING: Duration = Duration::from_secs(10);

/// The states that Kafka has. No id is ever in the last two here.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

pub(crate) async fn list(call: Call, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let unknown = request
        .state_filters
        .iter()
        .filter(|state| !STATES.contains(&state.as_str()));
    let response = ListTransactionsResponse::default().with_unknown_state_filters(unknown.cloned().collect());
    match entries(&call, &request).await {
        Ok(entries) => response.with_transaction_states(entries),
        Err(refused) => response.with_error_code(call.code(refused.code)),
    }
}

async fn entries(call: &Call, request: &ListTransactionsRequest) -> Result<Vec<ListEntry>, Refusal> {
    let turn = call.api.transaction_lists.turn(&call.caller).await;
    let pattern = request
        .transactional_id_pattern
        .as_deref()
        .filter(|pattern| !pattern.is_empty());
    let pattern = pattern.map(whole_match).transpose()?;
    let states: HashSet<_> = request
        .state_filters
        .iter()
        .map(tidelog_kafka::StrBytes::as_str)
        .collect();
    let producers: HashSet<_> = request.producer_id_filters.iter().map(|id| id.0).collect();
    let now_ms = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_millis() as i64;
    let is_old = |since_ms: i64| now_ms.saturating_sub(since_ms) > request.duration_filter;
    let is_wanted = |one: &&TransactionDescription| {
        (states.is_empty() || states.contains(one.phase.name()))
            && (producers.is_empty() || producers.contains(&one.producer.id.0.cast_signed()))
            && (request.duration_filter < 0 || one.since_ms.is_some_and(is_old))
    };
    let (mut entries, mut after) = (Vec::new(), None);
    loop {
        let listed = call
            .api
            .transactions
            .list(&call.caller, ListScope::Broker, after, None);
        let (page, has_more) = listed.await?;
        entries.extend(page.iter().filter(is_wanted).map(|one| {
            ListEntry::default()
                .with_transactional_id(TransactionalId(text(one.id.as_str())))
                .with_producer_id(ProducerId(one.producer.id.0.cast_signed()))
                .with_transaction_state(text(one.phase.name()))
        }));
        if !has_more {
            break;
        }
        after = page.last().map(|last| last.id.clone());
    }
    let Some(pattern) = pattern else {
        return Ok(entries);
    };
    let cpu = &call.api.resources.cpu;
    let matched = cpu.run_apart(turn, move |has_left| matching(entries, &pattern, has_left));
    let stopping = |_| Refusal::new(ErrorCode::CoordinatorNotAvailable, "this broker is stopping");
    matched.await.map_err(stopping)?
}

fn matching(
    entries: Vec<ListEntry>,
    pattern: &Regex,
    has_left: &AtomicBool,
) -> Result<Vec<ListEntry>, Refusal> {
    let (began, mut matches) = (Instant::now(), Vec::new());
    for entry in entries {
        if began.elapsed() > MAX_MATCHING || has_left.load(Ordering::Relaxed) {
            let text = "the pattern of transactional ids takes too much work to match";
            return Err(Refusal::new(ErrorCode::InvalidRegularExpression, text));
        }
        if pattern.is_match(entry.transactional_id.as_str()) {
            matches.push(entry);
        }
    }
    Ok(matches)
}

fn whole_match(pattern: &str) -> Result<Regex, Refusal> {
    let build = |pattern: &str| {
        RegexBuilder::new(pattern)
            .size_limit(MAX_COMPILED_REGEX_BYTES)
            .build()
            .ok()
    };
    let is_valid = pattern.len() <= MAX_REGEX_BYTES && build(pattern).is_some();
    is_valid
        .then(|| build(&format!("^(?:{pattern})$")))
        .flatten()
        .ok_or_else(|| {
            let text = "the pattern of transactional ids is too large, or is not a regular expression";
            Refusal::new(ErrorCode::InvalidRegularExpression, text)
        })
}

pub(crate) async fn describe(
    call: Call,
    mut request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let lists = &call.api.transaction_lists;
    let _turn = lists
        .admit(&call.caller, &mut request.transactional_ids, Clone::clone)
        .await;
    let (mut draft, mut states) = (Draft::of(&call), Vec::new());
    for id in request.transactional_ids {
        let described = async { call.api.transactions.describe(&call.caller, &id.parse()?).await };
        let state = match described.await {
            Ok(described) => state(described),
            Err(refused) => TransactionState::default().with_error_code(call.code(refused.code)),
        };
        draft.push(&mut states, state.with_transactional_id(id)).await;
    }
    DescribeTransactionsResponse::default().with_transaction_states(states)
}

fn state(described: TransactionDescription) -> TransactionState {
    let mut partitions = [described.open, described.owed].concat();
    partitions.sort();
    let topics = partitions
        .chunk_by(|one, next| one.topic == next.topic)
        .map(|of_topic| {
            TopicData::default()
                .with_topic(TopicName(text(of_topic[0].topic.as_str())))
                .with_partitions(of_topic.iter().map(|one| one.partition.0.cast_signed()).collect())
        });
    TransactionState::default()
        .with_transaction_state(text(described.phase.name()))
        .with_transaction_timeout_ms(i32::try_from(described.timeout.as_millis()).unwrap_or(i32::MAX))
        .with_transaction_start_time_ms(described.since_ms.unwrap_or(-1))
        .with_producer_id(ProducerId(described.producer.id.0.cast_signed()))
        .with_producer_epoch(described.producer.epoch.0.cast_signed())
        .with_topics(topics.collect())
}

/// Handles WriteTxnMarkers, which only tools send: between brokers, markers go by gRPC.
pub(crate) async fn abort_hanging(call: Call, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let (mut draft, mut markers) = (Draft::of(&call), Vec::new());
    for marker in &request.markers {
        let mut topics = Vec::new();
        for topic in &marker.topics {
            let mut result = WritableTxnMarkerTopicResult::default().with_name(topic.name.clone());
            for &index in &topic.partition_indexes {
                let aborted = abort(&call, marker, &topic.name, index).await;
                let partition = WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(index)
                    .with_error_code(call.outcome(&aborted).0);
                draft.push(&mut result.partitions, partition).await;
            }
            topics.push(result);
        }
        markers.push(
            WritableTxnMarkerResult::default()
                .with_producer_id(marker.producer_id)
                .with_topics(topics),
        );
    }
    WriteTxnMarkersResponse::default().with_markers(markers)
}

async fn abort(
    call: &Call,
    marker: &WritableTxnMarker,
    topic: &TopicName,
    index: i32,
) -> Result<(), Refusal> {
    if marker.transaction_result {
        let text = "only a transaction's coordinator commits it";
        return Err(
            Refusal::new(ErrorCode::InvalidRequest, text).with_advice("a tool can only abort one that hangs")
        );
    }
    let producer = tidelog_types::ProducerId(marker.producer_id.0.cast_unsigned());
    let partition = (&TopicRef::named(topic.as_str()), partition_index(index)?);
    let aborted = call
        .api
        .transactions
        .abort_hanging(&call.caller, partition, Some(producer));
    aborted.await.map(drop)
}
