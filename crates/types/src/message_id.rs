//! Message ids, by which a topic with `message.id.window.ms` leaves out duplicates.

use crate::Offset;

/// The header that holds a record's message id. The last one counts, and an empty or null value is
/// no id.
pub const MESSAGE_ID_HEADER: &str = "tidelog.message-id";
/// The name of that header in a dead letter, which is no duplicate of its original.
pub const ORIGINAL_MESSAGE_ID_HEADER: &str = "__dlq.original.tidelog.message-id";

/// The place of a record that was sent to a topic with a window for message ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordOffset {
    /// The record's offset. A duplicate has that of the first record with its id.
    pub offset: Offset,
    /// True if the record was left out, because its id was already stored.
    pub is_duplicate: bool,
}

/// Returns the message id among a record's headers.
pub fn message_id<'a>(headers: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<&'a [u8]> {
    let headers = headers.into_iter();
    let (_, value) = headers
        .filter(|(name, _)| *name == MESSAGE_ID_HEADER.as_bytes())
        .last()?;
    value.filter(|id| !id.is_empty())
}
