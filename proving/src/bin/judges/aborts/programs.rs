//! The libraries' programs. Each takes the arguments `LIBRARY ROLE BROKER TOPIC`.
//!
//! - `read` prints the key of each committed record, and fetches at most 1 MiB at a time.
//! - `write` is a producer whose transactional id is the topic's name, with a timeout of 15 s. It
//!   takes the lines `begin`, `commit`, `abort` and `send KEY`, and answers each with `ok` or the
//!   kind of its error.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result};
use tidelog_tests::kafka::java::ClassPath;
use tidelog_tests::kafka::{node, sources};
use tidelog_tests::python;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use super::site::{Site, TIMEOUT};
use crate::jvm;

pub(super) const READERS: [&str; 11] = [
    "java",
    "confluent-kafka",
    "kcat",
    "kafka-python-2",
    "kafka-python-3",
    "aiokafka",
    "franz-go",
    "sarama",
    "kafka-go",
    "kafkajs",
    "platformatic",
];
/// The libraries with calls that begin and end transactions.
pub(super) const WRITERS: [&str; 8] = [
    "java",
    "confluent-kafka",
    "kafka-python-3",
    "aiokafka",
    "franz-go",
    "sarama",
    "kafkajs",
    "platformatic",
];

pub(super) struct Programs {
    logs: PathBuf,
    classes: ClassPath,
    python: PathBuf,
    old_python: PathBuf,
    go: PathBuf,
    scripts: PathBuf,
}

/// A running program, which is killed on drop.
pub(super) struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Programs {
    /// The programs keep their files in `logs`, which is emptied first.
    pub(super) async fn install(logs: &Path) -> Result<Self> {
        if logs.exists() {
            std::fs::remove_dir_all(logs)?;
        }
        std::fs::create_dir_all(logs)?;
        let scratch = python::scratch()?;
        Ok(Self {
            logs: std::path::absolute(logs)?,
            classes: jvm::class_path()?,
            python: python::with_kafka_libraries(&scratch, "requirements.txt")?,
            old_python: python::with_kafka_libraries(&scratch, "requirements-old.txt")?,
            go: sources::go_program("aborts").await?,
            scripts: node::scripts().await?,
        })
    }

    pub(super) fn start(&self, (library, role): (&str, &str), site: &Site, topic: &str) -> Result<Process> {
        let script = python::kafka_programs().join("aborts.py");
        let (mut command, first) = match library {
            "kcat" => (Command::new("kcat"), None),
            "java" => (jvm::java(&self.classes, &self.logs), Some("Aborts".into())),
            "franz-go" | "sarama" | "kafka-go" => (Command::new(&self.go), None),
            "kafkajs" | "platformatic" => (Command::new("node"), Some(self.scripts.join("aborts.js"))),
            "kafka-python-2" => (Command::new(&self.old_python), Some(script)),
            _ => (Command::new(&self.python), Some(script)),
        };
        match library {
            "kcat" => command.args(["-C", "-u", "-f", "%k\n", "-b", &site.address, "-t", topic]),
            _ => command.args(first).args([library, role, &site.address, topic]),
        };
        let log = File::create(
            self.logs
                .join(format!("{}-{library}-{role}-{topic}.log", site.name)),
        )?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        let mut child = command.kill_on_drop(true).spawn()?;
        let lines = BufReader::new(child.stdout.take().context("the program's output")?).lines();
        Ok(Process { child, lines })
    }

    /// Returns the keys that a library reads before the key `end`.
    pub(super) async fn read(&self, library: &str, site: &Site, topic: &str) -> Result<Vec<String>> {
        let (mut reader, mut keys) = (self.start((library, "read"), site, topic)?, Vec::new());
        let reading = async {
            loop {
                match reader.line().await? {
                    key if key == "end" => return anyhow::Ok(()),
                    key => keys.push(key),
                }
            }
        };
        let result = timeout(TIMEOUT, reading)
            .await
            .context("the end does not come")
            .flatten();
        result.with_context(|| format!("reading {topic} at {}, after {:?}", site.name, keys.last()))?;
        Ok(keys)
    }
}

impl Process {
    pub(super) async fn line(&mut self) -> Result<String> {
        let line = timeout(TIMEOUT, self.lines.next_line()).await;
        line.context("the program hangs")??
            .context("the program has ended")
    }

    /// Sends a line, and returns the answer.
    pub(super) async fn ask(&mut self, line: &str) -> Result<String> {
        let input = self.child.stdin.as_mut().context("the program's input")?;
        input.write_all(format!("{line}\n").as_bytes()).await?;
        self.line().await.with_context(|| line.to_owned())
    }
}
