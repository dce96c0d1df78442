//! Floods a healthy cluster in many ways, and counts the reactions that are meant for a sick
//! broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tidelog_client::{Admin, Client, NewTopic};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::scenario::in_sync;
use tidelog_toolkit::admin::AdminExt as _;

use crate::throughput::bench;

const BROKERS: u32 = 3;
/// Partitions, bytes of a record, and records in flight. One partition keeps one broker busiest.
const FLOODS: [(u32, u32, u32); 8] = [
    (6, 1024, 4096),
    (1, 1024, 4096),
    (64, 100, 16_384),
    (1, 262_144, 256),
    (1000, 1024, 4096),
    (1, 100, 16_384),
    (6, 16_384, 4096),
    (6, 1024, 32),
];
const FLOOD: Duration = Duration::from_secs(15);
/// A flood ends early at this size, to bound the disk space.
const MAX_FLOOD_BYTES: u32 = 2 << 30;
/// An idle topic with a leader on each broker. It shows the changes between two floods.
const WITNESS: &str = "witness";
const POLL: Duration = Duration::from_millis(250);
const MAX_SHRUNK: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Duration of all floods together
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1440))]
    minutes: u64,
    /// Leave the brokers' data and logs where they are
    #[arg(long)]
    keep: bool,
}

#[derive(Clone, Copy, Default)]
struct Counts {
    moved_leaderships: u32,
    /// Rises of partition epochs. They include ISRs that shrank and grew between two polls.
    partition_changes: u32,
    metadata_leader_changes: u32,
    shrunk: Duration,
}

struct Observer {
    admin: Admin,
    counts: Counts,
    /// The sums of each topic's leader epochs and partition epochs.
    epochs: BTreeMap<String, (u32, u32)>,
    metadata_leader: Option<u32>,
    polled: Instant,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let mut cluster = Cluster::start(BROKERS).await?;
    if options.keep {
        eprintln!("the brokers' data and logs are in {}", cluster.keep().display());
    }
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let cluster = Arc::new(cluster);
    let mut observer = Observer {
        admin: client.admin(),
        counts: Counts::default(),
        epochs: BTreeMap::new(),
        metadata_leader: None,
        polled: Instant::now(),
    };
    observer.create(WITNESS, BROKERS).await?;
    in_sync(&client, WITNESS, BROKERS, READY).await?;
    println!("| partitions | bytes | in flight | MB/s | p99 ms | leaderships moved | ISR shrunk |");
    println!("|{}", " --- |".repeat(7));
    let end = Instant::now() + Duration::from_mins(options.minutes);
    for (number, shape) in FLOODS
        .into_iter()
        .cycle()
        .take_while(|_| Instant::now() < end)
        .enumerate()
    {
        observer
            .flood(Arc::clone(&cluster), &format!("flood-{number}"), shape)
            .await?;
    }
    observer.counts.print_aims();
    Ok(())
}

impl Observer {
    async fn create(&mut self, topic: &str, partitions: u32) -> Result<()> {
        let new = NewTopic::new(topic)
            .partitions(partitions)
            .replication_factor(BROKERS);
        self.admin.create_topic(new).await?;
        self.count_epochs(topic).await
    }

    async fn flood(
        &mut self,
        cluster: Arc<Cluster>,
        topic: &str,
        (partitions, bytes, window): (u32, u32, u32),
    ) -> Result<()> {
        let before = self.counts;
        self.create(topic, partitions).await?;
        let (seconds, records) = (FLOOD.as_secs(), MAX_FLOOD_BYTES / bytes);
        let line = format!(
            "produce {topic} --record-size {bytes} --in-flight {window} --seconds {seconds} -n {records}"
        );
        let flood =
            tokio::task::spawn_blocking(move || bench(&cluster, &line.split(' ').collect::<Vec<_>>()));
        while !flood.is_finished() {
            tokio::time::sleep(POLL).await;
            self.poll().await?;
        }
        let figures = flood.await??;
        self.count_epochs(topic).await?;
        self.admin.delete_topic_at_once(topic).await?;
        self.count_epochs(WITNESS).await?;
        println!(
            "| {partitions} | {bytes} | {window} | {:.0} | {:.0} | {} | {:.1} s |",
            figures["mb_per_second"].as_f64().context("a figure is missing")?,
            figures["latency_ms"]["p99"]
                .as_f64()
                .context("a figure is missing")?,
            self.counts.moved_leaderships - before.moved_leaderships,
            self.counts.shrunk.saturating_sub(before.shrunk).as_secs_f64()
        );
        Ok(())
    }

    async fn poll(&mut self) -> Result<()> {
        let cluster = self.admin.tools().describe_cluster().await?;
        let since = std::mem::replace(&mut self.polled, Instant::now()).elapsed();
        if cluster.under_replicated + cluster.offline > 0 {
            self.counts.shrunk += since;
        }
        if let Some(leader) = cluster.leader() {
            let former = self.metadata_leader.replace(leader);
            self.counts.metadata_leader_changes += u32::from(former.is_some_and(|former| former != leader));
        }
        Ok(())
    }

    async fn count_epochs(&mut self, topic: &str) -> Result<()> {
        let partitions = self.admin.describe_topic(topic).await?.partitions;
        let leaders = partitions.iter().map(|one| one.leader_epoch).sum();
        let changes = partitions.iter().map(|one| one.partition_epoch).sum();
        if let Some(before) = self.epochs.insert(topic.to_owned(), (leaders, changes)) {
            self.counts.moved_leaderships += leaders.saturating_sub(before.0);
            self.counts.partition_changes += changes.saturating_sub(before.1);
        }
        Ok(())
    }
}

impl Counts {
    fn print_aims(self) {
        let Self {
            moved_leaderships,
            partition_changes,
            metadata_leader_changes,
            shrunk,
        } = self;
        let aim = |is_met, text| println!("{:8}{text}", if is_met { "met" } else { "MISSED" });
        println!("\nchanges of a partition's leader or ISR: {partition_changes}");
        aim(
            moved_leaderships == 0,
            format!("leaderships moved: {moved_leaderships}"),
        );
        aim(
            metadata_leader_changes == 0,
            format!("changes of the metadata leader: {metadata_leader_changes}"),
        );
        aim(
            shrunk <= MAX_SHRUNK,
            format!(
                "time with a shrunk ISR: {:.1} s, at most {}",
                shrunk.as_secs_f64(),
                MAX_SHRUNK.as_secs()
            ),
        );
    }
}
