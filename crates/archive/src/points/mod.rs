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
//! - [`history`], `needs`: the earlier points that are kept, and their objects
//! - `sweep`, `visit`, `scrub`: delete the objects that no kept point needs, and erased records
//! - `audit`, [`verify`]: find missing and damaged objects
//! - [`find`], [`restore`]: choose a point, and read its logs

mod audit;
mod calls;
mod claim;
mod cut;
pub mod find;
pub mod history;
mod hold;
mod host;
mod keeping;
mod member;
mod needs;
mod packing;
mod packs;
mod point;
pub mod restore;
mod round;
mod scrub;
mod sweep;
#[cfg(test)]
mod tests;
pub mod verify;
mod visit;
mod writer;

pub use calls::{Call, CutId, Order, Reply, Stage};
pub use claim::claim;
pub use hold::{Gate, Hold};
pub use host::{Host, LogRead, Logs, RoundError, Settings, Store, is_lost};
pub use keeping::KeepRule;
pub use member::Member;
pub use point::{Notice, Pack, PackName, Piece, Point, Revision, Row, point_object};
pub use round::lead;
