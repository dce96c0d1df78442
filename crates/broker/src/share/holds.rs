//! Asks the coordinators of queues and groups which records retention must keep (Q12).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use tidelog_share::{Reply, Request};
use tidelog_types::Offset;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::brokers::{Brokers, Trim};
use super::coordinators::QueueCoordinators;
use crate::partition::HoldQuestion;

/// Maximum number of partitions that queues are asked about at once.
const MAX_IN_FLIGHT: usize = 32;
/// Maximum number of partitions in a question to the groups, and of such questions under way.
const MAX_PER_QUESTION: usize = 256;
const MAX_QUESTIONS: usize = 4;
/// Time for which a question is repeated. Without an answer, the next check asks again.
const PATIENCE: Duration = Duration::from_secs(2);

/// Answers the questions of this broker's retention checks. Those that fall due together share one
/// question to the groups.
pub(super) async fn answer(
    questions: mpsc::Receiver<HoldQuestion>,
    coordinators: QueueCoordinators,
    brokers: Arc<Brokers>,
) {
    let (coordinators, brokers) = (&coordinators, &brokers);
    let answer_all = |questions: Vec<HoldQuestion>| async move {
        let of_groups = questions.iter().filter(|question| question.groups.is_some());
        let partitions: Vec<_> = of_groups.map(|question| question.partition).collect();
        let mut needs = BTreeMap::new();
        if !partitions.is_empty() {
            let answers = brokers.group_needs(&partitions).await.unwrap_or_default();
            needs.extend(partitions.into_iter().zip(answers));
        }
        let needs = &needs;
        let answer_one = |question: HoldQuestion| async move {
            let of_queues = lowest_needed(coordinators, &question).await;
            let of_groups = needs.get(&question.partition).copied();
            brokers.replicas.answer_hold(&question, of_queues, of_groups);
        };
        let questions = futures::stream::iter(questions);
        questions.for_each_concurrent(MAX_IN_FLIGHT, answer_one).await;
    };
    let questions = ReceiverStream::new(questions).ready_chunks(MAX_PER_QUESTION);
    questions.for_each_concurrent(MAX_QUESTIONS, answer_all).await;
}

/// Returns `None` unless all queues answer.
async fn lowest_needed(coordinators: &QueueCoordinators, question: &HoldQuestion) -> Option<Offset> {
    let ask = |queue: &_| {
        coordinators.decide(
            *queue,
            Request::Hold(question.partition, question.until),
            PATIENCE,
        )
    };
    let replies = join_all(question.queues.iter().map(ask)).await;
    let offsets = replies.into_iter().map(|reply| match reply {
        Ok(Reply::Hold(offset)) => Some(offset),
        _ => None,
    });
    // A missing answer sorts first.
    offsets.min().unwrap_or(Some(Offset::MAX))
}

/// Deletes the records that all queues and groups have finished, for brokers that need the space.
pub(super) async fn trim_finished(
    trims: mpsc::Receiver<Trim>,
    coordinators: QueueCoordinators,
    brokers: Arc<Brokers>,
) {
    let (coordinators, brokers) = (&coordinators, &brokers);
    let trim_one = |(id, reply): Trim| async move {
        let trimming = async {
            let partition = brokers.replicas.target(id)?;
            let needs = brokers.group_needs(&[id]).await?;
            if let Some(question) = partition.ask_for_finished(needs[0].any) {
                let lowest = lowest_needed(coordinators, &question).await;
                Arc::clone(&partition).trim_finished(question, lowest).await?;
            }
            partition.log_start()
        };
        let _ = reply.send(trimming.await);
    };
    ReceiverStream::new(trims)
        .for_each_concurrent(MAX_IN_FLIGHT, trim_one)
        .await;
}
