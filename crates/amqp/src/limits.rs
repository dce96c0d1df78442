//! Sizes and counts. Most are RabbitMQ's defaults.

pub const MAX_FRAME_BYTES: usize = 128 * 1024;
/// The smallest limit on frames that a client may choose.
pub const MIN_FRAME_BYTES: usize = 4096;
/// The limit on frames until a connection is open. A password may be an identity provider's token.
pub const HANDSHAKE_FRAME_BYTES: usize = 16 * 1024;
pub const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
/// The part of that size which a message must leave for the headers of its dead letter.
pub const LETTER_ROOM_BYTES: usize = 64 * 1024;
/// The limit on a short string, such as a name or a routing key.
pub const MAX_NAME_BYTES: usize = 255;
/// Maximum number of tables and arrays within each other.
pub const MAX_DEPTH: usize = 32;
/// The highest channel number.
pub const MAX_CHANNELS: u16 = 2047;
/// The heartbeat timeout that a broker offers, in seconds.
pub const HEARTBEAT_S: u16 = 60;
/// The longest `expiration` of a message: ten years.
pub const MAX_EXPIRATION_MS: i64 = 315_360_000_000;
/// Maximum number of routing keys in a message's `CC` and `BCC`.
pub const MAX_FURTHER_KEYS: usize = 1000;
/// Maximum number of a message's headers that other protocols see.
pub const MAX_PLAIN_HEADERS: usize = 1000;
/// Maximum memory of the messages in one open transaction.
pub const MAX_TRANSACTION_BYTES: usize = 64 * 1024 * 1024;
/// The number of waiting messages that a consumer without a prefetch counts as having room for.
pub const UNLIMITED_CREDIT: u32 = 10_000;
