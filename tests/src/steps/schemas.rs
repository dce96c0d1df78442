//! Steps of the tests of schemas.

use anyhow::{Result, ensure};

use crate::cluster::{Cluster, READY};
use crate::program::{Program, stderr};
use crate::schemas;

/// Starts brokers that serve the registry.
pub async fn start(brokers: u32, extra: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(brokers, false, &[&schemas::LISTEN, extra].concat())?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Ok(cluster)
}

pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Registers one of the files in `examples/schemas`.
pub fn register(tidelog: &Program, subject: &str, file: &str) -> Result<()> {
    let path = schemas::examples().join(file).display().to_string();
    tidelog.ok(&["schema", "register", subject, &path]).map(drop)
}

/// Returns the notices of a `tidelog produce` that must succeed.
pub fn produce(tidelog: &Program, flags: &str, input: &str) -> Result<String> {
    let output = tidelog.run_with_input(&words(&format!("produce {flags}")), input)?;
    ensure!(output.status.success(), "{}", stderr(&output));
    Ok(stderr(&output))
}

pub fn consume(tidelog: &Program, flags: &str) -> Result<String> {
    tidelog.ok(&words(&format!("consume --from beginning --until-end {flags}")))
}
