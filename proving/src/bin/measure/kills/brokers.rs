//! The brokers that are killed: plain processes, or the compose file's containers.

use std::ffi::OsStr;
use std::time::SystemTime;

use anyhow::Result;
use rustix::process::Signal;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::compose::{self, Compose, SERVICES};
use tidelog_tests::kafka;

use super::{BROKERS, TIMEOUT};

pub(super) enum Brokers {
    Processes(Cluster),
    Containers(Compose),
}

impl Brokers {
    /// Starts containers from `image`, or plain processes if it is `None`, and waits until they
    /// serve.
    pub(super) async fn start(image: Option<&OsStr>) -> Result<Self> {
        if let Some(image) = image {
            let compose = Compose::up(image)?;
            compose.wait_healthy(&SERVICES, TIMEOUT).await?;
            return Ok(Self::Containers(compose));
        }
        let mut cluster = Cluster::prepare(BROKERS, false, &[])?;
        (1..=BROKERS).try_for_each(|id| cluster.broker(id).serve_kafka())?;
        cluster.start_all()?;
        cluster.wait_ready(TIMEOUT).await?;
        Ok(Self::Processes(cluster))
    }

    pub(super) fn bootstrap(&self) -> Vec<String> {
        match self {
            Self::Processes(cluster) => cluster.bootstrap(),
            Self::Containers(_) => compose::BOOTSTRAP.map(String::from).into(),
        }
    }

    pub(super) fn kafka_bootstrap(&self) -> Result<String> {
        match self {
            Self::Processes(cluster) => kafka::addresses(cluster),
            Self::Containers(_) => Ok(compose::KAFKA_BOOTSTRAP.to_owned()),
        }
    }

    /// Kills a broker. Returns the time just after SIGKILL was sent, so the broker acknowledges
    /// nothing sent later.
    pub(super) fn kill(&mut self, id: u32) -> Result<SystemTime> {
        match self {
            Self::Processes(cluster) => {
                cluster.broker(id).signal(Signal::KILL)?;
                let at = SystemTime::now();
                cluster.broker(id).kill()?;
                Ok(at)
            }
            Self::Containers(compose) => compose.kill_timed(SERVICES[id as usize - 1]),
        }
    }

    pub(super) async fn restart(&mut self, id: u32) -> Result<()> {
        match self {
            Self::Processes(cluster) => {
                cluster.start_all()?;
                cluster.wait_ready(TIMEOUT).await
            }
            Self::Containers(compose) => compose.start(SERVICES[id as usize - 1]),
        }
    }
}
