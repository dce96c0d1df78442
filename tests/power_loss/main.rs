//! Simulates a power loss on all three brokers at once: the processes are killed, and their
//! unsynced data is discarded. All acknowledged records and metadata must survive (C1, P24, M27).
//!
//! Killing a process loses none of its writes, because the kernel keeps them. So the brokers run
//! under a preloaded library that tracks which file contents are on stable storage (`shim.c`,
//! compiled here). After the kill, their folders are rebuilt from that state (`replay.rs`). Two
//! controls prove that the library is effective: a program that forgets to sync (`control.c`), and
//! a disk that fakes its syncs.

mod replay;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use parking_lot::Mutex;
use replay::{PowerLoss, SeededRng, UnsyncedData};
use tempfile::TempDir;
use tidelog_client::{Client, NewTopic, OffsetAt, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::{checkout, wait};
use tidelog_toolkit::admin::AdminExt as _;
use tokio::task::JoinHandle;

const TOPIC: &str = "ledger";
const PARTITIONS: u32 = 3;
const TIMEOUT: Duration = Duration::from_mins(1);
/// Duration of a sync in microseconds. It is long enough that the kill finds plenty of unsynced
/// data.
const SYNC_US: &str = "3000";
/// Records acknowledged before the power is lost.
const ROUND_RECORDS: usize = 1500;
const VALUE_BYTES: usize = 3000;
/// Number of power losses. The first loses all unsynced data, the others a part that depends on
/// their seed.
const ROUNDS: u64 = 6;

/// Makes the memtables too large to fill. The records are then only in the logs, and no flushed
/// file records the logs' lengths.
const NO_FLUSH: (&str, &str) = ("TIDELOG__BROKER__MEMORY_BUDGET", "1GiB");

/// The shim, compiled into a folder of its own.
struct Shim {
    folder: TempDir,
}

impl Shim {
    fn build() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        compile(
            &["-shared", "-fPIC"],
            "shim.c",
            &folder.path().join("shim.so"),
            &["-ldl", "-pthread"],
        )?;
        Ok(Self { folder })
    }

    fn library(&self) -> PathBuf {
        self.folder.path().join("shim.so")
    }
}

fn compile(flags: &[&str], source: &str, to: &Path, libraries: &[&str]) -> Result<()> {
    let source = checkout::path("tests/power_loss").join(source);
    let output = Command::new("cc")
        .args(["-O2", "-Wall", "-Wextra", "-Werror"])
        .args(flags)
        .arg("-o")
        .arg(to)
        .arg(&source)
        .args(libraries)
        .output()
        .context("running cc: a C compiler is needed")?;
    ensure!(
        output.status.success(),
        "cc {}: {}",
        source.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// A cluster whose brokers run under the shim.
struct ShimmedCluster {
    cluster: Cluster,
    client: Option<Client>,
    acknowledged: Arc<Mutex<HashMap<(u32, u64), u64>>>,
    next: u64,
    _shim: Shim,
}

impl ShimmedCluster {
    async fn begin(settings: &[(&str, &str)], configure: fn(&mut Cluster)) -> Result<Self> {
        let shim = Shim::build()?;
        let mut cluster = Cluster::prepare(3, false, &[])?;
        configure(&mut cluster);
        let folder = cluster.folder().to_owned();
        for id in 1..=3 {
            let state = state_of(&cluster, id);
            let library = shim.library();
            let broker = cluster.broker(id);
            let root = broker.data_dir().to_owned();
            std::fs::create_dir(&root)?;
            std::fs::create_dir(&state)?;
            broker.set_env("LD_PRELOAD", library);
            // Without this setting the broker executes itself again, and the shim stays behind.
            broker.set_env("MALLOC_ARENA_MAX", "1");
            broker.set_env("POWER_LOSS_ROOT", root);
            broker.set_env("POWER_LOSS_STATE", state);
            broker.set_env("POWER_LOSS_LIE_ABOUT", ".log");
            broker.set_env("POWER_LOSS_LIE_FROM", fake_sync_trigger(&folder, id));
            // Small memtables, so that flushes and compactions also run during the test.
            broker.set_env("TIDELOG__BROKER__MEMORY_BUDGET", "32MiB");
            for (name, value) in settings {
                broker.set_env(name, value);
            }
        }
        let mut shimmed = Self {
            cluster,
            client: None,
            acknowledged: Arc::default(),
            next: 0,
            _shim: shim,
        };
        shimmed.start().await?;
        let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication_factor(3);
        shimmed.client()?.admin().create_topic(topic).await?;
        Ok(shimmed)
    }

    async fn start(&mut self) -> Result<()> {
        self.cluster.start_all()?;
        self.cluster.wait_ready(READY).await?;
        let client = Client::builder(self.cluster.bootstrap())
            .client_id("power-loss")
            .connect()
            .await?;
        self.client = Some(client);
        Ok(())
    }

    fn client(&self) -> Result<&Client> {
        self.client.as_ref().context("the cluster runs")
    }

    /// Sends records until the task is aborted, and records which ones are acknowledged.
    async fn load(&mut self) -> Result<JoinHandle<()>> {
        let producer = self.client()?.producer().build().await?;
        let acknowledged = Arc::clone(&self.acknowledged);
        // Skips numbers, so that none is used twice even if the last ones were never acknowledged.
        self.next += 1 << 32;
        let first = self.next;
        Ok(tokio::spawn(async move {
            for number in first.. {
                let partition = (number % u64::from(PARTITIONS)) as u32;
                let record = Record::to(TOPIC).partition(partition).value(value(number));
                let Ok(delivery) = producer.enqueue(record).await else {
                    return;
                };
                let acknowledged = Arc::clone(&acknowledged);
                tokio::spawn(async move {
                    if let Ok(place) = delivery.await {
                        acknowledged
                            .lock()
                            .insert((place.partition, place.offset), number);
                    }
                });
            }
        }))
    }

    async fn wait_acknowledged(&self, more: usize) -> Result<()> {
        let enough = self.acknowledged.lock().len() + more;
        wait::until("acknowledgements", TIMEOUT, async || {
            let now = self.acknowledged.lock().len();
            ensure!(now >= enough, "{now} of {enough}");
            Ok(())
        })
        .await
    }

    /// From now on, syncs of log files and WALs report success without doing anything.
    fn fake_syncs(&self) -> Result<()> {
        (1..=3).try_for_each(|id| self.fake_syncs_on(id))
    }

    /// Fakes the syncs of broker `id` only.
    fn fake_syncs_on(&self, id: u32) -> Result<()> {
        std::fs::write(fake_sync_trigger(self.cluster.folder(), id), "").context("beginning to lie")
    }

    /// Kills all brokers, and leaves in their folders only what a power loss would leave. Returns
    /// how many bytes were lost.
    fn lose_power(&mut self, mut unsynced: impl FnMut(u32) -> UnsyncedData) -> Result<u64> {
        self.cluster.kill_all()?;
        self.client = None;
        let mut lost_bytes = 0;
        for id in 1..=3 {
            let state = state_of(&self.cluster, id);
            let root = self.cluster.broker(id).data_dir().to_owned();
            lost_bytes += PowerLoss::apply(&root, &state, unsynced(id))?;
        }
        Ok(lost_bytes)
    }

    /// Checks that every acknowledged record is at its acknowledged offset.
    async fn check(&self) -> Result<()> {
        let expected = self.acknowledged.lock().clone();
        let reading = async {
            let mut consumer = self
                .client()?
                .consumer()
                .topic(TOPIC, OffsetAt::Earliest)
                .build()
                .await?;
            let ends = consumer.end_offsets().await?;
            let mut found = 0;
            while let Some(record) = consumer.recv_until(&ends).await? {
                let place = (record.partition, record.offset);
                if let Some(&number) = expected.get(&place) {
                    ensure!(record.value == Some(value(number)), "{place:?} has another value");
                    found += 1;
                }
            }
            ensure!(
                found == expected.len(),
                "{found} of {} acknowledged records are there",
                expected.len()
            );
            Ok(())
        };
        tokio::time::timeout(TIMEOUT, reading)
            .await
            .context("reading takes too long")?
    }

    async fn wait_in_sync(&self) -> Result<()> {
        in_sync(self.client()?, TOPIC, 3, TIMEOUT).await
    }
}

/// Returns the folder in which the shim keeps the durable state of a broker's files.
fn state_of(cluster: &Cluster, id: u32) -> PathBuf {
    cluster.folder().join(format!("stable-storage-{id}"))
}

/// Returns the path of the file whose existence makes the shim fake a broker's syncs.
fn fake_sync_trigger(folder: &Path, id: u32) -> PathBuf {
    folder.join(format!("syncs-are-lies-{id}"))
}

/// Returns the value of a record, which depends only on its number.
fn value(number: u64) -> Bytes {
    let mut bytes = vec![(number % 251) as u8; VALUE_BYTES];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    bytes.into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_data_survives_power_loss_on_all_brokers() -> Result<()> {
    let mut shimmed = ShimmedCluster::begin(&[("POWER_LOSS_SYNC_US", SYNC_US)], |_| ()).await?;
    shimmed.wait_in_sync().await?;
    let mut lost_in_all = 0;
    for round in 0..ROUNDS {
        let load = shimmed.load().await?;
        shimmed.wait_acknowledged(ROUND_RECORDS).await?;
        // An acknowledged metadata change must survive as well.
        let made = format!("made-in-round-{round}");
        let topic = NewTopic::new(&made).partitions(1).replication_factor(3);
        shimmed.client()?.admin().create_topic(topic).await?;
        shimmed.wait_acknowledged(1).await?;
        let lost_bytes = shimmed.lose_power(|id| match round {
            0 => UnsyncedData::Lost,
            _ => UnsyncedData::Partly(SeededRng::new(round * 10 + u64::from(id))),
        })?;
        load.abort();
        shimmed
            .start()
            .await
            .with_context(|| format!("after the power loss of round {round}"))?;
        shimmed.wait_in_sync().await?;
        shimmed.check().await.with_context(|| format!("round {round}"))?;
        shimmed.client()?.admin().describe_topic(&made).await?;
        eprintln!(
            "round {round}: {} records acknowledged so far, {lost_bytes} unsynced bytes lost",
            shimmed.acknowledged.lock().len()
        );
        lost_in_all += lost_bytes;
    }
    ensure!(
        lost_in_all > 0,
        "the power losses lost nothing: nothing was tested"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_faking_syncs_is_detected() -> Result<()> {
    let mut shimmed = ShimmedCluster::begin(&[NO_FLUSH], Cluster::disable_sick_marks).await?;
    shimmed.fake_syncs()?;
    let marks: Vec<PathBuf> = shimmed
        .cluster
        .brokers()
        .iter()
        .map(|broker| broker.data_dir().join("batches/mark"))
        .collect();
    let read_marks = || {
        marks
            .iter()
            .map(std::fs::read)
            .collect::<std::io::Result<Vec<_>>>()
    };
    let load = shimmed.load().await?;
    shimmed.wait_acknowledged(100).await?;
    load.abort();
    // The brokers' sync marks now claim that newly acknowledged records are synced. There are too
    // few of them to trigger a flush.
    let before = read_marks()?;
    let producer = shimmed.client()?.producer().build().await?;
    wait::until("every mark to be brought up to date", TIMEOUT, async || {
        producer.send(Record::to(TOPIC).value(value(0))).await?;
        let now = read_marks()?;
        ensure!(now.iter().zip(&before).all(|(now, before)| now != before));
        Ok(())
    })
    .await?;
    shimmed.lose_power(|_| UnsyncedData::Lost)?;
    shimmed.cluster.start_all()?;
    for id in 1..=3 {
        let broker = shimmed.cluster.broker(id);
        let code = broker.wait_ended(READY).await?;
        let said = broker.log_tail();
        if code != Some(7) || !said.contains("lost synced writes") {
            bail!("broker {id} on a disk that lied ended with {code:?}: {said}");
        }
    }
    Ok(())
}

/// One whole disk rolls back to an earlier moment, so its contents stay consistent with each other.
/// Its broker was the metadata leader, and the other brokers have newer state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn successor_keeps_metadata_lost_by_leaders_disk() -> Result<()> {
    let every_file = ("POWER_LOSS_LIE_ABOUT", "");
    let mut shimmed = ShimmedCluster::begin(&[every_file], Cluster::disable_sick_marks).await?;
    shimmed.wait_in_sync().await?;
    let leader = shimmed
        .client()?
        .admin()
        .tools()
        .describe_cluster()
        .await?
        .leader();
    shimmed.fake_syncs_on(leader.context("somebody leads the metadata")?)?;
    let made: Vec<String> = (0..5).map(|number| format!("made-late-{number}")).collect();
    for name in &made {
        let topic = NewTopic::new(name).partitions(2).replication_factor(3);
        shimmed.client()?.admin().create_topic(topic).await?;
    }
    let lost_bytes = shimmed.lose_power(|_| UnsyncedData::Lost)?;
    ensure!(lost_bytes > 0, "the disk forgot nothing: nothing was tested");
    shimmed.start().await?;
    shimmed.wait_in_sync().await?;
    let producer = shimmed.client()?.producer().build().await?;
    for name in made.iter().map(String::as_str).chain([TOPIC]) {
        in_sync(shimmed.client()?, name, 3, TIMEOUT).await?;
        producer.send(Record::to(name).value(value(0))).await?;
    }
    Ok(())
}

/// Negative control: the broker acknowledges before it syncs. The load and the check of the main
/// test must detect that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledgement_before_sync_is_detected() -> Result<()> {
    let mut shimmed = ShimmedCluster::begin(&[NO_FLUSH], Cluster::disable_sick_marks).await?;
    shimmed.wait_in_sync().await?;
    let honest = shimmed.load().await?;
    shimmed.wait_acknowledged(200).await?;
    honest.abort();
    shimmed.fake_syncs()?;
    // Count only records sent from now on: records that were already in flight may have been
    // synced.
    let load = shimmed.load().await?;
    let first = shimmed.next;
    wait::until("acknowledgements", TIMEOUT, async || {
        let acknowledged = shimmed.acknowledged.lock();
        let since = acknowledged.values().filter(|number| **number >= first).count();
        ensure!(since >= 200, "{since}");
        Ok(())
    })
    .await?;
    shimmed.lose_power(|_| UnsyncedData::Lost)?;
    load.abort();
    let survived = async {
        shimmed.start().await?;
        shimmed.wait_in_sync().await?;
        shimmed.check().await
    };
    let Err(error) = survived.await else {
        bail!("records that no disk ever had were found");
    };
    // Either a sync mark was written in between and startup detects the loss, or the records are
    // missing.
    let refused = shimmed
        .cluster
        .brokers()
        .iter()
        .any(|broker| broker.log_tail().contains("lost synced writes"));
    let missing = format!("{error:#}").contains("acknowledged records are there");
    ensure!(refused || missing, "it failed for another reason: {error:#}");
    Ok(())
}

#[test]
fn program_that_skips_sync_loses_its_writes() -> Result<()> {
    let shim = Shim::build()?;
    let program = shim.folder.path().join("control");
    compile(&[], "control.c", &program, &[])?;
    let folder = tempfile::tempdir()?;
    let (root, state) = (folder.path().join("root"), folder.path().join("state"));
    for made in [&root, &state] {
        std::fs::create_dir(made)?;
    }
    for (name, text) in [
        ("renamed-over", "stays"),
        ("unlinked", "stays"),
        ("before", "stays"),
        ("cut", "stays"),
    ] {
        std::fs::write(root.join(name), text)?;
    }
    let output = Command::new(&program)
        .arg(&root)
        .env("LD_PRELOAD", shim.library())
        .env("POWER_LOSS_ROOT", &root)
        .env("POWER_LOSS_STATE", &state)
        .output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert_eq!(std::fs::read_to_string(root.join("partly"))?, "stays, gone");
    PowerLoss::apply(&root, &state, UnsyncedData::Lost)?;

    let mut left: HashMap<String, String> = HashMap::new();
    for entry in std::fs::read_dir(&root)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        left.insert(name, std::fs::read_to_string(entry.path())?);
    }
    // The file may not exist at all if the filesystem does not support O_DIRECT.
    assert_eq!(left.remove("o-direct").unwrap_or_default(), "");
    let stays = [
        "synced",
        "partly",
        "o-dsync",
        "vector",
        "through-a-copied-descriptor",
        "renamed-over",
        "unlinked",
        "before",
        "cut",
    ];
    let mut expected: HashMap<String, String> = stays
        .iter()
        .map(|name| ((*name).to_owned(), "stays".to_owned()))
        .collect();
    for emptied in ["never-synced", "only-sync-file-range"] {
        expected.insert(emptied.to_owned(), String::new());
    }
    assert_eq!(left, expected);
    Ok(())
}
