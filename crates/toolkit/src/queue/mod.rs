//! Queues: the options that stand for configs, the place of a record, and the JSON forms.

pub mod json;
mod options;

pub use options::QueueOptions;
use tidelog_client::admin::TopicName;
use tidelog_client::admin::v1::{Hindrance, RecordPosition, RecordState};
use tidelog_types::HindranceKind;

use crate::FindingKind;

/// Returns the kind of a hindrance as a finding, and the words that follow the queue's name.
pub fn condition(hindrance: &Hindrance) -> (FindingKind, &'static str) {
    match HindranceKind::from_name(&hindrance.kind) {
        Some(HindranceKind::DeadLettersUnread) => (FindingKind::DeadLettersUnread, "has unread dead letters"),
        Some(HindranceKind::NoOwner) => (FindingKind::QueueWithoutOwner, "has no owner"),
        Some(
            HindranceKind::TopicDeleted
            | HindranceKind::NoLeader
            | HindranceKind::Unreadable
            | HindranceKind::LockLimit
            | HindranceKind::ListFull
            | HindranceKind::DeadLettersStuck
            | HindranceKind::OpenTransaction
            | HindranceKind::Throttled
            | HindranceKind::Unavailable,
        )
        | None => (FindingKind::QueueHeldUp, "is held up"),
    }
}

/// Parses the state by which messages are selected.
pub fn peek_state(text: &str) -> Result<RecordState, String> {
    match text {
        "available" | "waiting" => Ok(RecordState::Available),
        "delayed" => Ok(RecordState::Delayed),
        "acquired" => Ok(RecordState::Acquired),
        "dead" => Err("dead messages have their own list; use `tidelog queue dead-letters`".to_owned()),
        _ => Err(format!(
            "{text:?} is not a valid state; use available, delayed or acquired"
        )),
    }
}

/// Parses `PARTITION:OFFSET` or `TOPIC:PARTITION:OFFSET`.
pub fn record_position(text: &str) -> Result<RecordPosition, String> {
    let parse = || {
        let mut parts = text.rsplitn(3, ':');
        Some(RecordPosition {
            offset: parts.next()?.parse().ok()?,
            partition: parts.next()?.parse().ok()?,
            topic: parts
                .next()
                .map(str::parse::<TopicName>)
                .transpose()
                .ok()?
                .map_or_default(Into::into),
        })
    };
    parse().ok_or_else(|| {
        format!(
            "{text:?} is not a valid record position; use PARTITION:OFFSET such as 2:41, or \
             TOPIC:PARTITION:OFFSET"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_round_trips_with_and_without_topic() {
        for text in ["2:41", "orders:0:18446744073709551615"] {
            assert_eq!(record_position(text).unwrap().to_string(), text);
        }
        for bad in ["", "41", "2:", ":2:41", "a b:2:41", "-1:4", "a:b:2:41"] {
            assert!(record_position(bad).unwrap_err().contains("2:41, or"), "{bad}");
        }
    }
}
