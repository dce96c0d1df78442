//! Requests that go to partition leaders, batched over many partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidelog_types::limits::MAX_PARTITIONS_PER_REQUEST;
use tidelog_types::{ErrorCode, TopicId, TopicPartition};
use tokio::time::Instant;

use crate::client::Inner;
use crate::error::{Error, ErrorKind, Result};
use crate::metadata::{Snapshot, no_such_partition, topic_deleted};
use crate::wire::RefusalWithHint;
use crate::wire::log::{LeaderOperation, PartitionQuery, PartitionResult};

/// Minimum timeout of a request. It gives every call at least one real attempt, even if its
/// deadline has already passed.
const MIN_TIMEOUT: Duration = Duration::from_millis(50);

/// Sends each leader its queries, all concurrently. If a refusal names a new leader, the metadata
/// cache is updated.
///
/// Each query carries the newest leader epoch that the client has seen. This guarantees that a
/// returned end offset lies after every record that was acknowledged to this client (R6, C8).
pub(crate) async fn request_once<W: LeaderOperation>(
    client: &Inner,
    queries: Vec<PartitionQuery<W>>,
    within: Duration,
) -> Vec<PartitionResult<W::Output>> {
    let snapshot = client.metadata.snapshot();
    let mut by_leader: BTreeMap<String, Vec<PartitionQuery<W>>> = BTreeMap::new();
    let mut found = Vec::with_capacity(queries.len());
    let mut ids = BTreeMap::new();
    for mut query in queries {
        let name = &query.partition.topic;
        query.topic_id = query.topic_id.or_else(|| snapshot.id(name));
        ids.insert(query.partition.clone(), query.topic_id);
        let leader = query
            .topic_id
            .and_then(|id| snapshot.leader(name, id, query.partition.partition));
        match leader {
            Some((_, epoch, address)) => {
                query.leader_epoch = query.leader_epoch.max(Some(epoch));
                by_leader.entry(address.to_owned()).or_default().push(query);
            }
            None => found.push(no_leader(client, &snapshot, query)),
        }
    }
    let pending = by_leader.iter().flat_map(|(address, queries)| {
        let parts = queries.chunks(MAX_PARTITIONS_PER_REQUEST);
        parts.map(move |part| request_from_leader(client, address, part.to_vec(), within))
    });
    let pending: Vec<_> = pending.collect();
    found.extend(
        futures_util::future::join_all(pending)
            .await
            .into_iter()
            .flatten(),
    );
    for answer in &found {
        if let Err(refusal) = &answer.outcome {
            let id = ids.get(&answer.partition).copied().flatten();
            client.apply_leader_hint(&answer.partition, id, refusal);
        }
    }
    found
}

async fn request_from_leader<W: LeaderOperation>(
    client: &Inner,
    address: &str,
    queries: Vec<PartitionQuery<W>>,
    within: Duration,
) -> Vec<PartitionResult<W::Output>> {
    let partitions: Vec<_> = queries
        .iter()
        .filter_map(|query| Some((query.partition.clone(), query.topic_id?)))
        .collect();
    let pending = async { W::request(client.connections.to(address)?, queries, within).await };
    let result: Result<_> = client.metadata.unless_moved(address, &partitions, pending).await;
    match result {
        Ok(found) => found,
        Err(error) => {
            let refusal = RefusalWithHint::new(error.context(address));
            let failed = |(partition, _)| PartitionResult {
                partition,
                outcome: Err(refusal.clone()),
            };
            partitions.into_iter().map(failed).collect()
        }
    }
}

fn no_leader<W: LeaderOperation>(
    client: &Inner,
    snapshot: &Snapshot,
    query: PartitionQuery<W>,
) -> PartitionResult<W::Output> {
    let PartitionQuery {
        partition, topic_id, ..
    } = query;
    client.metadata.want(&partition.topic);
    let error = missing_leader(snapshot, &partition, topic_id);
    PartitionResult {
        partition,
        outcome: Err(RefusalWithHint::new(error)),
    }
}

/// Returns the reason why `snapshot` has no leader for a partition.
pub(crate) fn missing_leader(
    snapshot: &Snapshot,
    partition: &TopicPartition,
    topic_id: Option<TopicId>,
) -> Error {
    let gone = topic_id.filter(|id| snapshot.is_deleted(*id));
    match (gone, snapshot.topic(&partition.topic)) {
        (Some(gone), _) => topic_deleted(&partition.topic, gone, snapshot),
        (None, Some(Err(error))) => error.clone(),
        (None, Some(Ok(entry))) if entry.partitions.len() <= partition.partition.0 as usize => {
            no_such_partition(&partition.topic, partition.partition, entry.partitions.len())
        }
        _ => Error::new(
            ErrorKind::Refused(ErrorCode::LeaderNotAvailable),
            format!("partition {partition} currently has no leader"),
        ),
    }
}

/// Retries until every query has succeeded or `deadline` passes. If a partition still does not
/// exist then, the error is not retriable.
pub(crate) async fn request<W: LeaderOperation>(
    client: &Inner,
    queries: Vec<PartitionQuery<W>>,
    deadline: Instant,
) -> Result<BTreeMap<TopicPartition, W::Output>> {
    // Partitions may have been added since the client last looked.
    let snapshot = client.metadata.snapshot();
    let is_unknown = |partition: &&TopicPartition| {
        let index = partition.partition.0 as usize;
        matches!(snapshot.topic(&partition.topic), Some(Ok(entry)) if entry.partitions.len() <= index)
    };
    let unknown = queries.iter().map(|query| &query.partition).filter(is_unknown);
    let grown: BTreeSet<_> = unknown.map(|partition| partition.topic.clone()).collect();
    if !grown.is_empty() {
        client.metadata.refresh_topics(grown, deadline).await?;
    }
    let mut done = BTreeMap::new();
    let mut open = queries;
    let mut pause = crate::backoff::delays();
    loop {
        client.metadata.check_cluster()?;
        let left = deadline
            .saturating_duration_since(Instant::now())
            .max(MIN_TIMEOUT);
        let mut failure = None;
        for answer in request_once(client, open.clone(), left).await {
            match answer.outcome {
                Ok(value) => {
                    done.insert(answer.partition, value);
                }
                Err(refusal) if refusal.error.is_retriable() => failure = Some(refusal.error),
                Err(refusal) => return Err(refusal.error),
            }
        }
        let Some(failure) = failure else { return Ok(done) };
        open.retain(|query| !done.contains_key(&query.partition));
        let wake = Instant::now() + pause.next().unwrap_or(crate::backoff::LONGEST);
        if wake >= deadline {
            return Err(failure.final_if_unknown_topic());
        }
        crate::runtime::sleep_until(wake).await;
    }
}
