//! Keeps the namesakes of two AWS accounts from becoming one queue.
//!
//! A program may keep the account number in its URLs. The first number by which a user who may
//! alter the queue sends or receives stays with the queue, and any other is refused.
//! SetQueueAttributes changes it.

use tidelog_broker::service::access::Operation;
use tidelog_sqs::{Error, ErrorKind};
use tidelog_types::QueueId;

use crate::call::Call;

const NOTE: &str = "sqs.Account";

/// An account for a queue that has none yet.
pub(crate) struct Claim(QueueId, String);

/// Refuses an account that is not the queue's. The action itself refuses a missing queue.
pub(crate) fn check(
    call: &Call<'_>,
    name: &str,
    account: Option<String>,
    replaces: bool,
) -> Result<Option<Claim>, Error> {
    let Some(account) = account else {
        return Ok(None);
    };
    let Ok(queue) = call.find(Operation::Describe, name) else {
        return Ok(None);
    };
    match queue.own.extras.notes.get(NOTE) {
        Some(first) if *first == account => Ok(None),
        Some(first) if !replaces => {
            let text = format!(
                "queue \"{name}\" is in use for account {first}, and account {account} would share its \
                 messages; create a queue of another name, or call SetQueueAttributes with the right account"
            );
            Err(Error::new(ErrorKind::InvalidAddress, text))
        }
        _ => {
            let is_owner = call.caller.may_on_group(Operation::AlterConfigs, queue.name());
            Ok(is_owner.then_some(Claim(queue.own.id, account)))
        }
    }
}

impl Claim {
    /// The action has succeeded, so after a failure the next one claims the queue.
    pub(crate) async fn store(self, call: &Call<'_>) {
        call.queues().note(self.0, NOTE, self.1).await;
    }
}
