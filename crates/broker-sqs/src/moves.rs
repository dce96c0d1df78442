//! The actions on tasks that move messages out of a dead-letter queue.

use tidelog_broker::service::access::Operation;
use tidelog_cluster::queue::{MoveState, MoveTask};
use tidelog_sqs::{Error, ErrorKind, Response, response};
use tidelog_types::GroupId;

use crate::call::{Call, Queue};
use crate::errors::refused;

/// Returns the text by which a client names a task: its id and its queue.
fn handle(queue: &Queue, id: u64) -> String {
    format!("{id:016x}-{}", queue.name())
}

pub(crate) async fn start(
    call: &Call<'_>,
    source: &str,
    destination: Option<&str>,
    max_per_second: Option<u32>,
) -> Result<Response, Error> {
    let source = call.find_named(source, ErrorKind::ResourceNotFound)?;
    let destination = destination.map(|name| call.find_named(name, ErrorKind::ResourceNotFound));
    let destination = destination.transpose()?;
    if destination
        .as_ref()
        .is_some_and(|queue| queue.is_fifo() != source.is_fifo())
    {
        return Err(Error::invalid(
            "the source and the destination must both be FIFO queues, or neither",
        ));
    }
    let destination = destination.map(|queue| queue.name().clone());
    let (service, stop) = (call.queues().clone(), call.services.stop.clone());
    let (caller, name) = (call.caller.clone(), source.name().clone());
    let (started, id) = tokio::sync::oneshot::channel();
    // A task that is stored must also run, even if the client has gone meanwhile.
    call.services
        .tasks
        .spawn(stop.run_until_cancelled_owned(async move {
            match service
                .start_move(&caller, &name, destination, max_per_second)
                .await
            {
                Ok(mover) => {
                    let _ = started.send(Ok(mover.id()));
                    mover.run().await;
                }
                Err(error) => drop(started.send(Err(refused(error)))),
            }
        }));
    let stopping = |_| {
        Error::new(
            ErrorKind::ServiceUnavailable,
            "this broker is stopping; retry at another",
        )
    };
    Ok(Response::TaskHandle(handle(
        &source,
        id.await.map_err(stopping)??,
    )))
}

pub(crate) fn list(call: &Call<'_>, source: &str, max_results: u32) -> Result<Response, Error> {
    let (source, now_ms) = (
        call.find_named(source, ErrorKind::ResourceNotFound)?,
        call.queues().now_ms(),
    );
    let may_know = |queue: &GroupId| call.caller.may_on_group(Operation::Describe, queue);
    let knows_sources = call
        .queues()
        .image()
        .dead_letter_sources(source.name().as_str())
        .all(|queue| may_know(&queue.name));
    let describe = |task: MoveTask| response::MoveTask {
        handle: (task.state == MoveState::Running).then(|| handle(&source, task.id)),
        status: match task.state {
            MoveState::Running => "RUNNING",
            MoveState::Cancelling => "CANCELLING",
            MoveState::Cancelled => "CANCELLED",
            MoveState::Completed => "COMPLETED",
            MoveState::Failed => "FAILED",
        },
        source_arn: call.arn(source.name().as_str()),
        failure: match task.failure {
            why if why.is_empty() => None,
            why if knows_sources && task.destination.iter().all(may_know) => Some(why),
            _ => Some(
                "the reason may name a queue that you cannot describe; the broker's log has it".to_owned(),
            ),
        },
        destination_arn: task
            .destination
            .filter(may_know)
            .map(|queue| call.arn(queue.as_str())),
        max_per_second: task.max_per_second,
        moved: task.moved,
        to_move: task.to_move,

        started_ms: task.started_ms as u64,
    };
    let newest = source.own.extras.moves.iter().rev().take(max_results as usize);
    Ok(Response::MoveTasks(
        newest.map(|task| describe(task.at(now_ms))).collect(),
    ))
}

pub(crate) async fn cancel(call: &Call<'_>, handle: &str) -> Result<Response, Error> {
    let parts = handle.split_once('-');
    let Some((id, source)) = parts.and_then(|(id, source)| Some((u64::from_str_radix(id, 16).ok()?, source)))
    else {
        return Err(Error::invalid(
            "the TaskHandle is malformed; pass the one that StartMessageMoveTask returned",
        ));
    };
    let source = call.find_named(source, ErrorKind::ResourceNotFound)?;
    let moved = call.queues().cancel_move(&call.caller, source.name(), id).await;
    moved.map(Response::MovedCount).map_err(refused)
}
