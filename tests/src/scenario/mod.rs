//! Loads shared by the tests, the demo and the full-year run: a producer of numbered flights, group
//! members that read them, probes of every partition, and a run during which brokers stop and
//! restart.

mod load;
mod member;
mod probes;
mod run;

pub use load::{Disturbance, Load, LoadReport, RowHeader};
pub use member::{Member, MemberReport};
pub use probes::Probes;
pub use run::Run;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use tidelog_client::Client;

use crate::ledger::Ledger;
use crate::wait;

/// Waits until every partition of a topic has this many replicas in sync.
pub async fn in_sync(client: &Client, topic: &str, replicas: u32, deadline: Duration) -> Result<()> {
    wait::until("every replica in sync", deadline, async || {
        let topic = client.admin().describe_topic(topic).await?;
        let behind = topic
            .partitions
            .iter()
            .find(|partition| partition.isr.len() < replicas as usize);
        ensure!(behind.is_none(), "{behind:?}");
        Ok(())
    })
    .await
}

/// A ledger that producers and readers share.
pub type SharedLedger = Arc<Mutex<Ledger>>;
