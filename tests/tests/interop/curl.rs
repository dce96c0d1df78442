//! The HTTP API as curl calls it.

use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::Program;
use tidelog_tests::{secure, wait};

#[tokio::test]
async fn login_by_certificate_ends_with_its_ca() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &[])?;
    secure::configure(&mut cluster)?;
    let (own, other) = (secure::certs(&cluster), cluster.folder().join("other"));
    Program::of(&cluster).ok(&["cert", &other.display().to_string(), "--user=admin"])?;
    let authorities = [
        std::fs::read(own.join("ca.crt"))?,
        std::fs::read(other.join("ca.crt"))?,
    ];
    let trusted = own.join("broker-1/ca.crt");
    std::fs::write(&trusted, authorities.concat())?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let broker = &cluster.brokers()[0];
    let url = format!("https://{}/api/v1/login", broker.http_address());
    let [kept, ended] = [&own, &other].map(|certs| {
        let output = Command::new("curl")
            .current_dir(certs.join("admin"))
            .args([
                "-sS",
                "--insecure",
                "--noproxy",
                "*",
                "--cert",
                "tls.crt",
                "--key",
                "tls.key",
                "--json",
                "{}",
                &url,
            ])
            .output()?;
        let issued: Value = serde_json::from_slice(&output.stdout).context(format!("{output:?}"))?;
        let api = Api::of(broker).with_token(issued["token"].as_str().context(issued.clone())?);
        api.get("topics").map(|_| api)
    });
    let (kept, ended) = (kept?, ended?);
    std::fs::rename(own.join("ca.crt"), &trusted)?;
    wait::until("the login to end", READY, async || {
        ended.call("GET", "topics", "")?.is_refusal(401, "token")
    })
    .await?;
    kept.get("topics").map(drop)
}
