//! Asks the coordinators of queues which records retention must keep (Q12).

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use tidelog_share::{Reply, Request};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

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
        replicas.answer_hold(&question, offsets.min().flatten());
    };
    let questions = ReceiverStream::new(questions);
    questions.for_each_concurrent(MAX_IN_FLIGHT, answer_one).await;
}
