//! Kafka's own clients, installed as their users would. Each can read what any other writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_client::Client;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::member::{self, Member, Read};
use tidelog_tests::program::Program;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::{kafka, python, wait};

/// Timeout for a group whose members start slowly.
const TIMEOUT: Duration = Duration::from_mins(1);
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// A client library, and the interpreter in which it is installed.
struct Library {
    /// The prefix of its topics' names.
    name: &'static str,
    python: PathBuf,
    /// The library's name in `records.py`.
    client: &'static str,
    codecs: &'static [&'static str],
}

impl Library {
    fn all() -> Result<Vec<Self>> {
        let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let new = python::with_kafka_libraries(scratch, "requirements.txt")?;
        let old = python::with_kafka_libraries(scratch, "requirements-old.txt")?;
        let library = |name, client, python: &PathBuf, codecs| Self {
            name,
            python: python.clone(),
            client,
            codecs,
        };
        Ok(vec![
            library("confluent-kafka", "confluent-kafka", &new, &CODECS),
            library("kafka-python", "kafka-python", &new, &CODECS),
            library("aiokafka", "aiokafka", &new, &CODECS),
            // This version is from 2020, and Debian still ships it. It has no zstd.
            library("kafka-python-2.0.2", "kafka-python", &old, &CODECS[..4]),
        ])
    }

    fn run(&self, action: &str, address: &str, topics: &[String]) -> Result<Vec<Value>> {
        let output = Command::new(&self.python)
            .arg(python::kafka_programs().join("records.py"))
            .args([self.client, action, address])
            .args(topics)
            .output()
            .context("running a client of Kafka")?;
        let (out, err) = (
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr),
        );
        ensure!(
            output.status.success(),
            "{} cannot {action}: {out}{err}",
            self.name
        );
        records(&out)
    }

    /// Starts a member of a group that reads the topic `shared`.
    fn member(&self, address: &str, group: &str, read: &Sender<Read>) -> Result<Member> {
        let command = member::command(&self.python, self.client, address, group, &["shared"]);
        Member::start(self.name, command, read)
    }
}

/// Waits until each of these numbers was read exactly once. Returns the count per member.
fn gather(read: &Receiver<Read>, numbers: Range<u32>) -> Result<BTreeMap<String, usize>> {
    let (mut missing, mut by) = (
        numbers.map(|number| number.to_string()).collect::<BTreeSet<_>>(),
        BTreeMap::new(),
    );
    while !missing.is_empty() {
        let next = read.recv_timeout(TIMEOUT);
        let (name, value) = next.with_context(|| format!("{missing:?} did not come"))?;
        ensure!(
            missing.remove(&value),
            "{name} read {value}, which was read before"
        );
        *by.entry(name).or_default() += 1;
    }
    Ok(by)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_different_libraries_share_group() -> Result<()> {
    const GROUP: &str = "of-all";
    let libraries = Library::all()?;
    let (_cluster, address, program) = start().await?;
    program.ok(&["topic", "create", "shared", "-p", "8"])?;

    let (sender, read) = mpsc::channel();
    let members = libraries
        .iter()
        .map(|library| library.member(&address, GROUP, &sender));
    let mut members = members.collect::<Result<Vec<_>>>()?;
    stable(&program, GROUP, 4).await?;
    produce(&program, 0..400)?;
    let by = gather(&read, 0..400)?;
    ensure!(by.len() == 4, "each has two partitions: {by:?}");
    members.iter_mut().try_for_each(Member::stop)?;

    // A member that joins later resumes from the others' commits.
    produce(&program, 400..500)?;
    let mut last = libraries[0].member(&address, GROUP, &sender)?;
    gather(&read, 400..500)?;
    last.stop()
}

/// Waits until each of these numbers was read at least once.
fn gather_at_least(read: &Receiver<Read>, numbers: Range<u32>) -> Result<()> {
    let mut missing: BTreeSet<_> = numbers.map(|number| number.to_string()).collect();
    while !missing.is_empty() {
        let next = read.recv_timeout(TIMEOUT);
        let (_, value) = next.with_context(|| format!("{missing:?} did not come"))?;
        missing.remove(&value);
    }
    Ok(())
}

/// Each broker leads some partitions, and one of them coordinates the group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_keeps_reading_while_each_broker_is_killed() -> Result<()> {
    const GROUP: &str = "of-survivors";
    let libraries = Library::all()?;
    let (mut cluster, _, program) = start().await?;
    program.ok(&["topic", "create", "shared", "-p", "8"])?;
    let (sender, read) = mpsc::channel();
    let served_at = kafka::addresses(&cluster)?;
    let members = libraries
        .iter()
        .map(|library| library.member(&served_at, GROUP, &sender));
    let mut members = members.collect::<Result<Vec<_>>>()?;
    stable(&program, GROUP, 4).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    for (broker, first) in (1..=3).zip((0..).step_by(200)) {
        produce(&program, first..first + 100)?;
        cluster.broker(broker).kill()?;
        produce(&program, first + 100..first + 200)?;
        gather_at_least(&read, first..first + 200)?;
        cluster.broker(broker).start()?;
        cluster.wait_ready(READY).await?;
        in_sync(&client, "shared", 3, TIMEOUT).await?;
    }
    stable(&program, GROUP, 4).await?;
    all_committed(&program, GROUP, 600).await?;
    members.iter_mut().try_for_each(Member::stop)?;
    while read.try_recv().is_ok() {}
    produce(&program, 600..700)?;
    // Each broker has come back on another port.
    let mut last = libraries[0].member(&kafka::addresses(&cluster)?, GROUP, &sender)?;
    gather(&read, 600..700)?;
    last.stop()
}

/// Starts three brokers. Returns the cluster, the Kafka address of one broker, and a runner for
/// `tidelog`.
async fn start() -> Result<(Cluster, String, Program)> {
    let mut cluster = Cluster::prepare(3, false, &kafka::LISTEN)?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let address = kafka::address(cluster.broker(1))?;
    let program = Program::of(&cluster);
    Ok((cluster, address, program))
}

/// Writes each number with itself as key.
fn produce(program: &Program, numbers: Range<u32>) -> Result<()> {
    let lines: Vec<_> = numbers.map(|number| format!("{number}:{number}")).collect();
    let sent = program.run_with_input(&["produce", "shared", "-K", ":"], &lines.join("\n"))?;
    ensure!(sent.status.success(), "{}", String::from_utf8_lossy(&sent.stderr));
    Ok(())
}

/// Waits until a group is stable with this number of members.
async fn stable(program: &Program, group: &str, members: usize) -> Result<()> {
    wait::until("a stable group", TIMEOUT, async || {
        let group = program.json(&["group", "describe", group, "-o", "json"])?;
        let actual = (group["state"].as_str(), group["members"].as_array().map(Vec::len));
        ensure!(actual == (Some("Stable"), Some(members)), "{group}");
        Ok(())
    })
    .await
}

/// Waits until the group has committed `records` records and has no lag.
async fn all_committed(program: &Program, group: &str, records: u64) -> Result<()> {
    wait::until("everything committed", TIMEOUT, async || {
        let group = program.json(&["group", "describe", group, "-o", "json"])?;
        let offsets = group["offsets"].as_array().context("offsets")?;
        let sum = |of: &str| {
            offsets
                .iter()
                .filter_map(|offset| offset[of].as_u64())
                .sum::<u64>()
        };
        ensure!((sum("committed"), sum("lag")) == (records, 0), "{group}");
        Ok(())
    })
    .await
}

/// KIP-848: Kafka's clients poll for assignments and Tidelog's have them pushed, but both are equal
/// members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_and_tidelog_members_share_group() -> Result<()> {
    const GROUP: &str = "of-both";
    let (_cluster, address, program) = start().await?;
    program.ok(&["topic", "create", "shared", "-p", "8"])?;

    let (sender, read) = mpsc::channel();
    let ours = program.command(&["consume", "shared", "--group", GROUP, "--from", "beginning"])?;
    let _ours = Member::start("tidelog", ours, &sender)?;
    stable(&program, GROUP, 1).await?;
    let library = Library {
        client: "confluent-kafka-kip-848",
        ..Library::all()?.swap_remove(0)
    };
    // The second Kafka member takes partitions from both others, which revoke them first.
    let mut theirs = Vec::new();
    for members in 2..=3 {
        theirs.push(library.member(&address, GROUP, &sender)?);
        stable(&program, GROUP, members).await?;
    }
    produce(&program, 0..400)?;
    let by = gather(&read, 0..400)?;
    ensure!(
        by["tidelog"] < 300 && by.len() == 2,
        "each has some partitions: {by:?}"
    );

    // The Kafka members commit and leave, and the remaining member resumes from their offsets.
    theirs.iter_mut().try_for_each(Member::stop)?;
    stable(&program, GROUP, 1).await?;
    produce(&program, 400..500)?;
    let by = gather(&read, 400..500)?;
    ensure!(by["tidelog"] == 100, "{by:?}");
    Ok(())
}

/// Tests admin operations with the libraries that have an admin client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_clients_manage_topics_configs_and_groups() -> Result<()> {
    let (_cluster, address, program) = start().await?;
    program.ok(&["topic", "create", "read", "-p", "1"])?;
    let sent = program.run_with_input(&["produce", "read"], "one")?;
    ensure!(sent.status.success(), "{sent:?}");
    for library in Library::all()? {
        if library.client == "aiokafka" {
            continue;
        }
        let (topic, group) = (
            format!("made-by-{}", library.name),
            format!("of-{}", library.name),
        );
        program.ok(&[
            "consume",
            "read",
            "--group",
            &group,
            "--from",
            "beginning",
            "-n",
            "1",
        ])?;
        let output = Command::new(&library.python)
            .arg(python::kafka_programs().join("admin.py"))
            .args([library.client, &address, &topic, &group])
            .output()?;
        ensure!(output.status.success(), "{}: {output:?}", library.name);
        let left = program.ok(&["group", "list"])?;
        ensure!(!left.contains(&group), "{left}");
    }
    Ok(())
}

fn records(lines: &str) -> Result<Vec<Value>> {
    let parse = |line| {
        let mut record: Value = serde_json::from_str(line)?;
        let fields = record.as_object_mut().context("an object")?;
        fields.retain(|name, _| !["offset", "partition"].contains(&name.as_str()));
        Ok(record)
    };
    lines.lines().map(parse).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_reads_every_other_clients_records() -> Result<()> {
    let libraries = Library::all()?;
    let (_cluster, address, program) = start().await?;

    let mut topics = Vec::new();
    for library in &libraries {
        let own: Vec<_> = library
            .codecs
            .iter()
            .map(|codec| (format!("{}-{codec}", library.name), *codec))
            .collect();
        for (topic, _) in &own {
            program.ok(&["topic", "create", topic, "-p", "1"])?;
        }
        let written: Vec<_> = own
            .iter()
            .map(|(topic, codec)| format!("{topic}={codec}"))
            .collect();
        library.run("write", &address, &written)?;
        topics.extend(own);
    }
    let read_by_ours = |topic: &str| {
        let read = program.ok(&[
            "consume",
            topic,
            "--from",
            "beginning",
            "--until-end",
            "-o",
            "json",
        ]);
        records(&read?)
    };
    let expected = read_by_ours(&topics[0].0)?;
    ensure!(expected.len() == 5, "{expected:?}");
    for codec in CODECS {
        let topic = format!("ours-{codec}");
        program.ok(&["topic", "create", &topic, "-p", "1"])?;
        let lines: Vec<_> = expected.iter().map(ToString::to_string).collect();
        let words = ["produce", &topic, "-i", "json", "-z", codec];
        let sent = program.run_with_input(&words, &lines.join("\n"))?;
        ensure!(sent.status.success(), "{}", String::from_utf8_lossy(&sent.stderr));
        topics.push((topic, codec));
    }

    let of = |topic: &str| {
        let mut records = expected.clone();
        for record in &mut records {
            record["topic"] = topic.into();
        }
        records
    };
    for (topic, _) in &topics {
        ensure!(read_by_ours(topic)? == of(topic), "{topic} read by ours");
    }
    for library in &libraries {
        let readable = topics.iter().filter(|(_, codec)| library.codecs.contains(codec));
        let readable: Vec<_> = readable.map(|(topic, _)| topic.clone()).collect();
        let read = library.run("read", &address, &readable)?;
        let expected: Vec<_> = readable.iter().flat_map(|topic| of(topic)).collect();
        ensure!(read == expected, "read by {}: {read:?}", library.name);
    }
    Ok(())
}
