//! Checks that a request targets the intended topic. A topic name may have been reused by a new
//! topic.

use std::fmt;

use crate::mutant::{self, Mutant};
use crate::{ErrorCode, Refusal, TopicId};

/// Checks the topic id in a request against the id of the topic that currently has that name, if
/// any. This keeps a request for one topic from taking effect in a newer topic with the same name.
/// A request without an id always passes.
///
/// The error is UNKNOWN_TOPIC_ID, both if the topic was deleted and if this broker does not know it
/// yet. To distinguish the two cases, compare the broker's metadata index with the caller's.
pub fn check_topic_id(
    name: impl fmt::Display,
    requested: Option<TopicId>,
    known: Option<TopicId>,
) -> Result<(), Refusal> {
    let Some(requested) = requested else {
        return Ok(());
    };
    let cause = match known {
        Some(known) if known == requested => return Ok(()),
        Some(_) if mutant::is_on(Mutant::GoByTopicName) => return Ok(()),
        Some(known) => format!(
            "has id {known} on this broker, not the requested id {requested}: the topic was re-created"
        ),
        None => format!("with id {requested} is unknown to this broker: the topic was deleted"),
    };
    let message = format!("topic {name} {cause}, or the broker's metadata is behind");
    Err(Refusal::new(ErrorCode::UnknownTopicId, message).with_advice("refresh metadata"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_must_match_current_topic_of_that_name() {
        let id = |byte| TopicId::from_slice(&[byte; 16]);
        let code = |requested, known| check_topic_id("t", requested, known).map_err(|error| error.code);
        assert_eq!(code(None, id(1)), Ok(()));
        assert_eq!(code(None, None), Ok(()));
        assert_eq!(code(id(1), id(1)), Ok(()));
        assert_eq!(code(id(1), id(2)), Err(ErrorCode::UnknownTopicId));
        assert_eq!(code(id(1), None), Err(ErrorCode::UnknownTopicId));
    }
}
