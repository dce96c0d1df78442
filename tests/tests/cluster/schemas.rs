//! The schema registry, and the tools that use its schemas.

mod checks;
mod command_line;
mod failures;
mod guards;
mod http;

use anyhow::{Result, ensure};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::schemas;

/// Starts brokers that serve the registry.
async fn start(brokers: u32, extra: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(brokers, false, &[&schemas::LISTEN, extra].concat())?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    Ok(cluster)
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Registers one of the files in `examples/schemas`.
fn register(tidelog: &Program, subject: &str, file: &str) -> Result<()> {
    let path = schemas::examples().join(file).display().to_string();
    tidelog.ok(&["schema", "register", subject, &path]).map(drop)
}

/// Returns the notices of a `tidelog produce` that must succeed.
fn produce(tidelog: &Program, flags: &str, input: &str) -> Result<String> {
    let output = tidelog.run_with_input(&words(&format!("produce {flags}")), input)?;
    ensure!(output.status.success(), "{}", stderr(&output));
    Ok(stderr(&output))
}

fn consume(tidelog: &Program, flags: &str) -> Result<String> {
    tidelog.ok(&words(&format!("consume --from beginning --until-end {flags}")))
}
