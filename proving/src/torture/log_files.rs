//! Deletes or cuts one broker's log files, or makes them unreadable. The broker is then recovered
//! as `docs/operating/troubleshooting.md` says: it is started again, and its data directory is
//! replaced if it refuses that directory or reports damage. Flipped bits must be repaired without
//! any help.

use std::io::ErrorKind;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tidelog_client::{Client, NewTopic, OffsetAt, Record};
use tidelog_tests::cluster::{Broker, Cluster, READY};
use tidelog_tests::disks::{SlowDisks, log_files};
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::{replicas, wait};
use tidelog_toolkit::admin::AdminExt as _;

use super::BROKERS;

/// Timeout for a broker to notice a changed file and exit.
const NOTICED: Duration = Duration::from_secs(30);
/// Timeout for copying all partitions to an empty directory.
const COPIED: Duration = Duration::from_mins(5);
/// Timeout for a broker to join the ISRs. After many relapses, its mark lasts ten minutes.
pub(super) const REPLICATED: Duration = COPIED.saturating_add(Duration::from_mins(10));
/// The exit codes of a broker that has failed, and that refuses its data directory.
const FAILED: i32 = 1;
pub(super) const UNUSABLE: i32 = 7;
/// The topic that is read while log files are unreadable.
const WITNESS: &str = "unreadable";
/// The topic whose bits flip.
const FLIPPED: &str = "flipped";
/// Their records are large enough to be stored only in a log file.
const WITNESS_RECORDS: u8 = 4;
const WITNESS_BYTES: usize = 20_000;

/// A change that another program makes to a log file.
#[derive(Debug, Clone, Copy)]
pub(super) enum Harm {
    Delete,
    Cut,
}

impl Harm {
    fn apply(self, path: &Path, random: &mut StdRng) -> std::io::Result<()> {
        match self {
            Self::Delete => std::fs::remove_file(path),
            Self::Cut => {
                let file = std::fs::File::options().write(true).open(path)?;
                // Most of a short file is space that was allocated ahead, so prefer its beginning.
                let length = file.metadata()?.len() >> random.random_range(1..8);
                file.set_len(length)
            }
        }
    }

    /// Harms a file of a running broker, and waits until the broker has stopped by itself. One time
    /// in three, the broker is killed first, so that only its next start can notice.
    pub(super) async fn inflict(self, broker: &mut Broker, random: &mut StdRng) -> Result<()> {
        let is_down = random.random_ratio(1, 3);
        if is_down {
            broker.kill()?;
        }
        let mut files = log_files(broker)?;
        let newest = files.pop().context("a broker has a log file")?;
        let closed = files.choose(random).filter(|_| random.random_bool(0.5));
        match self.apply(closed.unwrap_or(&newest), random) {
            // The broker has just deleted the file itself.
            Err(error) if error.kind() == ErrorKind::NotFound => return broker.kill(),
            applied => applied?,
        }
        if is_down {
            return Ok(());
        }
        // The broker may have been about to delete that file. It never deletes its newest.
        let mut ended = broker.wait_ended(Duration::from_secs(5)).await;
        if ended.is_err()
            && let Some(newest) = log_files(broker)?.pop()
        {
            self.apply(&newest, random)?;
        }
        if ended.is_err() {
            ended = broker.wait_ended(NOTICED).await;
        }
        let code = ended.context("a broker runs on with a harmed log file")?;
        let log = broker.log_tail();
        ensure!(
            code == Some(FAILED) && log.contains("by another program"),
            "broker {} ended with {code:?}: {log}",
            broker.id
        );
        Ok(())
    }
}

/// Mounts an empty disk over a running broker's directory until the broker has stopped by itself.
pub(super) async fn mount_over(broker: &mut Broker) -> Result<()> {
    let _disk = SmallDisk::mount(broker.data_dir(), 64)?;
    let code = broker
        .wait_ended(NOTICED)
        .await
        .context("a broker runs on below a mount")?;
    let written: Vec<_> = std::fs::read_dir(broker.data_dir())?.collect();
    ensure!(
        code == Some(FAILED) && written.is_empty(),
        "it ended with {code:?}, and wrote {written:?}"
    );
    Ok(())
}

/// Starts a broker after a fault of its files, and replaces its directory if it is refused.
pub(super) async fn restart(broker: &mut Broker, disks: &SlowDisks, client: &Client) -> Result<()> {
    broker.start()?;
    if let Err(error) = broker.wait_ready(READY).await {
        let code = broker.wait_ended(Duration::from_secs(1)).await.ok().flatten();
        ensure!(code == Some(UNUSABLE), "{error:#}");
        disks.heal(broker)?;
        replace_directory(broker).await?;
    }
    wait_replicated(client).await
}

/// Makes reads of one broker's log files fail, and requires that a reader still gets the
/// records of a partition that this broker leads. Returns that broker's id.
pub(super) async fn make_unreadable(
    cluster: &mut Cluster,
    disks: &SlowDisks,
    client: &Client,
) -> Result<u32> {
    let admin = client.admin();
    let new = NewTopic::new(WITNESS).partitions(1).replication_factor(BROKERS);
    admin.create_topic(new).await?;
    let producer = client.producer().build().await?;
    for number in 0..WITNESS_RECORDS {
        let record = Record::to(WITNESS).value(vec![number; WITNESS_BYTES]);
        producer.send(record).await?;
    }
    let preferred = admin.describe_topic(WITNESS).await?.partitions[0].replicas[0];
    disks.spoil_log_files(cluster.broker(preferred)).await?;
    restart(cluster.broker(preferred), disks, client).await?;
    // The preferred leader leads again once its successor restarts.
    let leader = admin.describe_topic(WITNESS).await?.partitions[0].leader;
    if let Some(successor) = leader.filter(|leader| *leader != preferred) {
        cluster.broker(successor).stop().await?;
        restart(cluster.broker(successor), disks, client).await?;
    }

    let mut consumer = client
        .consumer()
        .topic(WITNESS, OffsetAt::Earliest)
        .build()
        .await?;
    for number in 0..WITNESS_RECORDS {
        let record = tokio::time::timeout(NOTICED, consumer.recv()).await;
        let record = record.context("a leader that cannot read leads on")??;
        ensure!(record.value == Some(vec![number; WITNESS_BYTES].into()));
    }
    Ok(preferred)
}

/// Damages another record on each broker, and waits until all have repaired it. No client reads it.
pub(super) async fn flip_bits(cluster: &Cluster, client: &Client, random: &mut StdRng) -> Result<()> {
    wait_replicated(client).await?;
    let new = NewTopic::new(FLIPPED).partitions(1).replication_factor(BROKERS);
    client.admin().create_topic(new).await?;
    let producer = client.producer().build().await?;
    for broker in cluster.brokers() {
        let value: Vec<u8> = (0..WITNESS_BYTES).map(|_| random.random()).collect();
        producer.send(Record::to(FLIPPED).value(value.clone())).await?;
        let (at, bit) = (random.random_range(0..WITNESS_BYTES), random.random_range(0..8));
        flip(broker, &value, (at, 1 << bit))?;
    }
    for broker in cluster.brokers() {
        let repaired =
            async || tokio::task::block_in_place(|| replicas::verify_topic(broker.data_dir(), FLIPPED));
        wait::until("a flipped bit to be repaired", COPIED, repaired).await?;
    }
    client.admin().delete_topic_at_once(FLIPPED).await?;
    Ok(())
}

/// Flips a bit of `value` in the newest log file that has it. An erasure may have moved it already.
fn flip(broker: &Broker, value: &[u8], (at, mask): (usize, u8)) -> Result<()> {
    for path in log_files(broker)?.iter().rev().take(2) {
        let (Ok(bytes), Ok(file)) = (
            std::fs::read(path),
            std::fs::File::options().write(true).open(path),
        ) else {
            continue;
        };
        if let Some(start) = bytes.windows(32).position(|window| window == &value[..32]) {
            return Ok(file.write_all_at(&[value[at] ^ mask], (start + at) as u64)?);
        }
    }
    eprintln!("no log file of broker {} has the record to damage", broker.id);
    Ok(())
}

/// Replaces a broker's directory if the broker reports damage, and otherwise restarts it. It
/// reports none if it never read the files, or if its start has refused them already.
pub(super) async fn mend_unreadable(broker: &mut Broker, client: &Client) -> Result<()> {
    let figures = client
        .admin()
        .tools()
        .describe_broker(&broker.client_address())
        .await?;
    broker.stop().await?;
    if figures
        .troubles
        .iter()
        .any(|trouble| trouble.starts_with("damaged data"))
    {
        replace_directory(broker).await?;
    } else {
        broker.start()?;
        broker.wait_ready(READY).await?;
    }
    wait_replicated(client).await?;
    client.admin().delete_topic_at_once(WITNESS).await?;
    Ok(())
}

/// Starts a stopped broker on an empty directory.
pub(super) async fn replace_directory(broker: &mut Broker) -> Result<()> {
    broker.empty_directory()?;
    eprintln!("broker {} starts on an empty directory", broker.id);
    broker.start()?;
    broker.wait_ready(READY).await
}

pub(super) async fn wait_replicated(client: &Client) -> Result<()> {
    wait::until("no partition to be under-replicated", REPLICATED, async || {
        let cluster = client.admin().tools().describe_cluster().await?;
        let is_current = cluster.answered_by.is_some_and(|broker| !broker.stale);
        let is_whole = cluster.brokers.iter().all(|broker| broker.alive);
        let behind = cluster.under_replicated + cluster.offline;
        ensure!(
            is_current && is_whole && behind == 0,
            "{behind} partitions are behind"
        );
        Ok(())
    })
    .await
}
