//! Requests that go to partition leaders, batched over many partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::{ErrorCode, LeaderEpoch, TopicId, TopicPartition};
use tokio::time::Instant;

use crate::client::Inner;
use crate::connection::Channel;
use crate::error::{Error, ErrorKind, Result};
use crate::metadata::{Snapshot, no_such_partition, topic_gone};
use crate::wire::Refused;

/// Minimum timeout of a request, so that each call is tried once.
const SHORTEST: Duration = Duration::from_millis(50);

/// An operation for a partition's leader: looking up an offset, or deleting records.
pub(crate) trait Wish: Copy + Send {
    /// The leader's result for one partition.
    type Answer: Clone + Send;

    /// Sends one request to one leader, with the timeout `within`.
    fn ask(
        channel: Channel,
        questions: Vec<Question<Self>>,
        within: Duration,
    ) -> impl Future<Output = Result<Vec<Told<Self::Answer>>>> + Send;
}

/// An operation on one partition. `leader_epoch` is the newest epoch that the caller has seen (R6);
/// a newer one in the client's metadata replaces it.
#[derive(Debug, Clone)]
pub(crate) struct Question<W> {
    pub(crate) partition: TopicPartition,
    /// The topic's id. If `None`, the name is resolved through the client's metadata.
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) wish: W,
}

/// A leader's result for one partition.
#[derive(Debug, Clone)]
pub(crate) struct Told<A> {
    pub(crate) partition: TopicPartition,
    pub(crate) outcome: Result<A, Refused>,
}

/// Sends one request to each leader, all concurrently. Leader hints in refusals are stored in the
/// metadata.
///
/// Each query carries the newest leader epoch that the client has seen. A returned end offset
/// therefore lies after every record that was acknowledged to this client (R6, C8).
pub(crate) async fn ask_once<W: Wish>(
    client: &Inner,
    questions: Vec<Question<W>>,
    within: Duration,
) -> Vec<Told<W::Answer>> {
    let snapshot = client.metadata.snapshot();
    let mut by_leader: BTreeMap<String, Vec<Question<W>>> = BTreeMap::new();
    let mut found = Vec::with_capacity(questions.len());
    let mut ids = BTreeMap::new();
    for mut question in questions {
        let name = &question.partition.topic;
        question.topic_id = question.topic_id.or_else(|| snapshot.id(name));
        ids.insert(question.partition.clone(), question.topic_id);
        let leader = question
            .topic_id
            .and_then(|id| snapshot.leader(name, id, question.partition.partition));
        match leader {
            Some((_, epoch, address)) => {
                question.leader_epoch = question.leader_epoch.max(Some(epoch));
                by_leader.entry(address.to_owned()).or_default().push(question);
            }
            None => found.push(no_leader(client, &snapshot, question)),
        }
    }
    let asked = by_leader
        .into_iter()
        .map(|(address, questions)| ask_leader(client, address, questions, within));
    found.extend(futures::future::join_all(asked).await.into_iter().flatten());
    for answer in &found {
        if let Err(refusal) = &answer.outcome {
            let id = ids.get(&answer.partition).copied().flatten();
            client.learn(&answer.partition, id, refusal);
        }
    }
    found
}

async fn ask_leader<W: Wish>(
    client: &Inner,
    address: String,
    questions: Vec<Question<W>>,
    within: Duration,
) -> Vec<Told<W::Answer>> {
    let asked = questions.iter().map(|question| question.partition.clone());
    let partitions: Vec<TopicPartition> = asked.collect();
    let asked = async { W::ask(client.connections.to(&address)?, questions, within).await };
    match asked.await {
        Ok(found) => found,
        Err(error) => {
            let refusal = Refused::new(error.context(&address));
            let failed = |partition| Told {
                partition,
                outcome: Err(refusal.clone()),
            };
            partitions.into_iter().map(failed).collect()
        }
    }
}

fn no_leader<W: Wish>(client: &Inner, snapshot: &Snapshot, question: Question<W>) -> Told<W::Answer> {
    let Question {
        partition, topic_id, ..
    } = question;
    client.metadata.want(&partition.topic);
    let gone = topic_id.filter(|id| snapshot.is_gone(*id));
    let error = match (gone, snapshot.topic(&partition.topic)) {
        (Some(gone), _) => topic_gone(&partition.topic, gone, snapshot),
        (None, Some(Err(error))) => error.clone(),
        (None, Some(Ok(entry))) if entry.partitions.len() <= partition.partition.0 as usize => {
            no_such_partition(&partition.topic, partition.partition, entry.partitions.len())
        }
        _ => Error::new(
            ErrorKind::Refused(ErrorCode::LeaderNotAvailable),
            format!("partition {partition} has no leader at this moment"),
        ),
    };
    Told {
        partition,
        outcome: Err(Refused::new(error)),
    }
}

/// Retries until every query has succeeded or `deadline` passes. If a partition still does not
/// exist then, the error is not retriable.
pub(crate) async fn ask<W: Wish>(
    client: &Inner,
    questions: Vec<Question<W>>,
    deadline: Instant,
) -> Result<BTreeMap<TopicPartition, W::Answer>> {
    let mut done = BTreeMap::new();
    let mut open = questions;
    let mut pause = crate::backoff::delays();
    loop {
        client.metadata.check_home()?;
        let left = deadline.saturating_duration_since(Instant::now()).max(SHORTEST);
        let mut failure = None;
        for answer in ask_once(client, open.clone(), left).await {
            match answer.outcome {
                Ok(told) => {
                    open.retain(|question| question.partition != answer.partition);
                    done.insert(answer.partition, told);
                }
                Err(refusal) if refusal.error.is_retriable() => failure = Some(refusal.error),
                Err(refusal) => return Err(refusal.error),
            }
        }
        let Some(failure) = failure else { return Ok(done) };
        let wake = Instant::now() + pause.next().unwrap_or(crate::backoff::LONGEST);
        if wake >= deadline {
            return Err(failure.unknown_for_good());
        }
        tokio::time::sleep_until(wake).await;
    }
}
