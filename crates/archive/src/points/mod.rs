//! Restore points, from which the bucket alone restores a cluster (R37, R38).
//!
//! The metadata leader runs a *round* in each interval. All leaders note their high watermarks,
//! which is the *cut*, and write the records that no segment has into *packs*. The *point* then has
//! the metadata, and a *row* for each partition.
//!
//! - `point`, `calls`, `host`: the data, the calls between brokers, and a driver's traits
//! - `round`, `cut`, `packs`: the metadata leader's part of a round
//! - `member`, `packing`, `writer`, `hold`: each broker's part
//! - `claim`: keeps two clusters from using one folder
//! - `sweep`, `audit`: delete dead objects, and find missing ones
//! - [`find`], [`restore`]: choose a point, and read its logs

mod audit;
mod calls;
mod claim;
mod cut;
pub mod find;
mod hold;
mod host;
mod member;
mod packing;
mod packs;
mod point;
pub mod restore;
mod round;
mod sweep;
#[cfg(test)]
mod tests;
mod writer;

pub use calls::{Call, CutId, Order, Reply, Stage};
pub use claim::claim;
pub use hold::{Gate, Hold};
pub use host::{Host, LogRead, Logs, RoundError, Settings, Store};
pub use member::Member;
pub use point::{Notice, Pack, PackName, Piece, Point, Revision, Row, point_object};
pub use round::lead;
