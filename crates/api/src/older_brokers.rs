//! Reads from the words of older brokers what newer ones send as values. Those words are released,
//! so they cannot change. No other file may decide by the words of a broker's message.

use tidelog_types::advice::Explanation;
use tidelog_types::{Trouble, TroubleKind};

/// Takes what follows the last semicolon for advice, unless that semicolon is within quotes. Names
/// usually precede the advice, so they stay whole.
pub fn explanation(message: &str) -> Explanation {
    match message.rsplit_once("; ") {
        Some((fact, advice)) if fact.matches('"').count().is_multiple_of(2) => {
            Explanation::from_whole(message.to_owned(), advice)
        }
        _ => message.into(),
    }
}

/// True if the message of the status UNIMPLEMENTED means that the broker lacks the method. A broker
/// sends no message if it has the method's service, and otherwise names the method's path.
pub fn lacks_method(message: &str) -> bool {
    message.is_empty() || message.contains(" /tidelog.v1.")
}

pub(crate) fn warns_of_unknown_outcome(message: &str) -> bool {
    message.contains("may or may not")
}

pub(crate) fn trouble(text: &str) -> Trouble {
    let (kind, message) = if text.starts_with("free disk space") {
        (TroubleKind::DiskFull, explanation(text))
    } else if text.starts_with("no room for message ids") {
        (TroubleKind::MessageIdsFull, explanation(text))
    } else if text.starts_with("damaged data") {
        (TroubleKind::DamagedData, text.into())
    } else {
        (TroubleKind::Unknown, text.into())
    };
    Trouble { kind, message }
}
