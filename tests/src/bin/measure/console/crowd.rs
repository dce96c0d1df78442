//! How long one user's produce takes while 64 callers of two other users crowd the HTTP API of a
//! broker with 1 GiB.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::json;
use tidelog_client::{Client, Record};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::crowd::{self, Crowd, HABITS, Habit, USERS};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::secure;

use crate::pace::percentile;

const PAUSE: Duration = Duration::from_millis(20);

pub(super) async fn measure(seconds: u64) -> Result<()> {
    let mixes: [(&str, &[Habit]); 4] = [
        ("readers", &HABITS[..4]),
        ("searchers", &HABITS[4..6]),
        ("uploaders", &HABITS[6..]),
        ("all of them", &HABITS),
    ];
    println!("| crowd | gRPC, median ms | worst ms | HTTP, median ms | worst ms | peak MiB |");
    println!("| --- | --- | --- | --- | --- | --- |");
    for (name, habits) in mixes {
        let figures = beside(habits, Duration::from_secs(seconds)).await.context(name)?;
        println!(
            "| {name} | {} |",
            figures.map(|figure| format!("{figure:.0}")).join(" | ")
        );
    }
    Ok(())
}

/// Returns the figures of one row.
async fn beside(habits: &[Habit], time: Duration) -> Result<[f64; 5]> {
    let mut cluster = Cluster::prepare(1, false, &[])?;
    secure::configure(&mut cluster)?;
    cluster
        .broker(1)
        .set_env("TIDELOG__BROKER__MEMORY_BUDGET", "256MiB");
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    crowd::prepare(
        &cluster,
        &secure::client(&cluster, secure::ADMIN).connect().await?,
    )
    .await?;
    let (mut users, mut token) = (Vec::new(), String::new());
    for user in USERS {
        secure::create_user(&cluster, user, &[("read,write", "topic:*")])?;
        token = secure::admin(&cluster).ok(&["token", "create", user])?;
        users.push(Api::of(&cluster.brokers()[0]).with_token(&token));
    }
    let client = Client::builder(cluster.bootstrap())
        .token(token.trim())
        .connect()
        .await?;
    let (producer, other) = (client.producer().build().await?, users.remove(2));
    let crowd = Crowd::start(&users, habits);
    let (mut by_grpc, mut by_http, end) = (Vec::new(), Vec::new(), Instant::now() + time);
    while Instant::now() < end {
        let began = Instant::now();
        producer.send(Record::to("orders").value("paid")).await?;
        by_grpc.push(1000.0 * began.elapsed().as_secs_f64());
        let began = Instant::now();
        other.post("topics/orders/records", &json!({"value": "paid"}))?;
        by_http.push(1000.0 * began.elapsed().as_secs_f64());
        tokio::time::sleep(PAUSE).await;
    }
    let peak_mib = peak_kib(cluster.brokers()[0].pid().context("the broker has ended")?)? / 1024.0;
    drop(crowd);
    let worst = |took: &[f64]| took.iter().copied().fold(0.0, f64::max);
    Ok([
        percentile(&by_grpc, 50),
        worst(&by_grpc),
        percentile(&by_http, 50),
        worst(&by_http),
        peak_mib,
    ])
}

fn peak_kib(pid: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    Ok(line
        .context("no VmHWM in status")?
        .trim_end_matches("kB")
        .trim()
        .parse()?)
}
