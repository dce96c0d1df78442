//! Migrates a real Kafka to Tidelog with MirrorMaker 2, using the properties and commands from the
//! page "Moving with MirrorMaker".

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tidelog_proving::suites::brokers;
use tidelog_tests::cluster::{Cluster, binary};
use tidelog_tests::kafka::java::ClassPath;
use tidelog_tests::kafka::{self, sources};
use tidelog_tests::python;
use tokio::process::{Child, Command};

use crate::jvm::{self, CommandOutput, Tools};

/// Time allowed for MirrorMaker to replicate a change.
const TIMEOUT: Duration = Duration::from_mins(3);

/// Kafka's topics before the migration: name, partitions and configs.
const TOPICS: [(&str, u32, &str); 6] = [
    (
        "orders",
        3,
        "retention.ms=2592000000 retention.bytes=1073741824 compression.type=zstd",
    ),
    (
        "users",
        1,
        "cleanup.policy=compact retention.ms=1000 segment.ms=1 min.cleanable.dirty.ratio=0.01",
    ),
    (
        "sessions",
        2,
        "cleanup.policy=compact,delete retention.ms=3600000 delete.retention.ms=600000",
    ),
    ("images", 1, "max.message.bytes=4194304 segment.bytes=104857600"),
    ("ledger", 1, ""),
    ("stamped", 1, "message.timestamp.type=LogAppendTime"),
];

/// Both clusters, and the tools to operate them.
struct Migration {
    kafka: String,
    tidelog: String,
    page: String,
    tools: Tools,
    files: TempDir,
}

pub(crate) async fn judge(folder: &Path) -> Result<()> {
    let source = jvm::kafka(&["log.retention.ms=-1", "log.cleaner.backoff.ms=500"]).await?;
    let cluster = brokers::serve_for_java(3).await?;
    let mut migration = Migration::new(source.bootstrap(), kafka::addresses(&cluster)?)?;
    migration.fill_kafka().await?;
    migration.follow("1. Check").await?;
    let log = folder.join("mirror-maker.log");
    let mut mirror_maker = migration.start_mirror_maker(&log)?;
    println!("mirror-maker: copying, see {}", log.display());
    for (topic, ..) in TOPICS {
        migration.wait_for_topic(topic).await?;
    }
    migration.wait_for_group("billing").await?;
    migration.change_kafka().await?;
    for topic in ["refunds", "orders", "sessions"] {
        migration.wait_for_topic(topic).await?;
    }
    migration.wait_for_group("billing").await?;
    migration.wait_for_group("search").await?;
    migration.follow("3. Switch").await?;
    mirror_maker.kill().await?;
    migration.copy_by_kcat(&cluster).await?;
    migration.check_switch().await?;
    migration.check_clean_up().await?;
    println!("mirror-maker: topics, configs, records and offsets moved, and later changes, too");
    Ok(())
}

impl Migration {
    fn new(kafka: String, tidelog: String) -> Result<Self> {
        let page = jvm::read("../docs/moving-in/mirror-maker.md")?;
        let page = page
            .replace("kafka-1:9092", &kafka)
            .replace("tidelog-1:9092", &tidelog);
        let files = tempfile::tempdir()?;
        let tools = Tools::start(files.path())?;
        Ok(Self {
            kafka,
            tidelog,
            page,
            tools,
            files,
        })
    }

    /// Fills Kafka with data. Deleted, aborted and compacted records make Kafka's offsets differ
    /// from Tidelog's.
    async fn fill_kafka(&mut self) -> Result<()> {
        for (topic, partitions, configs) in TOPICS {
            let configs = configs
                .split_whitespace()
                .flat_map(|config| [" --config ", config]);
            let configs: String = configs.collect();
            self.on_kafka(&format!(
                "kafka-topics.sh --create --topic {topic} --partitions {partitions}{configs}"
            ))
            .await?;
            self.produce(topic, 1, 300).await?;
        }
        self.tools.ok(&format!("abort {} orders", self.kafka)).await?;
        self.produce("orders", 301, 600).await?;
        self.write(
            "delete.json",
            r#"{"version":1,"partitions":[{"topic":"orders","partition":1,"offset":25}]}"#,
        )?;
        self.on_kafka("kafka-delete-records.sh --offset-json-file delete.json")
            .await?;
        self.write("image", (0..=u8::MAX).cycle().take(2 << 20).collect::<Vec<_>>())?;
        let kcat = format!("kcat -b {} -P", self.kafka);
        self.shell(&format!("{kcat} -t images -X message.max.bytes=4000000 image"))
            .await?;
        // The tombstone opens a new segment, so Kafka compacts the earlier records.
        self.shell(&format!("echo gone: | {kcat} -t users -K: -Z"))
            .await?;
        jvm::until("Kafka to compact", TIMEOUT, async || {
            let count = records(&self.kafka, "users").await?.len();
            ensure!(count == 51, "{count} records of 51 keys");
            Ok(())
        })
        .await?;
        self.commit("billing", "--to-latest").await?;
        self.commit("lagging", "--to-offset 100").await
    }

    async fn change_kafka(&mut self) -> Result<()> {
        for command in [
            "kafka-topics.sh --create --topic refunds --partitions 2 --config retention.ms=7200000",
            "kafka-topics.sh --alter --topic orders --partitions 4",
            "kafka-configs.sh --alter --topic orders --add-config retention.ms=86400000 --delete-config retention.bytes",
            "kafka-configs.sh --alter --topic sessions --add-config cleanup.policy=compact,flush.ms=1000",
        ] {
            self.on_kafka(command).await?;
        }
        self.produce("refunds", 1, 100).await?;
        self.produce("orders", 601, 900).await?;
        self.commit("billing", "--to-latest").await?;
        let count = records(&self.kafka, "orders").await?.len();
        let consume = format!(
            "kafka-console-consumer.sh --topic orders --group search --from-beginning --max-messages {count} \
             --isolation-level read_committed --command-property group.protocol=consumer"
        );
        self.on_kafka(&consume).await.map(drop)
    }

    fn start_mirror_maker(&self, log: &Path) -> Result<Child> {
        let command = self.blocks("2. Start", "sh")?;
        let arguments = command
            .strip_prefix("connect-mirror-maker.sh ")
            .context("the page starts no MirrorMaker")?;
        self.write("mm2.properties", self.blocks("2. Start", "properties")?)?;
        let log = File::create(log)?;
        let mut java = jvm::java(&ClassPath::mirror_maker(&python::scratch()?)?, self.files.path());
        java.arg("org.apache.kafka.connect.mirror.MirrorMaker")
            .args(arguments.split_whitespace());
        Ok(java.stdout(log.try_clone()?).stderr(log).spawn()?)
    }

    /// Waits until a topic has the same records and the same config overrides in both clusters.
    async fn wait_for_topic(&mut self, topic: &str) -> Result<()> {
        let describe = format!("kafka-configs.sh --describe --topic {topic}");
        let mut wanted_configs = configs(&self.on_kafka(&describe).await?);
        wanted_configs.remove("message.timestamp.type=LogAppendTime");
        let wanted = records(&self.kafka, topic).await?;
        jvm::until(&format!("the copy of {topic}"), TIMEOUT, async || {
            let found = records(&self.tidelog, topic).await?;
            ensure!(
                found == wanted,
                "its {} records differ from Kafka's {}",
                found.len(),
                wanted.len()
            );
            let found = configs(&self.on_tidelog(&describe).await?);
            ensure!(found == wanted_configs, "{found:?} instead of {wanted_configs:?}");
            Ok(())
        })
        .await
    }

    /// Waits until a group has no lag in any partition of `orders`.
    async fn wait_for_group(&mut self, group: &str) -> Result<()> {
        let ends = self
            .on_tidelog("kafka-get-offsets.sh --topic orders")
            .await?
            .output;
        let describe = format!("kafka-consumer-groups.sh --describe --group {group}");
        jvm::until(&format!("the offsets of {group}"), TIMEOUT, async || {
            let found = self.on_tidelog(&describe).await?;
            let is_reached = |end: &str| found.has(&format!("{} * 0 -", end.replace(':', " ")));
            ensure!(ends.lines().all(is_reached), "{}", found.output);
            Ok(())
        })
        .await
    }

    /// Checks that groups without lag get only new records, and that a lagging group skips nothing.
    async fn check_switch(&self) -> Result<()> {
        self.shell(&format!("echo new | kcat -b {} -P -t orders", self.tidelog))
            .await?;
        for group in ["billing", "search"] {
            let read = unread(&self.tidelog, group).await?;
            ensure!(read.iter().eq(["new"]), "{group} read {read:?}");
        }
        let wanted = unread(&self.kafka, "lagging").await?;
        let read = unread(&self.tidelog, "lagging").await?;
        ensure!(
            !wanted.is_empty() && wanted.is_subset(&read),
            "the lagging group skipped records"
        );
        Ok(())
    }

    async fn check_clean_up(&mut self) -> Result<()> {
        self.follow("4. Clean up").await?;
        let wanted = self
            .on_kafka("kafka-topics.sh --list --exclude-internal")
            .await?
            .output;
        jvm::until("the same topics as in Kafka", TIMEOUT, async || {
            let found = self.on_tidelog("kafka-topics.sh --list").await?.output;
            ensure!(
                found.replace("orders-copy\n", "") == wanted,
                "{found} instead of {wanted}"
            );
            Ok(())
        })
        .await
    }

    async fn copy_by_kcat(&self, cluster: &Cluster) -> Result<()> {
        let script = format!(
            "set -e\ntidelog() {{ TIDELOG_BOOTSTRAP={} '{}' \"$@\"; }}\n{}",
            cluster.bootstrap().join(","),
            std::path::absolute(binary()?)?.display(),
            self.blocks("One topic", "sh")?
        );
        self.shell(&script).await?;
        let copied = records(&self.tidelog, "orders-copy").await?;
        ensure!(
            copied == records(&self.kafka, "orders").await?,
            "kcat's copy differs"
        );
        Ok(())
    }

    /// Runs the commands of a section of the page.
    async fn follow(&mut self, heading: &str) -> Result<()> {
        for command in self.blocks(heading, "sh")?.lines() {
            self.tools.ok(command).await?;
        }
        Ok(())
    }

    /// Returns the code blocks in `language` from the section whose heading starts with `heading`.
    fn blocks(&self, heading: &str, language: &str) -> Result<String> {
        let section = self
            .page
            .split("\n## ")
            .find(|section| section.starts_with(heading));
        let blocks = section.unwrap_or_default().split("```").skip(1).step_by(2);
        let code: String = blocks
            .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
            .collect();
        ensure!(!code.is_empty(), "the page has no {language} under {heading:?}");
        Ok(code)
    }

    /// Writes numbered records with 50 keys and a header to Kafka. Keys of `sessions` are unique,
    /// so that compaction changes neither copy.
    async fn produce(&self, topic: &str, first: u32, last: u32) -> Result<()> {
        let keys = if topic == "sessions" { u32::MAX } else { 50 };
        let lines: Vec<_> = (first..=last)
            .map(|number| format!("key-{}:{number}\n", number % keys))
            .collect();
        self.write("records", lines.concat())?;
        self.shell(&format!(
            "kcat -b {} -P -t {topic} -K: -H from=shop -l records",
            self.kafka
        ))
        .await
    }

    async fn commit(&mut self, group: &str, to: &str) -> Result<()> {
        let reset =
            format!("kafka-consumer-groups.sh --reset-offsets --execute --group {group} --topic orders {to}");
        self.on_kafka(&reset).await.map(drop)
    }

    async fn on_kafka(&mut self, command: &str) -> Result<CommandOutput> {
        self.tools
            .ok(&format!("{command} --bootstrap-server {}", self.kafka))
            .await
    }

    async fn on_tidelog(&mut self, command: &str) -> Result<CommandOutput> {
        self.tools
            .ok(&format!("{command} --bootstrap-server {}", self.tidelog))
            .await
    }

    async fn shell(&self, script: &str) -> Result<()> {
        let ended = sources::shell(self.files.path(), script).await;
        let log = || std::fs::read_to_string(self.files.path().join("build.log")).unwrap_or_default();
        ended.with_context(|| format!("{script}: {}", log()))
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        Ok(std::fs::write(self.files.path().join(name), contents)?)
    }
}

/// Returns `NAME=VALUE` for each config that `kafka-configs.sh` described.
fn configs(described: &CommandOutput) -> BTreeSet<String> {
    let words = described
        .output
        .lines()
        .filter_map(|line| line.split_whitespace().next());
    words
        .filter(|word| word.contains('='))
        .map(str::to_owned)
        .collect()
}

/// Returns all committed records of a topic without their offsets, partition by partition.
async fn records(servers: &str, topic: &str) -> Result<Vec<String>> {
    let printed = kcat(servers, &["-C", "-t", topic, "-f", "%p %T %K %k %h %S %s<end>"]).await?;
    let printed = printed.escape_ascii().to_string();
    let mut records: Vec<_> = printed.split_terminator("<end>").map(str::to_owned).collect();
    records.sort_by(|one, other| one.split(' ').next().cmp(&other.split(' ').next()));
    Ok(records)
}

/// Returns the values that a member of `group` reads from `orders`.
async fn unread(servers: &str, group: &str) -> Result<BTreeSet<String>> {
    let printed = kcat(
        servers,
        &["-X", "auto.offset.reset=earliest", "-G", group, "orders"],
    )
    .await?;
    Ok(String::from_utf8(printed)?.lines().map(str::to_owned).collect())
}

pub(crate) async fn kcat(servers: &str, arguments: &[&str]) -> Result<Vec<u8>> {
    let mut kcat = Command::new("kcat");
    kcat.args(["-b", servers, "-e", "-q"])
        .args(arguments)
        .kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, kcat.output()).await??;
    ensure!(
        output.status.success(),
        "kcat: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(output.stdout)
}
