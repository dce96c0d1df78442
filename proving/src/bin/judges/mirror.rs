//! Moves a real Kafka to Tidelog with the commands of the page "Moving from Kafka". The mirror and
//! both sides' brokers are killed meanwhile, and a Streams application counts across the promotion.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;
use tidelog_proving::suites::brokers;
use tidelog_tests::cluster::READY;
use tidelog_tests::kafka::{self, sources};
use tidelog_tests::program::Program;
use tokio::process::{Child, Command};

use crate::jvm::{self, Tools};
use crate::mirror_maker::kcat;

const TIMEOUT: Duration = Duration::from_mins(3);
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const KEYS: u32 = 50;
/// Number of the records that each topic gets in one step.
const STEP: u32 = 200;
/// Each topic's name, partitions and configs.
const TOPICS: [(&str, u32, &str); 5] = [
    ("orders", 3, "retention.ms=2592000000"),
    (
        "users",
        1,
        "cleanup.policy=compact --config segment.ms=1 --config min.cleanable.dirty.ratio=0.01",
    ),
    ("stamped", 1, "message.timestamp.type=LogAppendTime"),
    ("words", 2, "retention.ms=-1"),
    ("counts", 2, "retention.ms=-1"),
];

struct Move {
    /// The addresses of Kafka, and of Tidelog's Kafka listeners.
    old: String,
    new: String,
    tidelog: Program,
    page: String,
    tools: Tools,
    files: TempDir,
    steps: u32,
}

pub(crate) async fn judge(folder: &Path) -> Result<()> {
    // A lone node forgets a trim that it has not written to its checkpoint.
    let checkpoints = "log.flush.start.offset.checkpoint.interval.ms=200";
    let mut source = jvm::kafka(&[
        "log.cleaner.backoff.ms=500",
        "log.initial.task.delay.ms=0",
        checkpoints,
    ])
    .await?;
    let (mut cluster, files) = (brokers::serve_for_java(3).await?, tempfile::tempdir()?);
    let mut both = Move {
        old: source.bootstrap(),
        new: kafka::addresses(&cluster)?,
        tidelog: Program::of(&cluster),
        page: jvm::read("../docs/moving-in/from-kafka.md")?.replace("kafka-1:9092", &source.bootstrap()),
        tools: Tools::start(files.path())?,
        files,
        steps: 0,
    };
    both.fill().await?;
    println!("{}", both.tidelog.ok(&both.command("check")?)?);
    let mut streams = both.count_at(&both.old, "old", folder)?;
    let mut mirror = both.start(folder)?;
    for id in 1..=3 {
        both.write_more(&both.old.clone()).await?;
        mirror.kill().await?;
        mirror = both.start(folder)?;
        both.write_more(&both.old.clone()).await?;
        cluster.broker(id).kill()?;
        // Kafka has flushed nothing, but only its process ends.
        source.crash(0).await?;
        cluster.broker(id).start()?;
        cluster.wait_ready(READY).await?;
    }
    both.new = kafka::addresses(&cluster)?;
    both.on_kafka("kafka-topics.sh --alter --topic orders --partitions 4")
        .await?;
    both.write_more(&both.old.clone()).await?;
    both.until_counted(&both.old, 1).await?;
    // It dies in the middle of its work, and perhaps of a transaction.
    both.write_more(&both.old.clone()).await?;
    streams.kill().await?;
    both.on_kafka(
        "kafka-consumer-groups.sh --reset-offsets --execute --group billing --topic orders --to-offset 100",
    )
    .await?;
    println!("{}", both.tidelog.ok(&both.command("status")?)?);
    println!("{}", both.tidelog.ok(&both.command("promote")?)?);
    both.compare().await?;
    let _streams = both.count_at(&both.new, "new", folder)?;
    both.write_more(&both.new.clone()).await?;
    both.until_counted(&both.new, both.steps * STEP).await?;
    println!(
        "mirror: equal offsets and records after 9 kills; Streams counted {} records once",
        both.steps * STEP
    );
    Ok(())
}

impl Move {
    /// Returns the arguments of the page's first command with this verb.
    fn command(&self, verb: &str) -> Result<Vec<&str>> {
        let line = self
            .page
            .lines()
            .find(|line| line.starts_with(&format!("tidelog mirror {verb}")));
        let words = line
            .with_context(|| format!("the page has no `mirror {verb}`"))?
            .split_whitespace();
        Ok(words.skip(1).take_while(|word| *word != "#").collect())
    }

    fn start(&self, folder: &Path) -> Result<Child> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(folder.join("mirror.log"))?;
        Ok(Command::from(self.tidelog.command(&self.command("run")?)?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?)
    }

    /// Starts Streams without any local state.
    fn count_at(&self, servers: &str, name: &str, folder: &Path) -> Result<Child> {
        let (home, log) = (
            self.files.path().join(name),
            File::create(folder.join(format!("streams-{name}.log")))?,
        );
        std::fs::create_dir(&home)?;
        let mut java = jvm::java(&jvm::class_path()?, &home);
        Ok(java
            .args(["Counting", servers, "words", "counts"])
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?)
    }

    async fn on_kafka(&mut self, command: &str) -> Result<String> {
        Ok(self
            .tools
            .ok(&format!("{command} --bootstrap-server {}", self.old))
            .await?
            .output)
    }

    /// Leaves gaps of every kind: compacted, aborted and trimmed, also within a batch.
    async fn fill(&mut self) -> Result<()> {
        for (topic, partitions, configs) in TOPICS {
            self.on_kafka(&format!(
                "kafka-topics.sh --create --topic {topic} --partitions {partitions} --config {configs}"
            ))
            .await?;
        }
        for _ in CODECS {
            self.write_more(&self.old.clone()).await?;
        }
        let trim = r#"{"version":1,"partitions":[{"topic":"orders","partition":1,"offset":85}]}"#;
        std::fs::write(self.files.path().join("trim.json"), trim)?;
        self.on_kafka("kafka-delete-records.sh --offset-json-file trim.json")
            .await?;
        jvm::until("Kafka to compact", TIMEOUT, async || {
            let count = records(&self.old, "users").await?.len() as u32;
            ensure!(count < self.steps * STEP, "it has {count} records");
            Ok(())
        })
        .await
    }

    async fn write_more(&mut self, servers: &str) -> Result<()> {
        let (first, codec) = (self.steps * STEP, CODECS[self.steps as usize % CODECS.len()]);
        for (topic, ..) in &TOPICS[..4] {
            // Some keys never come again, so compaction leaves holes within batches.
            let key = |number| {
                if *topic == "users" && number % 7 == 0 {
                    KEYS + number
                } else {
                    number % KEYS
                }
            };
            let lines: Vec<_> = (first..first + STEP)
                .map(|number| format!("key-{}:{number}\n", key(number)))
                .collect();
            std::fs::write(self.files.path().join("records"), lines.concat())?;
            let flags = "-K: -H from=shop -X enable.idempotence=true -l records";
            sources::shell(
                self.files.path(),
                &format!("kcat -b {servers} -P -t {topic} -z {codec} {flags}"),
            )
            .await?;
        }
        self.steps += 1;
        self.tools.ok(&format!("abort {servers} orders")).await.map(drop)
    }

    /// Waits for at least this many counts. Each key's must rise by one.
    async fn until_counted(&self, servers: &str, wanted: u32) -> Result<()> {
        jvm::until("Streams to count", TIMEOUT, async || {
            let printed = String::from_utf8(kcat(servers, &["-C", "-t", "counts", "-f", "%k %s\n"]).await?)?;
            let mut counts = BTreeMap::<_, u32>::new();
            for line in printed.lines() {
                let words: Vec<_> = line.split(' ').collect();
                let count = counts.entry(words[0]).or_default();
                *count += 1;
                let number = (*count - 1) * KEYS + words[0].trim_start_matches("key-").parse::<u32>()?;
                ensure!(
                    words[1..] == [number.to_string(), count.to_string()],
                    "{line} is its key's record {count}"
                );
            }
            ensure!(
                printed.lines().count() >= wanted as usize,
                "it has {} of {wanted}",
                printed.lines().count()
            );
            Ok(())
        })
        .await
    }

    async fn compare(&mut self) -> Result<()> {
        for topic in ["orders", "stamped", "words", "counts"] {
            let (old, new) = (records(&self.old, topic).await?, records(&self.new, topic).await?);
            ensure!(
                !old.is_empty() && old == new,
                "librdkafka reads {} records of {topic}, and {} others",
                old.len(),
                new.len()
            );
            let mut read = Vec::new();
            for servers in [&self.old, &self.new] {
                let properties = ["partition", "offset", "timestamp", "key", "headers"];
                let flags = properties
                    .map(|name| format!("--formatter-property print.{name}=true"))
                    .join(" ");
                let command = format!(
                    "kafka-console-consumer.sh --bootstrap-server {servers} --topic {topic} --from-beginning \
                     --isolation-level read_committed --max-messages {} {flags}",
                    old.len()
                );
                let output = self.tools.ok(&command).await?.output;
                let mut lines: Vec<_> = output
                    .lines()
                    .filter(|line| line.contains("Offset:"))
                    .map(str::to_owned)
                    .collect();
                lines.sort();
                read.push(lines);
            }
            ensure!(
                read[0].len() == old.len() && read[0] == read[1],
                "Java reads other records of {topic}"
            );
        }
        // The two sides compact at their own times.
        let (old, new) = (
            records(&self.old, "users").await?,
            records(&self.new, "users").await?,
        );
        let newest = |all: Vec<String>| {
            let by_key = all
                .into_iter()
                .map(|line| (line.split(' ').nth(3).map(str::to_owned), line));
            by_key.collect::<BTreeMap<_, _>>()
        };
        ensure!(
            newest(old) == newest(new),
            "the newest records of the compacted topic differ"
        );
        for command in [
            "kafka-get-offsets.sh --topic orders --time -2",
            "kafka-get-offsets.sh --topic counts",
        ] {
            let new = self
                .tools
                .ok(&format!("{command} --bootstrap-server {}", self.new))
                .await?
                .output;
            ensure!(self.on_kafka(command).await? == new, "{command} gives {new}");
        }
        let billing = format!(
            "kafka-consumer-groups.sh --describe --group billing --bootstrap-server {}",
            self.new
        );
        let described = self.tools.ok(&billing).await?;
        ensure!(described.has("billing orders 1 100 "), "{}", described.output);
        Ok(())
    }
}

/// Returns the committed records, by partition and offset.
async fn records(servers: &str, topic: &str) -> Result<Vec<String>> {
    let printed = String::from_utf8(kcat(servers, &["-C", "-t", topic, "-f", "%p %o %T %k %h %s\n"]).await?)?;
    let mut all: Vec<_> = printed.lines().map(str::to_owned).collect();
    all.sort_by(|one, other| one.split(' ').next().cmp(&other.split(' ').next()));
    Ok(all)
}
