//! The state and the commands of restore points.

pub mod commands;
pub mod state;

pub use self::commands::{BucketCommand, RefillStep, RoundStep};
pub use self::state::{BucketImage, Lag, PointName, PointSummary, Sample, Stop, SweepReport};
