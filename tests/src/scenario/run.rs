//! A load on a cluster that is disrupted meanwhile. In the end no acknowledged record may be lost
//! or duplicated, and the replicas must be byte-identical.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use tidelog_client::{Client, NewTopic};
use tokio::task::JoinHandle;

use super::{Load, LoadReport, Member, SharedLedger, in_sync};
use crate::cluster::Cluster;
use crate::ledger::Ledger;
use crate::{flights, replicas, wait};

/// Timeout for progress of the load, and for replicas to catch up.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A cluster of three brokers, and the load on it.
pub struct Run {
    pub cluster: Cluster,
    pub client: Client,
    /// Total number of records in the load.
    pub total: usize,
    ledger: SharedLedger,
    loading: JoinHandle<Result<LoadReport>>,
}

impl Run {
    /// The topic that takes the load.
    pub const TOPIC: &str = "flights";

    /// Creates the topic on a cluster that is ready, and begins to send a week of flights to it,
    /// `rounds` times in all, spread over `pace`.
    pub async fn begin(cluster: Cluster, rounds: usize, pace: Duration) -> Result<Self> {
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        let topic = NewTopic::new(Self::TOPIC).partitions(3).replication_factor(3);
        client.admin().create_topic(topic).await?;
        let ledger = Arc::new(Mutex::new(Ledger::default()));
        let load = Load {
            topic: Self::TOPIC.to_owned(),
            flights: Arc::new(flights::read(&flights::week_file())?),
            rounds,
            pace,
            disturbance: Arc::default(),
        };
        let total = load.total();
        let loading = tokio::spawn(load.run(client.clone(), Arc::clone(&ledger)));
        Ok(Self {
            cluster,
            client,
            total,
            ledger,
            loading,
        })
    }

    /// Returns the number of records acknowledged so far.
    pub fn acknowledged(&self) -> usize {
        self.ledger.lock().rows_acknowledged()
    }

    /// Waits until at least `enough` records are acknowledged.
    pub async fn until_acknowledged(&self, enough: usize) -> Result<()> {
        wait::until("acknowledgements", TIMEOUT, async || {
            let now = self.acknowledged();
            ensure!(now >= enough, "{now} of {enough}");
            Ok(())
        })
        .await
    }

    /// Returns the leader of the first partition.
    pub async fn leader_of_first(&self) -> Result<u32> {
        let topic = self.client.admin().describe_topic(Self::TOPIC).await?;
        topic.partitions[0].leader.context("partition 0 has no leader")
    }

    /// Waits until each partition has all of its replicas in sync.
    pub async fn wait_in_sync(&self) -> Result<()> {
        in_sync(&self.client, Self::TOPIC, 3, TIMEOUT).await
    }

    /// Waits for the load to end, reads everything, and checks it against the acknowledgements.
    /// Then stops the brokers and compares their replicas.
    pub async fn settle(self) -> Result<()> {
        replicas::stop_and_compare(&mut self.finish().await?).await
    }

    /// Like [`Self::settle`], but returns the running cluster instead of comparing its replicas.
    pub async fn finish(self) -> Result<Cluster> {
        let report = self.loading.await??;
        ensure!(report.produced == self.total, "{report:?}");
        let ledger = Arc::clone(&self.ledger);
        let reader = Member::join(self.client.clone(), "reader", Self::TOPIC, "reader", ledger);
        wait::until("everything to be read", TIMEOUT, async || {
            let read = self.ledger.lock().rows_read();
            ensure!(read == self.total, "{read} of {}", self.total);
            Ok(())
        })
        .await?;
        reader.leave().await?;
        let sums = self.ledger.lock().sums();
        ensure!(
            (sums.acknowledged, sums.lost, sums.stored_twice) == (self.total, 0, 0),
            "{} were sent: {sums:?}",
            self.total
        );

        // A broker that is marked as sick may lack the last records and commits.
        for topic in [Self::TOPIC, "__consumer_offsets"] {
            in_sync(&self.client, topic, 3, TIMEOUT).await?;
        }
        Ok(self.cluster)
    }
}
