//! What whole-cluster tests, the demo and the measurements share.
//!
//! - [`cluster`]: brokers as real processes, to be killed, paused and started again
//! - [`compose`]: brokers as the containers of the shipped compose file
//! - [`disks`]: disks that hang or are slow; [`clocks`]: wall clocks that are wrong; both by
//!   libraries that `preload` compiles
//! - [`documented`]: the commands of a document, to be run as they stand there
//! - [`python`]: an interpreter with gRPC
//! - [`program`]: the `tidelog` program as a user runs it
//! - [`flights`]: the real data
//! - [`ledger`]: which rows were acknowledged, stored and read
//! - [`group`]: members of a group as processes, and what they did
//! - [`kafka`]: a client of Kafka's protocol, and members by Kafka's own
//! - [`http2`]: frames that no client library sends
//! - [`links`]: proxies between brokers, to cut each way apart
//! - [`replicas`]: brokers' logs on disk, compared
//! - [`small_disk`]: filesystems that are soon full
//! - [`streams`]: standard streams that do not take what is written
//! - [`scenario`]: loads and readers that several of them run
//! - [`torture`]: a load and a nemesis, judged by the checker of histories
//! - [`wait`]: conditions with a deadline

pub mod clocks;
pub mod cluster;
pub mod compose;
pub mod disks;
pub mod documented;
pub mod flights;
#[cfg(feature = "full")]
pub mod group;
pub mod http2;
#[cfg(feature = "full")]
pub mod kafka;
pub mod ledger;
pub mod links;
mod preload;
pub mod program;
pub mod python;
pub mod replicas;
pub mod scenario;
pub mod small_disk;
pub mod streams;
#[cfg(feature = "full")]
pub mod torture;
pub mod wait;

pub use tidelog_ports as ports;

use std::process::ExitCode;

/// How a program of this package ends: what went wrong is one line on standard error.
pub fn report(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}
