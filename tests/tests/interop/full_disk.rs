//! Brokers whose disks fill up. Produce requests are refused with `DISK_FULL`, everything else
//! keeps working, and deleting a topic is enough to recover. No acknowledged record is lost (C1),
//! and records that were read stay readable (C9).

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt as _};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tidelog_client::{Client, NewTopic, OffsetAt, OffsetReset, Producer, Record};
use tidelog_tests::amqp::methods::{Flag, text};
use tidelog_tests::cluster::{Broker, Cluster, READY};
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::{amqp, wait};

const KEPT: &str = "kept";
const DELETED: &str = "deleted";
/// The size of a record's value: large enough for blob files, small enough for many to share a
/// batch.
const VALUE_BYTES: usize = 16 * 1024;
/// Maximum number of unacknowledged records. Together they exceed the reserve of a test disk.
const IN_FLIGHT: usize = 2000;
const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns an incompressible value that depends only on the record's number.
fn value(number: u64) -> Bytes {
    // A prime, so that each record starts at another place. An unoptimised generator is too slow
    // to fill a disk.
    const PLACES: usize = 16_777_213;
    static NOISE: LazyLock<Bytes> = LazyLock::new(|| {
        let mut bytes = vec![0; PLACES + VALUE_BYTES];
        StdRng::seed_from_u64(0).fill_bytes(&mut bytes);
        bytes.into()
    });
    let start = number as usize * VALUE_BYTES % PLACES;
    NOISE.slice(start..start + VALUE_BYTES)
}

/// The number of every acknowledged record, by topic, partition and offset.
type AcknowledgedRecords = HashMap<(String, u32, u64), u64>;

struct FullDiskCluster {
    // Must be dropped before the cluster, which can remove its folders only after the unmount.
    disks: Vec<SmallDisk>,
    cluster: Cluster,
    client: Client,
    acknowledged: AcknowledgedRecords,
    next: u64,
}

impl FullDiskCluster {
    /// Starts three brokers on disks of these sizes, with two topics. Without `reserve`, the
    /// reserve is a twentieth of the disk.
    async fn begin(sizes_mib: [u32; 3], reserve: Option<&str>) -> Result<Self> {
        let mut cluster = Cluster::prepare(3, false, &[])?;
        cluster.disable_sick_marks();
        let disks = cluster
            .brokers()
            .iter()
            .zip(sizes_mib)
            .map(|(broker, size_mib)| SmallDisk::mount(broker.data_dir(), size_mib))
            .collect::<Result<Vec<_>>>()?;
        for id in 1..=3 {
            let broker = cluster.broker(id);
            broker.set_env("TIDELOG__REPLICATION__LAG_TIME_MAX_MS", "2000");
            broker.set_env("TIDELOG__BROKER__MEMORY_BUDGET", "64MiB");
            if let Some(reserve) = reserve {
                broker.set_env("TIDELOG__BROKER__RESERVE", reserve);
            }
        }
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
        let client = Client::builder(cluster.bootstrap())
            .client_id("filling")
            .connect()
            .await?;
        for topic in [KEPT, DELETED] {
            let topic = NewTopic::new(topic).partitions(3).replication_factor(3);
            client.admin().create_topic(topic).await?;
        }
        Ok(Self {
            cluster,
            client,
            disks,
            acknowledged: AcknowledgedRecords::new(),
            next: 0,
        })
    }

    async fn producer(&self) -> Result<Producer> {
        // Short enough for a refusal to surface soon, but long enough for a follower to leave the
        // ISR meanwhile.
        let producer = self
            .client
            .producer()
            .delivery_timeout(Duration::from_secs(8))
            .request_timeout(Duration::from_secs(5));
        Ok(producer.build().await?)
    }

    /// Sends to both topics as fast as possible, until a record is refused or `enough` have been
    /// sent. Waits for every outcome, and returns the first refusal.
    async fn fill(&mut self, partitions: &[u32], enough: usize) -> Result<Option<String>> {
        let producer = self.producer().await?;
        self.fill_by(&producer, partitions, enough).await
    }

    async fn fill_by(
        &mut self,
        producer: &Producer,
        partitions: &[u32],
        enough: usize,
    ) -> Result<Option<String>> {
        let mut in_flight = FuturesUnordered::new();
        let (mut refused, mut sent) = (None, 0);
        loop {
            while refused.is_none() && sent < enough && in_flight.len() < IN_FLIGHT {
                let number = self.next;
                self.next += 1;
                sent += 1;
                let topic = if number.is_multiple_of(3) { KEPT } else { DELETED };
                let partition = partitions[(number / 3) as usize % partitions.len()];
                let record = Record::to(topic).partition(partition).value(value(number));
                let delivery = producer.enqueue(record).await?;
                in_flight.push(async move { (topic, number, delivery.await) });
            }
            match in_flight.next().await {
                Some((topic, number, Ok(place))) => {
                    let place = (topic.to_owned(), place.partition, place.offset);
                    self.acknowledged.insert(place, number);
                }
                Some((_, _, Err(error))) => {
                    refused.get_or_insert_with(|| error.to_string());
                }
                None => return Ok(refused),
            }
        }
    }

    /// Sends records until one is refused because the disk is full.
    async fn fill_up(&mut self, partitions: &[u32]) -> Result<()> {
        let refused = self.fill(partitions, usize::MAX).await?;
        let refused = refused.context("records without end are taken")?;
        ensure!(refused.contains("DISK_FULL"), "not refused by name: {refused}");
        let acknowledged = self.acknowledged.len();
        eprintln!(
            "{acknowledged} records of {VALUE_BYTES} bytes were taken, {:?} bytes are free: {refused}",
            self.free()
        );
        ensure!(
            acknowledged * VALUE_BYTES > 150 << 20,
            "the disks were not full at all: {acknowledged} records"
        );
        Ok(())
    }

    /// Reads a topic to its end, and checks the offset and value of every acknowledged record.
    async fn check(&self, topic: &str) -> Result<()> {
        let reading = async {
            let mut consumer = self
                .client
                .consumer()
                .topic(topic, OffsetAt::Earliest)
                .build()
                .await?;
            let ends = consumer.end_offsets().await?;
            let mut found = 0;
            while let Some(record) = consumer.recv_until(&ends).await? {
                let place = (topic.to_owned(), record.partition, record.offset);
                let Some(&number) = self.acknowledged.get(&place) else {
                    continue;
                };
                ensure!(record.value == Some(value(number)), "{place:?} has another value");
                found += 1;
            }
            let expected = self.acknowledged.keys().filter(|place| place.0 == topic).count();
            ensure!(
                found == expected,
                "{found} of {expected} records of {topic} were read"
            );
            Ok(())
        };
        tokio::time::timeout(TIMEOUT, reading)
            .await
            .context("reading takes too long")?
    }

    /// Lets a group member read some records and commit, which writes a little to disk.
    async fn a_group_reads_and_commits(&self, group: &str) -> Result<()> {
        let reading = async {
            let mut member = self
                .client
                .group(group)
                .topics([KEPT])
                .auto_offset_reset(OffsetReset::Earliest)
                .build()
                .await?;
            for _ in 0..100 {
                let record = member.recv().await?;
                member.mark(&record);
            }
            member.commit().await?;
            member.close(Duration::from_secs(5)).await?;
            Ok(())
        };
        tokio::time::timeout(TIMEOUT, reading)
            .await
            .context("the group takes too long")?
    }

    /// Waits until records are accepted again.
    async fn wait_until_accepted(&mut self, partitions: &[u32]) -> Result<()> {
        for _ in 0..20 {
            if self.fill(partitions, 3 * partitions.len()).await?.is_none() {
                return Ok(());
            }
        }
        bail!("nothing is taken, with {:?} bytes free", self.free())
    }

    /// Waits until every broker has reserved space for its next start, which it does after freeing
    /// space.
    async fn wait_for_ballast(&self) -> Result<()> {
        let admin = self.client.admin();
        let topic = NewTopic::new("gone").partitions(1).replication_factor(3);
        admin.create_topic(topic).await?;
        admin.delete_topic_at_once("gone").await?;
        wait::until("room to be kept", TIMEOUT, async || {
            for broker in self.cluster.brokers() {
                let ballast = broker.data_dir().join("ballast");
                let is_made = std::fs::metadata(&ballast).is_ok_and(|file| file.len() > 0);
                ensure!(is_made, "{} takes up nothing", ballast.display());
            }
            Ok(())
        })
        .await
    }

    fn free(&self) -> Vec<u64> {
        self.disks
            .iter()
            .filter_map(|disk| disk.free_bytes().ok())
            .collect()
    }

    /// Returns the ends of the brokers' logs.
    fn logs(&self) -> String {
        let tails = self.cluster.brokers().iter().map(Broker::log_tail);
        tails.collect::<Vec<_>>().join("\n")
    }

    fn ensure_all_running(&mut self) -> Result<()> {
        for id in 1..=3 {
            let broker = self.cluster.broker(id);
            ensure!(broker.is_running()?, "broker {id} ended: {}", broker.log_tail());
        }
        Ok(())
    }

    async fn isr_of_all(&self, member: u32, is_in: bool) -> Result<()> {
        wait::until("the ISR to follow", TIMEOUT, async || {
            let topic = self.client.admin().describe_topic(KEPT).await?;
            let other = topic
                .partitions
                .iter()
                .find(|partition| partition.isr.contains(&member) != is_in);
            ensure!(other.is_none(), "{other:?}");
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_refuses_produces_until_topic_is_deleted() -> Result<()> {
    let mut fixture = FullDiskCluster::begin([300, 300, 300], None).await?;
    let all = [0, 1, 2];
    fixture.fill_up(&all).await?;

    // The health check reports the problem, and reads and admin calls keep working.
    let health = Program::of(&fixture.cluster).run(&["cluster", "health"])?;
    let report = stderr(&health);
    ensure!(health.status.code() == Some(5), "{:?}: {report}", health.status);
    ensure!(report.contains("produce requests are rejected"), "{report}");
    fixture.ensure_all_running()?;
    for topic in [KEPT, DELETED] {
        fixture.check(topic).await?;
    }
    // An eighth of this reserve is less than the memtables use, so groups may be refused as well.
    // The error must then name the reason.
    if let Err(error) = fixture.a_group_reads_and_commits("while-full").await {
        let refused = format!("{error:#}");
        ensure!(refused.contains("DISK_FULL"), "not refused by name: {refused}");
    }
    let more = NewTopic::new("more").partitions(1).replication_factor(3);
    fixture.client.admin().create_topic(more).await?;

    // A broker that dies now can restart, because there is enough space to replay its WAL.
    fixture.cluster.broker(2).kill()?;
    fixture.cluster.broker(2).start()?;
    fixture.cluster.broker(2).wait_ready(READY).await?;
    fixture.isr_of_all(2, true).await?;
    fixture.check(KEPT).await?;

    fixture.client.admin().delete_topic_at_once(DELETED).await?;
    fixture.acknowledged.retain(|place, _| place.0 == KEPT);
    wait::until("space to be freed", TIMEOUT, async || {
        let free = fixture.free();
        ensure!(free.iter().all(|free| *free > 60 << 20), "{free:?}");
        Ok(())
    })
    .await?;
    let again = NewTopic::new(DELETED).partitions(3).replication_factor(3);
    fixture.client.admin().create_topic(again).await?;
    fixture.wait_until_accepted(&all).await?;
    fixture.a_group_reads_and_commits("while-full").await?;
    fixture.ensure_all_running()?;
    for topic in [KEPT, DELETED] {
        fixture.check(topic).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_work_while_produces_are_refused() -> Result<()> {
    // Half of the reserve is twice the data in flight, so followers do not reach it with what they
    // still fetch after the leaders start refusing.
    let mut fixture = FullDiskCluster::begin([450, 450, 450], Some("128MiB")).await?;
    fixture.fill_up(&[0, 1, 2]).await?;
    let grouped = fixture.a_group_reads_and_commits("while-full").await;
    let report = || {
        let free = fixture.free();
        format!("with {free:?} bytes free; the brokers say:\n{}", fixture.logs())
    };
    grouped.with_context(report)?;
    fixture.ensure_all_running()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_without_free_inodes_counts_as_full() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &amqp::LISTEN)?;
    let disk = SmallDisk::mount_for_files(cluster.brokers()[0].data_dir(), 800, 3000)?;
    cluster
        .broker(1)
        .set_env("TIDELOG__BROKER__MEMORY_BUDGET", "64MiB");
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    for topic in [KEPT, DELETED] {
        client
            .admin()
            .create_topic(NewTopic::new(topic).partitions(1))
            .await?;
    }
    let patient = client.producer().delivery_timeout(TIMEOUT).build().await?;
    patient.send(Record::to(KEPT).value("before")).await?;
    let mut publisher = amqp::connect(&cluster, 1).await?;
    publisher.declare("jobs", Flag::Durable).await?;
    publisher.put("", "jobs", "before").await?;
    // After a deletion the broker checks what it can reserve for its next start.
    client.admin().delete_topic_at_once(DELETED).await?;
    let kept = cluster.brokers()[0].data_dir().join("ballast-files");
    wait::until("files to be kept", TIMEOUT, async || {
        ensure!(kept.exists(), "there are none");
        Ok(())
    })
    .await?;

    disk.fill_with_files(100)?;
    let program = Program::of(&cluster);
    let is_refusing = async || {
        let health = program.run(&["cluster", "health"])?;
        let report = stderr(&health);
        ensure!(health.status.code() == Some(5), "{:?}: {report}", health.status);
        ensure!(report.contains("inodes are free"), "{report}");
        Ok(())
    };
    wait::until("the cluster to say so", TIMEOUT, is_refusing).await?;
    let hasty = client.producer().delivery_timeout(Duration::from_secs(3));
    let refused = hasty.build().await?.send(Record::to(KEPT).value("while")).await;
    let refused = refused.err().context("a record was taken")?.to_string();
    ensure!(refused.contains("DISK_FULL"), "not refused by name: {refused}");
    publisher.publish("", "jobs", &text("while")).await?;
    publisher.listen().await?;
    ensure!(publisher.inbox.is_blocked, "{:?}", publisher.inbox);
    let input = tempfile::NamedTempFile::new()?;
    std::fs::write(&input, "while\n")?;
    let input = input.path().to_string_lossy();
    wait::until("produce to say why it waits", TIMEOUT, async || {
        let report = stderr(&program.run(&["produce", KEPT, &input, "--timeout", "3"])?);
        let is_warning = |line: &str| line.contains("are not delivered yet") && line.contains("DISK_FULL");
        ensure!(report.lines().any(is_warning), "{report}");
        Ok(())
    })
    .await?;

    // The broker starts even without a free inode, and serves again once there is room.
    cluster.kill_all()?;
    disk.fill_with_files(0)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    disk.make_room()?;
    patient.send(Record::to(KEPT).value("after")).await?;
    ensure!(cluster.broker(1).is_running()?, "it ended");
    Ok(())
}

/// Other programs may fill a disk to its last byte, so that no database can be opened. The brokers
/// still start, and deleting a topic makes room for new records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_start_and_delete_topics_on_full_disks() -> Result<()> {
    let mut fixture = FullDiskCluster::begin([800, 800, 800], Some("200MiB")).await?;
    let all = [0, 1, 2];
    // 260 MB of this data go to the topic that will be deleted.
    let refused = fixture.fill(&all, 24_000).await?;
    ensure!(refused.is_none(), "there is room: {refused:?}");
    fixture.wait_for_ballast().await?;
    fixture.cluster.kill_all()?;
    for disk in &fixture.disks {
        disk.fill(0)?;
    }
    ensure!(fixture.free() == [0, 0, 0], "{:?}", fixture.free());

    fixture.cluster.start_all()?;
    fixture.cluster.wait_ready(READY).await?;
    let refused = fixture.fill(&all, 3).await?.context("there is no room")?;
    ensure!(refused.contains("DISK_FULL"), "not refused by name: {refused}");
    fixture.check(KEPT).await?;

    fixture.client.admin().delete_topic_at_once(DELETED).await?;
    fixture.acknowledged.retain(|place, _| place.0 == KEPT);
    let again = NewTopic::new(DELETED).partitions(3).replication_factor(3);
    fixture.client.admin().create_topic(again).await?;
    fixture.wait_until_accepted(&all).await?;
    fixture.ensure_all_running()?;
    fixture.check(KEPT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_with_full_disk_leaves_and_rejoins_isr() -> Result<()> {
    let mut fixture = FullDiskCluster::begin([500, 500, 250], None).await?;
    // Use only partitions led by the two larger brokers, so that only the follower's reserve
    // applies on the small one.
    let topic = fixture.client.admin().describe_topic(KEPT).await?;
    let other = fixture.client.admin().describe_topic(DELETED).await?;
    let led_elsewhere: Vec<u32> = (0..3)
        .filter(|index| {
            [&topic, &other].iter().all(|topic| {
                topic.partitions[*index as usize]
                    .leader
                    .is_some_and(|leader| leader != 3)
            })
        })
        .collect();
    ensure!(!led_elsewhere.is_empty(), "{topic:?} {other:?}");

    // 240 MB: more than the small disk can hold, but less than the others can.
    let patient = fixture.client.producer().delivery_timeout(TIMEOUT);
    let refused = fixture
        .fill_by(&patient.build().await?, &led_elsewhere, 15_000)
        .await?;
    ensure!(refused.is_none(), "the others have room: {refused:?}");
    eprintln!("bytes free: {:?}", fixture.free());
    fixture.ensure_all_running()?;
    // The small broker may have one partition completely, but then lacks data of others.
    let mut is_short = false;
    for topic in [KEPT, DELETED] {
        let topic = fixture.client.admin().describe_topic(topic).await?;
        let mut filled = led_elsewhere
            .iter()
            .map(|index| &topic.partitions[*index as usize]);
        is_short |= filled.any(|partition| !partition.isr.contains(&3));
    }
    ensure!(is_short, "it cannot hold all of this");
    fixture.check(KEPT).await?;

    fixture.client.admin().delete_topic_at_once(DELETED).await?;
    fixture.acknowledged.retain(|place, _| place.0 == KEPT);
    fixture.isr_of_all(3, true).await?;
    fixture.ensure_all_running()?;
    fixture.check(KEPT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_broker_hands_its_partitions_over_and_takes_them_back() -> Result<()> {
    let mut fixture = FullDiskCluster::begin([250; 3], Some("40MiB")).await?;
    let tidelog = Program::of(&fixture.cluster);
    let admin = fixture.client.admin();
    let until_led = async |count| {
        wait::until("new leaders", TIMEOUT, async || {
            if count > 0 {
                tidelog.run(&["cluster", "balance", "--yes"])?;
            }
            let all = admin.describe_topic(KEPT).await?.partitions;
            ensure!(all.iter().filter(|one| one.leader == Some(3)).count() == count);
            Ok(())
        })
        .await
    };
    fixture.disks[2].fill(30 << 20)?;
    until_led(0).await?;
    let later = NewTopic::new("later").partitions(3).replication_factor(3);
    admin.create_topic(later).await?;
    let all = admin.describe_topic("later").await?.partitions;
    ensure!(all.iter().all(|one| one.leader != Some(3)), "{all:?}");
    assert_eq!(fixture.fill(&[0, 1, 2], 30).await?, None);
    fixture.disks[2].make_room()?;
    until_led(1).await?;
    fixture.check(KEPT).await
}

/// The remaining topic shares its log file with the deleted one, and there is no room to move its
/// batches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletion_without_room_to_move_stops_no_broker() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &[])?;
    // With this disk size, log files are 24 MiB.
    let disk = SmallDisk::mount(cluster.brokers()[0].data_dir(), 6000)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    for topic in [KEPT, DELETED] {
        client
            .admin()
            .create_topic(NewTopic::new(topic).partitions(1))
            .await?;
    }
    let producer = client.producer().build().await?;
    for number in 0..700 {
        let [kept, deleted] =
            [KEPT, DELETED].map(|topic| producer.send(Record::to(topic).value(value(number))));
        tokio::try_join!(kept, deleted)?;
    }
    // Each start leaves a small file without live data.
    for _ in 0..2 {
        cluster.broker(1).stop().await?;
        cluster.start_all()?;
        cluster.wait_ready(READY).await?;
    }
    disk.shrink_to_leave(6 << 20)?;
    client.admin().delete_topic_at_once(DELETED).await?;
    let broker = cluster.broker(1);
    wait::until("the broker to say that it has no room", TIMEOUT, async || {
        let said = broker.log_tail();
        ensure!(
            said.contains("cannot reclaim unused space in the log files, because the disk has no room"),
            "{said}"
        );
        Ok(())
    })
    .await?;
    broker.stop().await
}
