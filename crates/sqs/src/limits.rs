//! The sizes and counts that AWS documents, and the bounds of the decoders.

/// Maximum size of a message with its attributes, and of a batch's messages together, in bytes.
pub const MAX_MESSAGE_BYTES: u32 = 1024 * 1024;
/// Maximum size of a request's body, in bytes. JSON's escapes can make a message six times larger.
pub const MAX_REQUEST_BYTES: usize = 8 * 1024 * 1024;
/// Maximum number of a batch's entries, and of the messages that one receive returns.
pub const MAX_BATCH_ENTRIES: u32 = 10;
/// Maximum number of attributes that a sender gives a message.
pub const MAX_MESSAGE_ATTRIBUTES: usize = 10;
pub const MAX_DELAY_SECONDS: u32 = 900;
pub const MAX_VISIBILITY_SECONDS: u32 = 43_200;
pub const MAX_WAIT_SECONDS: u32 = 20;
pub const DEFAULT_RETENTION_SECONDS: u32 = 345_600;
/// Time for which a FIFO queue remembers a deduplication id.
pub const DEDUPLICATION_SECONDS: u32 = 300;
/// Maximum number of queues in one list.
pub const MAX_LISTED_QUEUES: u32 = 1000;
/// Maximum number of a queue's tags.
pub const MAX_TAGS: usize = 50;
/// Maximum rate of a move task, in messages per second.
pub const MAX_MOVE_RATE: u32 = 500;
/// Maximum number of move tasks in one list.
pub const MAX_LISTED_MOVES: u32 = 10;

/// Maximum number of values in a request. The largest valid one is a batch of SNS.
pub(crate) const MAX_VALUES: usize = 5200;
/// Maximum nesting of those values. A valid request needs eight levels.
pub(crate) const MAX_DEPTH: usize = 12;
/// Number of a value's characters that an error quotes.
pub const QUOTED: usize = 140;
