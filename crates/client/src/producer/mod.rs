//! The producer: takes records and returns acknowledgements.

// 1. `Producer::enqueue` waits for buffer memory, chooses a partition (`topics`) and copies
//    the record into that partition's open batch (`topics::queue`). Nothing is spawned or
//    allocated per record; a batch's records share one completion (`delivery`).
// 2. One task per producer (`driver`) takes batches when their partition may send, and seals
//    them. Batches that go to the same broker at the same time share one message on that broker's
//    stream (`links`).
// 3. A state machine per partition (`tidelog_producer::SendQueue`) decides which batches are
//    sent, retried or failed.
//
// Records whose message id is to be checked share only the buffer memory with that path. They wait
// in `lanes`, and `once` sends them. So do `conditional` appends, which do not wait.

mod builder;
mod conditional;
mod context;
mod delivery;
mod driver;
mod enlistment;
mod handle;
mod lanes;
mod links;
mod once;
mod partition;
mod send_error;
mod settings;
mod shared;
mod split;
mod stall;
mod sticky;
#[cfg(test)]
mod tests;
mod topics;
mod turns;

pub(crate) use delivery::Completion;
pub(crate) use enlistment::Enlistment;
pub(crate) use settings::Settings;

pub use builder::ProducerBuilder;
pub use delivery::DeliveryFuture;
pub use handle::Producer;
pub use lanes::OnceFuture;
pub use send_error::SendError;

pub use crate::encoded::EncodedRecord;
pub use crate::record::{IntoBytes, OnceMetadata, RecordMetadata};
pub use tidelog_record::Compression;
