//! Kafka's RecordBatch v2, byte for byte. It is the format on disk, between brokers and to clients.
//!
//! ```text
//!  0            8         12        16    17     21          23            27          35
//!  ┌────────────┬─────────┬─────────┬─────┬──────┬───────────┬─────────────┬───────────┬──
//!  │ base       │ length  │ leader  │magic│ CRC- │attributes │ last offset │ first     │
//!  │ offset i64 │ i32     │epoch i32│ = 2 │ 32C  │ i16       │ delta i32   │ timestamp │
//!  └────────────┴─────────┴─────────┴─────┴──────┴───────────┴─────────────┴───────────┴──
//!  35          43          51         53         57          61
//!  ──┬──────────┬───────────┬──────────┬──────────┬──────────┬─────────────────────────
//!    │ max      │ producer  │ producer │ base     │ record   │ records, perhaps
//!    │ timestamp│ id i64    │ epoch i16│ sequence │ count i32│ compressed as a whole
//!  ──┴──────────┴───────────┴──────────┴──────────┴──────────┴─────────────────────────
//! ```
//!
//! The length field counts the bytes after it. The CRC covers everything from the attributes on, so
//! a leader can fill in base offset and leader epoch without touching the rest. Consumers
//! decompress exactly the payload that the producer compressed.
//!
//! The life cycle of a batch:
//!
//! 1. A client appends records to a [`BatchBuilder`] and builds a [`Batch`], which may be
//!    [stamped](Batch::stamped) later.
//! 2. The leader validates the untrusted bytes with [`Batch::from_producer`] (one CRC pass, no
//!    allocation), checks the records with [`Batch::record_check`], then [assigns](Batch::assign)
//!    base offset and leader epoch.
//! 3. A follower or a disk reader validates with [`Batch::from_log`], and separates concatenated
//!    batches with [`split`](split()).
//! 4. A consumer [opens](Batch::open) the batch with a size limit, and iterates over records that
//!    are borrowed ([`Records::iter`]) or share the batch's buffer ([`Records::into_iter`]).
//!
//! Any batch that passes step 2 is fully readable in step 4. Tests check this for every codec and
//! for a change to any byte.
//!
//! No number from the wire is trusted. Every length is checked against the available bytes before
//! use, no allocation is sized by a count, and decompression stops at a limit. Invalid input gives
//! a typed error, never a panic.
//!
//! | module | contents |
//! | --- | --- |
//! | `header` | the 61-byte header, and the framing checks that every reader makes |
//! | `view` | a framed batch, borrowed or owned |
//! | `validate` | validation of produced and stored batches |
//! | `record_check` | validation of produced records |
//! | `patch` | fields that a leader or a producer fills in later; header-only batches |
//! | `marker` | the record that ends a transaction |
//! | `origin` | the header that only a broker's dead letters may have |
//! | `schema_frame` | the bytes by which a key or value names its schema |
//! | `compact` | removal of records from a batch |
//! | `copy` | the batches of a mirror |
//! | `split` | splitting of concatenated batches |
//! | `builder` | building a batch |
//! | `iter`, `varint` | reading records |
//! | `compression` | codec names and decompression limits |
//! | `compress` | the four codecs, each behind a cargo feature of its name, all on by default |

mod builder;
mod compact;
mod compress;
mod compression;
mod copy;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod header;
mod iter;
mod marker;
mod origin;
mod patch;
mod record_check;
mod schema_frame;
mod split;
mod validate;
mod varint;
mod view;

pub use builder::{BatchBuilder, HeaderRef, NewRecord};
pub use compact::RetainOutcome;
pub use compression::{Compression, DEFAULT_OPENED_BYTES, MAX_OPENED_BYTES, UnknownCompression};
pub use error::{
    BatchError, BuildError, CompressionError, MAX_REPORTED_RECORDS, OpenError, ProducedError, RecordError,
};
pub use header::{Attributes, BatchHeader, HEADER_BYTES, MAGIC, MAX_RECORDS_PER_BATCH, MIN_RECORD_BYTES};
pub use iter::{HeaderIter, HeaderView, Headers, IntoRecords, Record, RecordIter, RecordView, Records};
pub use origin::{COPIED_ORIGIN_HEADER, ORIGIN_HEADER, TRAIL_HEADER, UNVERIFIED_HEADER, copied_name};
pub use patch::EmptiedRange;
pub use record_check::{CheckProgress, RecordCheck};
pub use schema_frame::{MessageIndexes, SchemaFrame, SchemaKey};
pub use split::{Split, split};
pub use view::{Batch, BatchView};
