//! How fast the console's screens load in a large cluster, and what a search costs producers.

mod crowd;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use tidelog_client::{Client, NewTopic, Record};
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_toolkit::admin::AdminExt as _;

use crate::table::Table;
use crate::throughput::bench;
use crate::{machine, pace};

/// The requests of each screen.
const SCREENS: [(&str, &[&str]); 7] = [
    ("overview", &["overview", "history/cluster"]),
    ("topics", &["topics?sort=-rate"]),
    ("three typed letters", &["topics?sort=-rate&find=-77"]),
    ("a topic", &["topics/t-77", "topics/t-77/records?preview=true"]),
    ("groups", &["groups?sort=-lag"]),
    ("a group", &["groups/g-77", "history/groups/g-77"]),
    ("brokers", &["brokers", "history/cluster"]),
];
/// Time after which the console has to ask the brokers anew.
const CACHE_AGE: Duration = Duration::from_millis(2_100);
const SECONDS: u64 = 6;

#[derive(Args)]
pub(crate) struct Options {
    /// Number of topics, each with one partition and one record; a tenth of them have a group
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1_000..=20_000))]
    topics: u32,
    /// Size of the topic that is searched, in GiB
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    gib: u64,
    /// How many times each figure is measured
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Instead, measure for this long how each crowd of 64 callers affects another user's produce
    #[arg(long, value_name = "SECONDS")]
    crowd: Option<u64>,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    if let Some(seconds) = options.crowd {
        return crowd::measure(seconds).await;
    }
    screens(options).await?;
    searches(options).await
}

fn get(http: &str, path: &str) -> Result<Value> {
    let (status, body) = http_get(http, &format!("/api/v1/{path}"))?;
    ensure!(status == 200, "{path}: {body}");
    Ok(serde_json::from_str(&body)?)
}

async fn screens(options: &Options) -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let admin = client.admin().timeout(Duration::from_mins(2));
    let create = async |number| {
        admin
            .create_topic(NewTopic::new(format!("t-{number}")).partitions(1))
            .await
            .map(drop)
    };
    stream::iter(0..options.topics)
        .map(create)
        .buffer_unordered(200)
        .try_collect::<()>()
        .await?;
    for first in (0..options.topics).step_by(500) {
        // A client follows every topic that it has used, so each gets only some.
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        let producer = client.producer().build().await?;
        let fill = async |number| {
            let topic = format!("t-{number}");
            producer.send(Record::to(&topic).value("a record")).await?;
            if number < options.topics / 10 {
                let offsets = client
                    .partitions(&topic)
                    .await?
                    .into_iter()
                    .map(|partition| (partition, 0));
                client
                    .admin()
                    .tools()
                    .commit_group_offsets(&format!("g-{number}"), offsets)
                    .await?;
            }
            anyhow::Ok(())
        };
        stream::iter(first..options.topics.min(first + 500))
            .map(fill)
            .buffer_unordered(500)
            .try_collect::<()>()
            .await?;
    }
    let (http, mut table) = (
        cluster.brokers()[0].http_address(),
        Table::new(["brokers asked", "cached"]),
    );
    let overview = get(&http, "overview")?;
    println!(
        "{} topics, {} groups, at {http}",
        overview["topics"], overview["groups"]
    );
    let matching = (0..options.topics).filter(|number| number.to_string().starts_with("77"));
    ensure!(
        get(&http, "topics?find=-77")?["total"] == matching.count(),
        "a search by name finds other topics"
    );
    for _ in 0..options.rounds {
        for (screen, paths) in SCREENS {
            tokio::time::sleep(CACHE_AGE).await;
            for case in ["brokers asked", "cached"] {
                let began = Instant::now();
                paths.iter().try_for_each(|path| get(&http, path).map(drop))?;
                table.note(
                    &format!("{screen}, ms"),
                    case,
                    1000.0 * began.elapsed().as_secs_f64(),
                );
            }
        }
    }
    println!("{table}");
    Ok(())
}

/// Searches from the newest record, as the page does, until it is found or `stop` is set.
fn search(http: &str, stop: &AtomicBool) -> Result<()> {
    let mut before = String::new();
    while !stop.load(Ordering::Relaxed) {
        let page = get(
            http,
            &format!("topics/large/records?filter=(?i)the%20needle{before}"),
        )?;
        if page["records"][0].is_object() {
            break;
        }
        ensure!(page["more"] == true, "the record was not found");
        before = format!("&before={}", page["before"].as_str().context("a cursor")?);
    }
    Ok(())
}

async fn searches(options: &Options) -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let (client, http) = (
        Client::builder(cluster.bootstrap()).connect().await?,
        cluster.brokers()[0].http_address(),
    );
    client
        .admin()
        .create_topic(NewTopic::new("large").partitions(6).replication_factor(1))
        .await?;
    client
        .producer()
        .build()
        .await?
        .send(Record::to("large").value("the needle"))
        .await?;
    bench(
        &cluster,
        &[
            "produce",
            "large",
            "--keep",
            "--seconds",
            "3600",
            "-n",
            &(options.gib << 20).to_string(),
        ],
    )?;
    let stored = get(&http, "topics/large")?["records"].clone();
    ensure!(
        stored == (options.gib << 20) + 1,
        "the topic has {stored} records"
    );
    pace::prepare(&client, 3).await?;
    let began = Instant::now();
    search(&http, &AtomicBool::new(false))?;
    println!(
        "the oldest record of {} GiB was found after {:.0?}",
        options.gib,
        began.elapsed()
    );
    let mut table = Table::new(["beside a search", "alone"]);
    // The floods come last, because freeing their space would delay the paced records.
    for is_flood in [false, true] {
        for case in (0..options.rounds).flat_map(|_| ["beside a search", "alone"]) {
            machine::write_back();
            let stop = Arc::new(AtomicBool::new(case == "alone"));
            let (http, stopped) = (http.clone(), Arc::clone(&stop));
            let searching = std::thread::spawn(move || {
                while !stopped.load(Ordering::Relaxed) {
                    search(&http, &stopped)?;
                }
                anyhow::Ok(())
            });
            if is_flood {
                let flood = bench(
                    &cluster,
                    &["produce", "flood", "-p", "6", "--seconds", &SECONDS.to_string()],
                )?;
                table.note(
                    "MB/s of a flood",
                    case,
                    flood["mb_per_second"].as_f64().context("a rate")?,
                );
            } else {
                let took = pace::run(client.clone(), Duration::from_secs(SECONDS)).await?;
                table.note("p99 ms at 1,000 records a second", case, pace::p99(&took));
            }
            stop.store(true, Ordering::Relaxed);
            searching.join().ok().context("the search panicked")??;
        }
    }
    println!("{table}");
    Ok(())
}
