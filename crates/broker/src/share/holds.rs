//! Asks the coordinators of queues which records retention must keep (Q12).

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
use crate::partition::{HoldQuestion, ReplicaManager};

/// Maximum number of partitions that are asked about at once.
const MAX_IN_FLIGHT: usize = 32;
/// Time for which a question is repeated. Without an answer, the next check asks again.
const PATIENCE: Duration = Duration::from_secs(2);

/// Answers the questions of this broker's retention checks.
pub(super) async fn answer(
    questions: mpsc::Receiver<HoldQuestion>,
    coordinators: QueueCoordinators,
    replicas: Arc<ReplicaManager>,
) {
    let (coordinators, replicas) = (&coordinators, &replicas);
    let answer_one = |question: HoldQuestion| async move {
        replicas.answer_hold(&question, lowest_needed(coordinators, &question).await);
    };
    let questions = ReceiverStream::new(questions);
    questions.for_each_concurrent(MAX_IN_FLIGHT, answer_one).await;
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
    offsets.min().flatten()
}

/// Deletes the records that all queues and groups have finished, for brokers that need the space.
pub(super) async fn trim_finished(
    trims: mpsc::Receiver<Trim>,
    (coordinators, brokers): (QueueCoordinators, Arc<Brokers>),
    replicas: Arc<ReplicaManager>,
) {
    let (coordinators, brokers, replicas) = (&coordinators, &brokers, &replicas);
    let trim_one = |(id, reply): Trim| async move {
        let trimming = async {
            let partition = replicas.target(id)?;
            if let Some(question) = partition.ask_for_finished(brokers.first_unread(id).await?) {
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
