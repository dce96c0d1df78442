//! Copies a running Kafka to Tidelog, with its offsets. It is a client of both, and stores no
//! position: the end of the copy is the next offset.
//!
//! | module | job |
//! | --- | --- |
//! | `source` | the Kafka client |
//! | `rewrite` | turns fetched bytes into the batches of the copy; pure |
//! | `rounds` | decides when groups' offsets are stored, and when topics stand still; pure |
//! | `comparison` | decides whether the source still has the log that was copied; pure |
//! | `progress` | decides each partition's next step; pure |
//! | `lane` | performs those steps for one source broker |
//! | `gaps` | counts the offsets that the source has deleted too early |
//! | `groups` | makes groups follow the source, until they are taken over |
//! | `topics` | creates topics, and keeps their configs and partitions equal |
//! | `survey` | reads the source for a round |
//! | `run` | drives the lanes and the rounds, and reports |
//! | `check` | finds what would break |
//! | `promote` | makes mirrored topics ordinary ones |

mod check;
mod comparison;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod gaps;
mod groups;
mod lane;
mod progress;
mod promote;
mod rewrite;
mod rounds;
mod run;
mod source;
mod survey;
mod topics;

pub use check::{Remark, Severity, check};
pub use promote::{check_readers, choose, promote, promote_without_source};
pub use run::{Observer, RunOptions, run};
pub use source::{Access, Source};
pub use topics::{ConfigOverride, Selection, whole_name};
