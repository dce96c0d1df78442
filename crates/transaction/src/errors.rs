//! Error messages. Each states what happened, to which id, and what to do.

use std::time::Duration;

use tidelog_coordinator::NotServed;
use tidelog_types::{ErrorCode, Printable, Refusal, TopicIdPartition, TransactionalId};

/// Returns `what` as a sentence about the id.
fn about(id: &TransactionalId, code: ErrorCode, what: &str) -> Refusal {
    Refusal::new(
        code,
        format!("transactional id {} {what}", Printable(id.as_str())),
    )
}

pub(crate) fn still_ending(id: &TransactionalId) -> Refusal {
    let what = "is still ending its last transaction; retry, and check the cluster's health if this lasts";
    about(id, ErrorCode::ConcurrentTransactions, what)
}

pub(crate) fn fenced(id: &TransactionalId) -> Refusal {
    let what = "was taken over by a newer instance; stop this producer, or give each instance its own id";
    about(id, ErrorCode::ProducerFenced, what)
}

pub(crate) fn other_producer(id: &TransactionalId) -> Refusal {
    let what = "has expired, or belongs to another producer id; create the producer again";
    about(id, ErrorCode::InvalidProducerIdMapping, what)
}

pub(crate) fn unknown(id: &TransactionalId) -> Refusal {
    about(id, ErrorCode::TransactionalIdNotFound, "does not exist")
}

pub(crate) fn aborted(id: &TransactionalId) -> Refusal {
    let what = "had its transaction aborted, by its timeout or by an operator; abort it, and begin another";
    about(id, ErrorCode::TransactionAbortable, what)
}

pub(crate) fn not_added(id: &TransactionalId) -> Refusal {
    let what = "has no open transaction with this partition; abort, and begin another";
    about(id, ErrorCode::InvalidTxnState, what)
}

pub(crate) fn nothing_open(id: &TransactionalId) -> Refusal {
    about(id, ErrorCode::InvalidTxnState, "has no open transaction")
}

pub(crate) fn committed(id: &TransactionalId) -> Refusal {
    let what = "has already committed this transaction, so it cannot be aborted";
    about(id, ErrorCode::InvalidTxnState, what)
}

pub(crate) fn timeout(id: &TransactionalId, asked: Duration, max: Duration) -> Refusal {
    let what = format!(
        "asks for a transaction timeout of {} ms; use 1 to {} ms, or raise the brokers' \
         transactions.max_timeout_ms",
        asked.as_millis(),
        max.as_millis()
    );
    about(id, ErrorCode::InvalidTransactionTimeout, &what)
}

pub(crate) fn too_wide(id: &TransactionalId, max: usize) -> Refusal {
    let what = format!("has a transaction with over {max} partitions; abort it, and use smaller ones");
    about(id, ErrorCode::PolicyViolation, &what)
}

pub(crate) fn too_many_ids(id: &TransactionalId, max: usize) -> Refusal {
    let what = format!(
        "is new, but its coordinator has reached its limit of {max} ids; reuse ids, or lower the brokers' \
         transactions.id_expiration_ms"
    );
    about(id, ErrorCode::PolicyViolation, &what)
}

pub(crate) fn unknown_partition(partition: TopicIdPartition) -> Refusal {
    let text = format!(
        "the transaction coordinator does not know partition {} of the topic with id {}; retry if the topic \
         is new",
        partition.partition, partition.topic_id
    );
    Refusal::new(ErrorCode::UnknownTopicOrPartition, text)
}

pub(crate) fn not_served(why: NotServed) -> Refusal {
    const MOVED: &str =
        "this broker is not the transaction's coordinator; look up the coordinator and retry there";
    let error = match why {
        NotServed::NotHere => return Refusal::new(ErrorCode::NotCoordinator, MOVED),
        NotServed::Loading => {
            let text = "the transaction coordinator is loading its state; retry shortly";
            return Refusal::new(ErrorCode::CoordinatorLoadInProgress, text);
        }
        NotServed::TooLarge(_) => {
            let text = "the transaction has too many partitions for one record; use smaller transactions";
            return Refusal::new(ErrorCode::PolicyViolation, text);
        }
        NotServed::Log(error) => error,
    };
    match error.code {
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch
        | ErrorCode::UnknownTopicOrPartition => {
            Refusal::new(ErrorCode::NotCoordinator, MOVED).with_leader(error.leader)
        }
        _ => error.as_cause_of(
            ErrorCode::CoordinatorNotAvailable,
            "the transaction coordinator cannot access __transaction_state",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn semicolon_in_name_is_not_taken_for_advice() {
        let error = Refusal::new(ErrorCode::RequestTimedOut, "group a; b is slow").with_unknown_outcome();
        let refusal = not_served(NotServed::Log(error));
        assert!(
            refusal.message.ends_with(": group a; b is slow; retry"),
            "{refusal}"
        );
        assert!(refusal.is_outcome_unknown);
    }
}
