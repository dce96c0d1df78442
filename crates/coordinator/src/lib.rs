//! Pure state machines that load, run and stop a coordinator on one partition of a replicated state
//! topic. They are independent of what is being coordinated.
//!
//! 1. The partition leader creates an empty [`Machine`] and replays the log into it ([`Loader`]).
//! 2. The [`Executor`] then processes commands. It decides each command, appends its records, and
//!    sends its effects once the high watermark covers them. From time to time it has the log
//!    trimmed to a snapshot of the state plus the changes since.
//! 3. When the log returns an error, [`Leadership`] decides whether the coordinator reloads or
//!    stops.
//!
//! A driver supplies the log, the time and the streams, and performs the resulting steps. The
//! broker and the simulation drive the same machines. Consumer groups (`tidelog_group`) are the
//! first [`Machine`].
//!
//! - [`machine`]: the trait that each kind of coordinator implements
//! - [`executor`]: processing of a command, up to its effects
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
