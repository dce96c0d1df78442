//! The rules of tiered storage and of restore points (R31 to R38).
//!
//! A procedure of many requests is an `async fn` over a trait, and needs no runtime. The broker
//! implements the traits on a real store, and the simulation on a model.
//!
//! - [`segment`]: the contents of a segment, and the traits that read and write one
//! - [`objects`]: the names of objects, and the errors of requests
//! - [`list`]: finds segments through their footers
//! - [`read`]: chooses between the disk and the bucket
//! - [`tier`]: uploads, retention, eviction and resets of one partition
//! - [`points`]: rounds, packs, the sweep, and a restore

// A trait's futures are `Send` in the broker, and not in the simulation.
#![allow(async_fn_in_trait)]

pub mod list;
pub mod objects;
pub mod points;
pub mod read;
pub mod segment;
pub mod tier;
