//! Shared code of the Java-based judges: our programs, a Kafka to compare with, and Kafka's tools.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::json;
use tidelog_proving::apache::{ApacheKafka, Options};
use tidelog_tests::kafka::java::{ClassPath, QUICK};
use tidelog_tests::python::scratch;
use tidelog_tests::{checkout, wait};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{interval, timeout};

/// Timeout for one tool command.
const TIMEOUT: Duration = Duration::from_mins(2);

/// Kafka's command-line tools, in one JVM that ends when this is dropped.
pub(crate) struct Tools {
    child: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

/// The exit code and output of a command.
#[derive(Deserialize)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    /// Standard output and standard error.
    pub(crate) output: String,
}

impl Tools {
    /// Starts the JVM in `folder`.
    pub(crate) fn start(folder: &Path) -> Result<Self> {
        let mut java = java(&class_path()?, folder);
        let mut child = java
            .arg("Tools")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let answers = BufReader::new(child.stdout.take().context("the JVM's output")?).lines();
        Ok(Self { child, answers })
    }

    /// Runs a command. Its arguments must not contain spaces, and may be in single quotes.
    pub(crate) async fn run(&mut self, command: &str, input: &str) -> Result<CommandOutput> {
        let words: Vec<_> = command
            .split_whitespace()
            .map(|word| word.trim_matches('\''))
            .collect();
        let line = format!("{}\n", json!({ "words": words, "input": input }));
        let commands = self.child.stdin.as_mut().context("the JVM's input")?;
        commands.write_all(line.as_bytes()).await?;
        let answer = timeout(TIMEOUT, self.answers.next_line()).await;
        let answer = answer.with_context(|| format!("{command} hangs"))??;
        let answer = answer.with_context(|| format!("{command} ended the JVM"))?;
        Ok(serde_json::from_str(&answer)?)
    }

    /// Runs a command that must succeed.
    pub(crate) async fn ok(&mut self, command: &str) -> Result<CommandOutput> {
        let ended = self.run(command, "").await?;
        ensure!(ended.is_success(), "{command}: {}", ended.output);
        Ok(ended)
    }
}

impl CommandOutput {
    /// Returns true if the command succeeded. Also checks the output, because some tools print an
    /// exception and exit with 0.
    pub(crate) fn is_success(&self) -> bool {
        self.code == 0 && !self.output.contains("Exception")
    }

    /// Returns true if a line contains `pattern`, in which `*` matches any text. Runs of spaces
    /// count as one.
    pub(crate) fn has(&self, pattern: &str) -> bool {
        self.output.lines().any(|line| {
            let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
            let mut parts = pattern.split('*');
            parts
                .try_fold(line.as_str(), |rest, part| Some(rest.split_once(part)?.1))
                .is_some()
        })
    }
}

/// Returns the class path with Kafka's jars and our programs.
pub(crate) fn class_path() -> Result<ClassPath> {
    let scratch = std::path::absolute(scratch()?)?;
    ClassPath::kafka(&scratch)?
        .with_compiled(&place("judges/java"), &scratch.join("judges-java"))?
        .with_compiled(&place("judges/java/full"), &scratch.join("judges-java-full"))
}

/// Returns the class path with Kafka's client jars and those of our programs that need nothing
/// else.
pub(crate) fn clients_class_path() -> Result<ClassPath> {
    let scratch = std::path::absolute(scratch()?)?;
    ClassPath::clients(&scratch)?.with_compiled(&place("judges/java"), &scratch.join("judges-java"))
}

/// Returns a JVM command that keeps its files in `folder`, and is killed on drop.
pub(crate) fn java(class_path: &ClassPath, folder: &Path) -> Command {
    let mut java = Command::from(class_path.java(QUICK));
    java.arg(format!("-Djava.io.tmpdir={}", folder.display()));
    java.current_dir(folder).kill_on_drop(true);
    java
}

/// Starts a single Kafka node whose groups form quickly, with the extra properties in `more`.
pub(crate) async fn kafka(more: &[&str]) -> Result<ApacheKafka> {
    kafka_with_listeners(more, &[]).await
}

/// Like [`kafka`], but the node has these listeners besides its own.
pub(crate) async fn kafka_with_listeners(more: &[&str], listeners: &[&str]) -> Result<ApacheKafka> {
    start_kafka(1, more, listeners).await
}

/// Like [`kafka`], with three nodes.
pub(crate) async fn replicated_kafka(more: &[&str]) -> Result<ApacheKafka> {
    start_kafka(3, more, &[]).await
}

async fn start_kafka(nodes: u32, more: &[&str], listeners: &[&str]) -> Result<ApacheKafka> {
    let properties = [
        "auto.create.topics.enable=false",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "group.initial.rebalance.delay.ms=0",
        "group.consumer.min.heartbeat.interval.ms=500",
        "group.consumer.heartbeat.interval.ms=500",
        "share.coordinator.state.topic.num.partitions=1",
        "group.share.min.heartbeat.interval.ms=500",
        "group.share.heartbeat.interval.ms=500",
        "group.share.min.record.lock.duration.ms=1000",
    ];
    let options = Options {
        nodes,
        properties: &[&properties[..], more].concat(),
        listeners,
        can_cut: nodes > 1,
        ..Options::default()
    };
    ApacheKafka::start(&ClassPath::kafka(&scratch()?)?, options).await
}

/// Like [`wait::until`], but for a probe that runs programs: repeats it at most once a second.
pub(crate) async fn until(
    what: &str,
    deadline: Duration,
    mut probe: impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    let mut pace = interval(Duration::from_secs(1));
    wait::until(what, deadline, async || {
        pace.tick().await;
        probe().await
    })
    .await
}

/// Reads a file by its path relative to this package.
pub(crate) fn read(path: &str) -> Result<String> {
    std::fs::read_to_string(place(path)).with_context(|| format!("reading {path}"))
}

fn place(path: &str) -> PathBuf {
    checkout::path("tests").join(path)
}
