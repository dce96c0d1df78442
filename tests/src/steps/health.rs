//! Waits for the verdict of `tidelog cluster health`.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cluster::Cluster;
use crate::program::{Program, stderr};
use crate::wait;

const TIMEOUT: Duration = Duration::from_mins(1);

/// Waits until `tidelog cluster health` ends with `code`, and returns its output.
pub async fn health(cluster: &Cluster, code: i32) -> Result<String> {
    wait::until("the health to change", TIMEOUT, async || {
        let output = Program::of(cluster).run(&["cluster", "health"])?;
        let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), stderr(&output));
        ensure!(output.status.code() == Some(code), "{text}");
        Ok(text)
    })
    .await
}
