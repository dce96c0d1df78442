//! DeleteMessage, ChangeMessageVisibility, and their batches.

use std::time::Duration;

use tidelog_broker::service::access::Operation;
use tidelog_share::Receipt;
use tidelog_share::command::Outcome;
use tidelog_sqs::limits::QUOTED;
use tidelog_sqs::request::Visibility;
use tidelog_sqs::{Error, ErrorKind};
use tidelog_types::ErrorCode;

use crate::call::Call;
use crate::errors::refused;

type Results = Vec<Result<(), Error>>;

pub(crate) async fn delete(
    call: &Call<'_>,
    queue: &str,
    handles: Vec<Result<String, Error>>,
) -> Result<Results, Error> {
    let verdicts = handles.into_iter().map(|handle| Ok((handle?, Outcome::Delete)));
    acknowledge(call, queue, verdicts.collect()).await
}

/// Renews locks. A timeout of 0 ends the lock and leaves the receipt valid, as at AWS.
pub(crate) async fn change_visibility(
    call: &Call<'_>,
    queue: &str,
    changes: Vec<Result<Visibility, Error>>,
) -> Result<Results, Error> {
    let verdicts = changes.into_iter().map(|change| {
        let Visibility {
            receipt_handle,
            seconds,
        } = change?;
        let lock = Some(Duration::from_secs(seconds.into()));
        Ok((receipt_handle, Outcome::Renew { lock }))
    });
    acknowledge(call, queue, verdicts.collect()).await
}

async fn acknowledge(
    call: &Call<'_>,
    name: &str,
    verdicts: Vec<Result<(String, Outcome), Error>>,
) -> Result<Results, Error> {
    let queue = call.find(Operation::Read, name)?;
    let (mut results, mut entries, mut sent) = (Vec::new(), Vec::new(), Vec::new());
    for (index, verdict) in verdicts.into_iter().enumerate() {
        results.push(verdict.and_then(|(handle, outcome)| {
            let receipt = handle
                .parse::<Receipt>()
                .ok()
                .filter(|receipt| receipt.queue == queue.own.id);
            let receipt = receipt.ok_or_else(|| foreign(&handle, name))?;
            sent.push((index, outcome == Outcome::Delete));
            entries.push(Ok((receipt.queue, receipt.acknowledgement(outcome))));
            Ok(())
        }));
    }
    let failures = call
        .queues()
        .acknowledge(&call.caller, Some(queue.name()), entries);
    for (at, refusal) in failures.await.map_err(refused)? {
        let (index, is_deletion) = sent[at as usize];
        // At AWS, a deletion succeeds even if it has no effect, except in a FIFO queue.
        if !(is_deletion && !queue.is_fifo() && refusal.code == ErrorCode::InvalidRecordState) {
            results[index] = Err(refused(refusal));
        }
    }
    Ok(results)
}

fn foreign(handle: &str, queue: &str) -> Error {
    let text = format!(
        "\"{handle:.QUOTED$}\" is not a receipt handle of queue \"{queue}\"; pass that of a message which \
         this queue has delivered"
    );
    Error::new(ErrorKind::ReceiptHandleIsInvalid, text)
}
