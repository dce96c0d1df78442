//! The group members in Go and Java, which use only gRPC and the `.proto` files.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tidelog_client::{Client, NewTopic, Producer, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::kafka::java::{ClassPath, QUICK};
use tidelog_tests::kafka::sources::shell;
use tidelog_tests::program::Program;
use tidelog_tests::{checkout, wait};

/// Timeout for each step, which may be slow on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);
const GROUP: &str = "shipping";
const TOPIC: &str = "orders";
const PARTITIONS: u32 = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn go_member_hands_over_and_outlives_freezes() -> Result<()> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("grpc-go");
    std::fs::create_dir_all(&folder)?;
    let build = format!(
        "rm -f *.go && cp '{}'/*.* . && sh generate.sh '{}' && go build -mod=mod -o member",
        checkout::path("tests/clients/grpc-go").display(),
        checkout::path("proto").display()
    );
    shell(&folder, &build).await?;
    exercise(|| Command::new(folder.join("member"))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn java_member_hands_over_and_outlives_freezes() -> Result<()> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("grpc-java");
    let class_path =
        ClassPath::of_built_project(&checkout::path("tests/clients/grpc-java/pom.xml"), &folder)?;
    exercise(|| {
        let mut command = class_path.java(QUICK);
        command.arg("member.Main");
        command
    })
    .await
}

async fn exercise(command: impl Fn() -> Command) -> Result<()> {
    let mut group = Group::start().await?;
    let mut first = group.member("first", command())?;
    group.send_to_all("alone").await?;
    group.until_committed().await?;

    // A record in progress is not committed, and a rebalance waits for it.
    group.send(0, "hold-1").await?;
    first.until_read("hold-1").await?;
    let mut second = group.member("second", command())?;
    group.until_owned(&[0, 4]).await?;
    assert_eq!(group.committed().await?, group.sent.len() - 1);
    first.release()?;
    group.until_owned(&[2, 2]).await?;
    group.send_to_all("shared").await?;
    group.until_committed().await?;
    ensure!(second.read()?.len() == 2, "{:?}", second.read()?);
    second.stop().await?;
    group.until_owned(&[4]).await?;
    let mut read = [first.read()?, second.read()?].concat();
    read.sort();
    assert_eq!(read, Vec::from_iter(group.sent.clone()), "each record once");

    // One fetch brings the last three. After a freeze, the member has no lease for the last two.
    group.send(0, "hold-2").await?;
    first.until_read("hold-2").await?;
    for value in ["hold-3", "fetched-1", "fetched-2"] {
        group.send(0, value).await?;
    }
    first.release()?;
    first.until_read("hold-3").await?;
    first.signal(Signal::STOP)?;
    let mut third = group.member("third", command())?;
    third.release()?;
    third.release()?;
    group.until_committed().await?;
    first.release()?;
    first.signal(Signal::CONT)?;
    group.until_owned(&[2, 2]).await?;
    assert_eq!(first.read()?.last().map(String::as_str), Some("hold-3"));

    // A frozen coordinator closes no connection. The members must find its successor.
    let coordinator = group.describe()?["coordinator"]["id"].as_u64();
    let coordinator = u32::try_from(coordinator.context("a coordinator")?)?;
    group.cluster.broker(coordinator).signal(Signal::STOP)?;
    group.send_to_all("frozen").await?;
    group.until_committed().await?;
    group.cluster.broker(coordinator).signal(Signal::CONT)?;

    first.stop().await?;
    third.stop().await?;
    group.until_owned(&[]).await?;
    let read = [first.read()?, second.read()?, third.read()?].concat();
    assert_eq!(BTreeSet::from_iter(read), group.sent);
    Ok(())
}

/// Three brokers with the topic of the members' group.
struct Group {
    cluster: Cluster,
    client: Client,
    producer: Producer,
    sent: BTreeSet<String>,
}

impl Group {
    async fn start() -> Result<Self> {
        let mut cluster = Cluster::prepare(3, false, &[])?;
        for id in 1..=3 {
            cluster.broker(id).set_env("TIDELOG__GROUPS__SESSION_MS", "10000");
        }
        let cluster = cluster.started().await?;
        let client = Client::builder(cluster.bootstrap()).connect().await?;
        let topic = NewTopic::new(TOPIC).partitions(PARTITIONS);
        client.admin().create_topic(topic).await?;
        Ok(Self {
            producer: client.producer().build().await?,
            cluster,
            client,
            sent: BTreeSet::new(),
        })
    }

    fn member(&self, name: &str, mut command: Command) -> Result<Member> {
        let output = self.cluster.folder().join(format!("{name}.txt"));
        let (input, lines) = std::io::pipe()?;
        command
            .args([&self.cluster.bootstrap()[0], GROUP, TOPIC])
            .stdin(Stdio::from(input))
            .stdout(File::create(&output)?);
        Ok(Member {
            child: tokio::process::Command::from(command)
                .kill_on_drop(true)
                .spawn()?,
            lines: Some(lines),
            output,
        })
    }

    async fn send(&mut self, partition: u32, value: &str) -> Result<()> {
        let record = Record::to(TOPIC).partition(partition).value(value.to_owned());
        self.producer.send(record).await?;
        self.sent.insert(value.to_owned());
        Ok(())
    }

    async fn send_to_all(&mut self, name: &str) -> Result<()> {
        for partition in 0..PARTITIONS {
            self.send(partition, &format!("{name}-{partition}")).await?;
        }
        Ok(())
    }

    fn describe(&self) -> Result<Value> {
        Program::of(&self.cluster).json(&["group", "describe", GROUP, "--output", "json"])
    }

    /// Returns the sum of the committed offsets.
    async fn committed(&self) -> Result<usize> {
        let offsets = self.client.admin().group_offsets(GROUP).await?;
        Ok(offsets.iter().map(|one| one.offset as usize).sum())
    }

    async fn until_committed(&self) -> Result<()> {
        wait::until("the commits", TIMEOUT, async || {
            let committed = self.committed().await?;
            ensure!(committed == self.sent.len(), "{committed} records are committed");
            Ok(())
        })
        .await
    }

    /// Waits until the members own these numbers of partitions, in rising order.
    async fn until_owned(&self, wanted: &[usize]) -> Result<()> {
        wait::until("the rebalance", TIMEOUT, async || {
            let group = self.describe()?;
            let members = group["members"].as_array().context("members")?.iter();
            let counts = members.map(|member| member["partitions"].as_array().map_or(0, Vec::len));
            let mut counts = Vec::from_iter(counts);
            counts.sort_unstable();
            ensure!(counts == wanted, "the members own {counts:?}, not {wanted:?}");
            Ok(())
        })
        .await
    }
}

/// A member's process, which is killed on drop.
struct Member {
    child: tokio::process::Child,
    lines: Option<std::io::PipeWriter>,
    output: PathBuf,
}

impl Member {
    fn read(&self) -> Result<Vec<String>> {
        let text = std::fs::read_to_string(&self.output)?;
        Ok(text.lines().map(str::to_owned).collect())
    }

    async fn until_read(&self, value: &str) -> Result<()> {
        wait::until(value, TIMEOUT, async || {
            ensure!(self.read()?.iter().any(|read| read == value), "it is not read");
            Ok(())
        })
        .await
    }

    /// Ends the work on one record that the member holds, or will hold.
    fn release(&mut self) -> Result<()> {
        Ok(writeln!(self.lines.as_mut().context("a running member")?)?)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        Ok(kill_process(pid.context("a running member")?, signal)?)
    }

    async fn stop(&mut self) -> Result<()> {
        self.lines = None;
        let status = tokio::time::timeout(TIMEOUT, self.child.wait()).await??;
        ensure!(status.success(), "a member ended with {status}");
        Ok(())
    }
}
