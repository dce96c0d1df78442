//! Pure state machines that load, run and stop a coordinator on one partition of a replicated state
//! topic. They are independent of what is being coordinated.
//!
//! 1. The partition leader creates an empty [`Machine`] and replays the log into it ([`Loader`]).
//! 2. The [`Executor`] then processes commands. Each command yields records and effects. The
//!    executor appends the records, and sends the effects once the high watermark has passed them.
//!    From time to time it appends a snapshot of the state, so that the log before the snapshot can
//!    be trimmed.
//! 3. When the log returns an error, [`Leadership`] decides whether the coordinator reloads or
//!    stops.
//!
//! A driver supplies the log, the time and the client streams, and performs the resulting steps.
//! The broker and the simulation drive the same machines. Consumer groups (`tidelog_group`) are the
//! first [`Machine`].
//!
//! - [`machine`]: the trait that each kind of coordinator implements
//! - [`executor`]: processes a command, from its submission to the sending of its effects
//! - [`loading`]: progress and completion of a replay
//! - `snapshot`: when and where the log is trimmed
//! - [`leadership`]: the replay range, and handling of log errors

pub mod executor;
pub mod leadership;
pub mod loading;
pub mod machine;
mod snapshot;

pub use executor::{Executor, Step};
pub use leadership::Leadership;
pub use loading::{LoadStep, Loader};
pub use machine::{Machine, NotServed, Now, RefusalOutcome};
