//! Calls the handler of a request's action.

use tidelog_broker::service::access::Operation;
use tidelog_broker::service::log::FetchPermit;
use tidelog_sqs::request::{Entry, QueueAction};
use tidelog_sqs::{Error, Request, Response, names};

use crate::call::Call;
use crate::errors::join;
use crate::{accounts, moves, queues, receipts, receive, send};

/// Returns the result, and the permit for the memory of its messages.
pub(crate) async fn serve(call: &Call<'_>, request: Request) -> Result<(Response, FetchPermit), Error> {
    let mut permit = FetchPermit::default();
    let response = match request {
        Request::OnQueue(queue, account, action) => {
            let replaces = matches!(action, QueueAction::SetQueueAttributes(_));
            let unclaimed = accounts::check(call, &queue, account, replaces)?;
            let moves_messages = matches!(
                action,
                QueueAction::SendMessage(_)
                    | QueueAction::SendMessageBatch(_)
                    | QueueAction::ReceiveMessage(_)
            );
            let response = on_queue(call, &queue, action, &mut permit).await?;
            if let Some(claim) = unclaimed.filter(|_| moves_messages || replaces) {
                claim.store(call).await;
            }
            response
        }
        Request::CreateQueue {
            queue,
            attributes,
            tags,
        } => {
            queues::create(call, &queue, &attributes, tags).await?;
            Response::QueueUrl(call.url(&queue))
        }
        Request::GetQueueUrl(queue, account) => {
            call.find(Operation::Describe, &queue)?;
            accounts::check(call, &queue, account.clone(), false)?;
            let account = account.as_deref().unwrap_or(names::ACCOUNT);
            Response::QueueUrl(names::url_in(&call.endpoint, account, &queue))
        }
        Request::ListQueues { prefix, page } => {
            queues::list(call, &page, &|queue| queue.name.as_str().starts_with(&prefix))?
        }
        Request::StartMessageMoveTask {
            source,
            destination,
            max_per_second,
        } => moves::start(call, &source, destination.as_deref(), max_per_second).await?,
        Request::ListMessageMoveTasks { source, max_results } => moves::list(call, &source, max_results)?,
        Request::CancelMessageMoveTask { handle } => moves::cancel(call, &handle).await?,
    };
    Ok((response, permit))
}

async fn on_queue(
    call: &Call<'_>,
    queue: &str,
    action: QueueAction,
    permit: &mut FetchPermit,
) -> Result<Response, Error> {
    let empty = |()| Response::Empty;
    match action {
        QueueAction::SendMessage(message) => {
            only(send::send(call, queue, vec![Ok(message)]).await?).map(Response::Send)
        }
        QueueAction::SendMessageBatch(entries) => {
            let (ids, messages) = split(entries);
            join(ids, send::send_batch(call, queue, messages).await?).map(Response::SendBatch)
        }
        QueueAction::ReceiveMessage(request) => {
            let messages;
            (messages, *permit) = receive::receive(call, queue, &request).await?;
            Ok(Response::Messages(messages))
        }
        QueueAction::DeleteMessage(handle) => {
            only(receipts::delete(call, queue, vec![Ok(handle)]).await?).map(empty)
        }
        QueueAction::DeleteMessageBatch(entries) => {
            let (ids, handles) = split(entries);
            join(ids, receipts::delete(call, queue, handles).await?).map(Response::Batch)
        }
        QueueAction::ChangeMessageVisibility(change) => {
            only(receipts::change_visibility(call, queue, vec![Ok(change)]).await?).map(empty)
        }
        QueueAction::ChangeMessageVisibilityBatch(entries) => {
            let (ids, changes) = split(entries);
            join(ids, receipts::change_visibility(call, queue, changes).await?).map(Response::Batch)
        }
        QueueAction::GetQueueAttributes(wanted) => queues::get_attributes(call, queue, &wanted).await,
        QueueAction::SetQueueAttributes(given) => {
            queues::set_attributes(call, queue, &given).await.map(empty)
        }
        QueueAction::ListQueueTags => queues::list_tags(call, queue),
        QueueAction::TagQueue(tags) => queues::change_tags(call, queue, tags, &[]).await.map(empty),
        QueueAction::UntagQueue(keys) => queues::change_tags(call, queue, [].into(), &keys)
            .await
            .map(empty),
        QueueAction::ListDeadLetterSourceQueues(page) => queues::list_sources(call, queue, &page),
        QueueAction::PurgeQueue => queues::purge(call, queue).await.map(empty),
        QueueAction::DeleteQueue => queues::delete(call, queue).await.map(empty),
    }
}

fn only<T>(mut results: Vec<Result<T, Error>>) -> Result<T, Error> {
    results.pop().expect("each entry has one result")
}

fn split<T>(entries: Vec<Entry<T>>) -> (Vec<String>, Vec<Result<T, Error>>) {
    entries.into_iter().map(|entry| (entry.id, entry.content)).unzip()
}
