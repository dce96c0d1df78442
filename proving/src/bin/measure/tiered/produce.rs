//! The cost of a bucket to producers: 6 partitions, 3 replicas, records of 1 KiB.

use anyhow::Result;
use tidelog_tests::bucket::{Garage, Proxy, StoreFault};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::python;
use tidelog_tests::steps::bucket::local_bytes;

use super::options::Options;
use super::row::{self, Aim};
use super::site::{Site, USUAL_INTERVAL, bench_figure};
use crate::machine;

pub(super) async fn uploading(options: &Options) -> Result<()> {
    let [mut rates, mut plain_rates, mut p99s, mut plain_p99s, mut shares] = [const { Vec::new() }; 5];
    for _ in 0..options.rounds {
        let plain = Cluster::start(3).await?;
        plain_p99s.push(paced(&plain, options)?);
        plain_rates.push(flood(&plain, options)?);
        drop(plain);
        let site = Site::with_directory(options, 3, USUAL_INTERVAL).await?;
        p99s.push(paced(&site.cluster, options)?);
        let before = site.report().await?.stored_bytes;
        rates.push(flood(&site.cluster, options)?);
        let uploaded = site.report().await?.stored_bytes.saturating_sub(before);
        shares.push(100.0 * uploaded as f64 / local_bytes(&site.cluster.brokers()[0], "flood")? as f64);
    }
    row::compare(
        ("produce rate while uploading, MB/s", &rates),
        ("no bucket", &plain_rates),
        Aim::AtLeast(0.85),
    );
    row::note("uploaded by that flood's end, %", &shares);
    let name = format!("p99 of {} records a second while uploading, ms", options.rate);
    row::compare((&name, &p99s), ("no bucket", &plain_p99s), Aim::AtMost(1.2));
    Ok(())
}

/// The healthy bucket is a directory, because Garage would take the brokers' cores.
pub(super) async fn hanging(options: &Options) -> Result<()> {
    let garage = Garage::start(&python::scratch()?).await?;
    let (mut rates, mut healthy) = (Vec::new(), Vec::new());
    for _ in 0..options.rounds {
        healthy.push(flood(
            &Site::with_directory(options, 3, USUAL_INTERVAL).await?.cluster,
            options,
        )?);
        let proxy = Proxy::before(garage.address())?;
        let store = garage.store_at(proxy.address()).every(USUAL_INTERVAL);
        let site = Site::start(store.prepare(3, &[])?, store).await?;
        proxy.inject(StoreFault::Hang);
        rates.push(flood(&site.cluster, options)?);
    }
    row::compare(
        ("produce rate, bucket hanging, MB/s", &rates),
        ("healthy bucket", &healthy),
        Aim::AtLeast(0.95),
    );
    Ok(())
}

fn flood(cluster: &Cluster, options: &Options) -> Result<f64> {
    machine::fill_page_cache()?;
    bench_figure(
        cluster,
        &format!("produce flood --keep --seconds {}", options.seconds),
        "/mb_per_second",
    )
}

fn paced(cluster: &Cluster, Options { seconds, rate, .. }: &Options) -> Result<f64> {
    machine::fill_page_cache()?;
    bench_figure(
        cluster,
        &format!("latency paced --keep --seconds {seconds} --rate {rate}"),
        "/latency_ms/p99",
    )
}
