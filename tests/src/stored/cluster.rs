//! Runs a stored cluster with the clocks of its day, so that no result depends on today's date.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use serde_json::json;
use tidelog_client::Client;

use super::{BROKERS, Manifest, PASSWORD, serve_level_5, unpack};
use crate::clocks::WrongClocks;
use crate::cluster::{Cluster, READY};
use crate::issuer::Issuer;
use crate::program::Program;
use crate::secure::{self, ADMIN, Mode};
use crate::sqs;

/// A stored cluster with the certificates, listeners and bucket that its feature level needs.
pub struct StoredCluster {
    pub cluster: Cluster,
    pub manifest: Manifest,
    clocks: WrongClocks,
    issuer: Issuer,
}

impl StoredCluster {
    /// Lays out a revision's cluster. Its clocks run on from a minute after it stopped.
    pub async fn prepare(revision: &str) -> Result<Self> {
        let (mut cluster, manifest) = unpack(revision)?;
        let mut stored = Self {
            clocks: WrongClocks::under(&mut cluster)?,
            issuer: Issuer::start().await?,
            cluster,
            manifest,
        };
        stored.set_clocks(Duration::from_mins(1))?;
        let (cluster, level) = (&mut stored.cluster, stored.manifest.feature_level);
        if level >= 3 {
            // Certificates must be valid by the brokers' clocks. Clients do without TLS.
            secure::certify_with(cluster, &stored.clocks.program(cluster))?;
            for id in 1..=BROKERS {
                secure::set_mode(cluster, id, Mode::Secure);
                sqs::serve(cluster.broker(id));
            }
        }
        if level >= 5 {
            serve_level_5(cluster, &stored.issuer);
        }
        if level >= 6 {
            (1..=BROKERS).try_for_each(|id| cluster.broker(id).serve_kafka())?;
        }
        Ok(stored)
    }

    pub fn set_clocks(&self, since_stop: Duration) -> Result<()> {
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(self.manifest.stopped_seconds) + since_stop;
        let mut brokers = self.cluster.brokers().iter();
        brokers.try_for_each(|broker| self.clocks.set(broker, time))
    }

    /// Starts all brokers, and returns a client with all rights.
    pub async fn start(&mut self) -> Result<Client> {
        self.cluster.start_all()?;
        self.cluster.wait_ready(READY).await?;
        let mut builder = Client::builder(self.cluster.bootstrap());
        if self.manifest.feature_level >= 3 {
            builder = builder.password(ADMIN, PASSWORD);
        }
        Ok(builder.connect().await?)
    }

    /// Returns a runner of commands as the super user, with the brokers' clock.
    pub fn program(&self) -> Program {
        let certs = secure::certs(&self.cluster).join(ADMIN);
        self.clocks
            .program(&self.cluster)
            .with_env("TIDELOG_CERTS", certs)
    }

    /// Returns a token of single sign-on that is valid by the brokers' clocks.
    pub fn token(&self, user: &str, teams: &[&str]) -> String {
        let end = self.manifest.stopped_seconds + 3600;
        self.issuer
            .sign(json!({"sub": user, "groups": teams, "exp": end}))
    }
}
