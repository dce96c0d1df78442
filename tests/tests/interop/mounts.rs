//! Disks as operators arrange them. Mounting one needs root.

use std::process::Command;

use anyhow::{Result, ensure};
use tidelog_client::{Client, NewTopic, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::Program;
use tidelog_tests::replicas;
use tidelog_tests::small_disk::SmallDisk;
use tidelog_tests::steps::health::health;

const TOPIC: &str = "records";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_files_on_own_disk_are_watched() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &[])?;
    let data_dir = cluster.broker(1).data_dir().to_owned();
    let disk = SmallDisk::mount(&data_dir.join("batches"), 256)?;
    std::fs::create_dir(data_dir.join("batches/lost+found"))?;
    cluster.broker(1).set_env("TIDELOG__BROKER__RESERVE", "64MiB");
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new(TOPIC).partitions(1))
        .await?;
    let producer = client.producer().build().await?;
    for number in 0..5_u8 {
        producer
            .send(Record::to(TOPIC).value(vec![number; 20_000]))
            .await?;
    }
    ensure!(data_dir.join("batches/00000001.log").exists());
    replicas::verify(&data_dir)?;

    disk.shrink_to_leave(32 << 20)?;
    let text = health(&cluster, 5).await?;
    ensure!(text.contains("free disk space is below"), "{text}");
    cluster.broker(1).stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_only_disk_is_named_at_start() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &[])?;
    let broker = cluster.broker(1);
    let _disk = SmallDisk::mount(broker.data_dir(), 1)?;
    let mut remount = Command::new("mount");
    ensure!(
        remount
            .args(["-o", "remount,ro"])
            .arg(broker.data_dir())
            .status()?
            .success()
    );
    broker.start()?;
    broker.wait_ended(READY).await?;
    let log = broker.log_tail();
    ensure!(
        log.contains("remount the filesystem read-write") && !log.contains("chown"),
        "{log}"
    );
    Ok(())
}

/// The broker has formed a new cluster on the empty mount point when its own disk arrives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_mount_stops_the_broker_and_leaves_the_real_directory_as_it_was() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let tidelog = Program::of(&cluster);
    tidelog.ok(&["topic", "create", TOPIC])?;
    ensure!(
        tidelog
            .run_with_input(&["produce", TOPIC], "kept\n")?
            .status
            .success()
    );
    let broker = cluster.broker(1);
    broker.stop().await?;
    let (point, real) = (
        broker.data_dir().to_owned(),
        broker.data_dir().with_extension("real"),
    );
    std::fs::rename(&point, &real)?;
    let listing = || {
        let format = ["-type", "f", "-printf", "%p %s %T@\\n"];
        anyhow::Ok(String::from_utf8(
            Command::new("find").arg(&real).args(format).output()?.stdout,
        )?)
    };
    let before = listing()?;
    broker.start()?;
    broker.wait_ready(READY).await?;
    ensure!(
        Command::new("mount")
            .arg("--bind")
            .args([&real, &point])
            .status()?
            .success()
    );
    let ended = broker.wait_ended(READY).await;
    ensure!(Command::new("umount").arg(&point).status()?.success());
    ended?;
    let log = broker.log_tail();
    ensure!(
        log.contains("mounted over it") && !log.contains("/proc/"),
        "{log}"
    );
    assert_eq!(listing()?, before);

    std::fs::remove_dir_all(&point)?;
    std::fs::rename(&real, &point)?;
    broker.start()?;
    broker.wait_ready(READY).await?;
    let read = tidelog.ok(&["consume", TOPIC, "--from", "beginning", "--until-end"])?;
    assert_eq!(read.trim(), "kept");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mount_over_a_folder_stops_the_broker_and_costs_no_record() -> Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let tidelog = Program::of(&cluster);
    tidelog.ok(&["topic", "create", TOPIC, "-p", "1"])?;
    let (broker, mut sent) = (cluster.broker(1), String::new());
    for folder in ["db", "batches", "metadata", "metadata/db"] {
        let line = format!("{folder}\n");
        ensure!(
            tidelog
                .run_with_input(&["produce", TOPIC], &line)?
                .status
                .success()
        );
        sent += &line;
        let (point, other) = (broker.data_dir().join(folder), tempfile::tempdir()?);
        ensure!(
            Command::new("mount")
                .arg("--bind")
                .args([other.path(), &point])
                .status()?
                .success()
        );
        let ended = broker.wait_ended(READY).await;
        ensure!(Command::new("umount").arg(&point).status()?.success());
        ended?;
        let log = broker.log_tail();
        ensure!(log.contains(&*point.to_string_lossy()), "{log}");
        ensure!(
            other.path().read_dir()?.next().is_none(),
            "it wrote over {folder}"
        );
        broker.start()?;
        broker.wait_ready(READY).await?;
    }
    assert_eq!(
        tidelog
            .ok(&["consume", TOPIC, "--from", "beginning", "--until-end"])?
            .trim(),
        sent.trim()
    );
    Ok(())
}
