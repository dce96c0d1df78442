//! Shared code of the whole-cluster tests, the demo and the package `proving`.
//!
//! - [`checkout`]: the files of the checkout under test
//! - [`cluster`]: brokers as real processes, to be killed, paused and restarted
//! - [`bucket`]: object stores, and their faults
//! - [`compose`]: brokers as the containers of the shipped compose file
//! - [`disks`]: hanging or slow disks; [`clocks`]: wrong wall clocks; both use libraries that
//!   `preload` compiles
//! - [`stalls`]: processes that stutter or freeze; [`launcher`]: servers behind another program
//! - [`documented`]: runs the commands of a document verbatim
//! - [`python`]: an interpreter with gRPC
//! - [`program`]: the `tidelog` program as a user runs it
//! - [`flights`]: the real data
//! - [`ledger`]: tracks acknowledged, stored and read rows
//! - [`group`]: group members as processes, and their event logs
//! - [`kafka`]: a raw Kafka protocol client, and members that use Kafka's own libraries
//! - [`amqp`]: a client of AMQP 0-9-1
//! - [`schemas`]: programs that use the registry through other makers' serializers
//! - [`floods`]: handshakes and wrong passwords at a steady rate
//! - [`http2`]: frames that no client library sends
//! - [`links`]: proxies between brokers, which can cut each direction separately
//! - [`replicas`]: compares the brokers' logs on disk
//! - [`small_disk`]: small filesystems that fill up quickly
//! - [`steps`]: steps that several test programs share
//! - [`stored`]: whole clusters that released versions wrote; [`interfaces`]: their interfaces
//! - [`streams`]: standard streams that reject or block writes
//! - [`scenario`]: loads and readers that several tests share
//! - [`migration`]: makes an open cluster secure under load
//! - [`secure`]: clusters with certificates and users; [`issuer`]: an identity provider for them
//! - [`copiers`]: programs that copy numbers in transactions
//! - [`wait`]: conditions with a deadline; [`retry`]: calls that outlast faults

pub mod amqp;
pub mod bucket;
pub mod checkout;
pub mod clocks;
pub mod cluster;
pub mod compose;
pub mod copiers;
pub mod disks;
pub mod documented;
pub mod flights;
pub mod floods;
pub mod group;
pub mod http2;
pub mod interfaces;
pub mod issuer;
pub mod kafka;
pub mod launcher;
pub mod ledger;
pub mod links;
pub mod migration;
mod preload;
pub mod program;
pub mod python;
pub mod replicas;
pub mod retry;
pub mod scenario;
pub mod schemas;
pub mod secure;
pub mod small_disk;
pub mod sqs;
pub mod stalls;
pub mod steps;
pub mod stored;
pub mod streams;
pub mod wait;

pub use tidelog_ports as ports;

use std::process::ExitCode;

/// Converts a program's result into its exit code, and prints any error as one line on standard
/// error.
pub fn report(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}
