//! Starts the copiers of each library, and replaces them again and again.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tidelog_client::{Client, Delivery, OffsetReset, Record};
use tokio::process::{Child, ChildStdin};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::tally::places;
use super::{INPUT, PARTITIONS};
use crate::kafka::java::{self, ClassPath, QUICK};
use crate::python;

/// The shortest and the longest life of an instance, in seconds.
const LIFE_S: std::ops::Range<u64> = 20..60;
/// Pause before an instance that has ended by itself is replaced.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// The time after which the transaction of a Rust copier is aborted, as with the others.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of inputs in a Rust copier's transaction. With one, it would fall behind.
const MAX_RECORDS: usize = 50;
/// The longest time that a handler takes, in milliseconds.
const MAX_WORK_MS: u64 = 1000;
/// Time for which a copier waits for a further input.
const LINGER: Duration = Duration::from_millis(5);

/// A client library, and its way to the cluster.
pub enum Library {
    Tidelog(Client),
    Librdkafka {
        python: PathBuf,
        brokers: String,
        login: Value,
    },
    Java {
        classes: ClassPath,
        brokers: String,
    },
}

/// A running copier. Dropping this kills it.
enum Instance {
    Task(JoinSet<tidelog_client::Result<()>>),
    /// The program ends with its standard input, which `Child::wait` would close.
    Process {
        child: Box<Child>,
        _input: Option<ChildStdin>,
    },
}

impl Library {
    /// Installs librdkafka in `scratch`. `login` has its further settings.
    pub fn librdkafka(scratch: &Path, brokers: String, login: Value) -> Result<Self> {
        let python = python::with_kafka_libraries(scratch, "requirements.txt")?;
        Ok(Self::Librdkafka {
            python,
            brokers,
            login,
        })
    }

    /// Compiles the Java copier in `scratch`.
    pub fn java(scratch: &Path, brokers: String) -> Result<Self> {
        let (sources, classes) = (java::programs().join("copier"), scratch.join("copier-java"));
        let classes = ClassPath::clients(scratch)?.with_compiled(&sources, &classes)?;
        Ok(Self::Java { classes, brokers })
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Tidelog(_) => "rust",
            Self::Librdkafka { .. } => "librdkafka",
            Self::Java { .. } => "java",
        }
    }

    /// Returns the name of the output topic and of the group.
    pub(super) fn output(&self) -> String {
        format!("{INPUT}-{}", self.name())
    }

    /// Keeps one copier running until `is_done`, and returns the number of its instances. Until
    /// `calm`, each is replaced after a while. Half of them then stay as zombies: a process is
    /// frozen until its successor is replaced, and a task just goes on.
    pub(super) async fn keep_running(
        &self,
        slot: u32,
        calm: &CancellationToken,
        is_done: &CancellationToken,
    ) -> Result<usize> {
        let (mut zombies, mut count) = ([None::<Instance>, None], 0);
        while !is_done.is_cancelled() {
            let mut instance = self.start(slot)?;
            count += 1;
            let (life, stays) = (
                Duration::from_secs(rand::random_range(LIFE_S)),
                rand::random_bool(0.5),
            );
            let is_replaced = async {
                if calm.run_until_cancelled(sleep(life)).await.is_none() {
                    zombies = [None, None];
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                () = instance.ended() => sleep(RESTART_PAUSE).await,
                () = is_done.cancelled() => {}
                () = is_replaced => {
                    instance.signal(Signal::STOP);
                    zombies = [stays.then_some(instance), zombies[0].take()];
                    zombies[1].iter().for_each(|zombie| zombie.signal(Signal::CONT));
                }
            }
        }
        Ok(count)
    }

    fn start(&self, slot: u32) -> Result<Instance> {
        let id = format!("{}-{slot}", self.output());
        let (command, brokers) = match self {
            Self::Tidelog(client) => {
                let mut task = JoinSet::new();
                if slot.is_multiple_of(2) {
                    task.spawn(copy(client.clone(), self.output(), id));
                } else {
                    task.spawn(handle(client.clone(), self.output(), id));
                }
                return Ok(Instance::Task(task));
            }
            Self::Librdkafka {
                python,
                brokers,
                login,
            } => {
                let mut command = Command::new(python);
                command
                    .arg(python::kafka_programs().join("copier.py"))
                    .env("KAFKA_LOGIN", login.to_string());
                (command, brokers)
            }
            Self::Java { classes, brokers } => {
                let mut command = classes.java(QUICK);
                // It would warn of every failed connection.
                command.args(["-Dlog.level=ERROR", "Copier"]);
                (command, brokers)
            }
        };
        let mut command = tokio::process::Command::from(command);
        command
            .args([brokers, INPUT, &self.output(), &id])
            .stdin(Stdio::piped())
            .kill_on_drop(true);
        let mut child = command.spawn().context("starting a copier")?;
        Ok(Instance::Process {
            _input: child.stdin.take(),
            child: Box::new(child),
        })
    }
}

impl Instance {
    async fn ended(&mut self) {
        match self {
            Self::Task(task) => eprintln!("a Rust copier ends: {:?}", task.join_next().await),
            Self::Process { child, .. } => drop(child.wait().await),
        }
    }

    fn signal(&self, signal: Signal) {
        if let Self::Process { child, .. } = self
            && let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed()))
        {
            // It may have ended just now.
            let _ = kill_process(pid, signal);
        }
    }
}

/// Copies by a handler, whose calls end in any order, and sometimes fail.
async fn handle(client: Client, output: String, id: String) -> tidelog_client::Result<()> {
    let member = client.group(&output).topics([INPUT]).instance_id(&id);
    let handler = async move |record: Delivery| {
        sleep(Duration::from_millis(rand::random_range(0..MAX_WORK_MS))).await;
        if rand::random_ratio(1, 10) {
            return Err("this attempt fails on purpose".into());
        }
        let value = record.value.clone().unwrap_or_default();
        let partitions = places(String::from_utf8_lossy(&value).parse()?).into_iter();
        let copies =
            partitions.map(|partition| Record::to(&output).partition(partition).value(value.clone()));
        Ok(copies.collect::<Vec<_>>())
    };
    let runner = member.concurrency(MAX_RECORDS);
    runner
        .run_transactional(id, std::future::pending::<()>(), handler)
        .await
}

async fn copy(client: Client, output: String, id: String) -> tidelog_client::Result<()> {
    let member = client.group(&output).topics([INPUT]).instance_id(&id);
    let mut input = member.auto_offset_reset(OffsetReset::Earliest).build().await?;
    let copier = client.transactions(id).timeout(TRANSACTION_TIMEOUT);
    let mut copier = copier.consumer(&input).build().await?;
    loop {
        let mut records = vec![input.recv().await?];
        while records.len() < MAX_RECORDS
            && let Ok(record) = timeout(LINGER, input.recv()).await
        {
            records.push(record?);
        }
        let aborts = rand::random_ratio(1, 5);
        let copying = async {
            let mut transaction = copier.begin().await?;
            transaction.covers_all(&records);
            if aborts {
                for partition in 0..PARTITIONS {
                    transaction
                        .send(Record::to(&output).partition(partition).value("aborted"))
                        .await?;
                }
                return transaction.abort().await;
            }
            for value in records.into_iter().map(|record| record.value.unwrap_or_default()) {
                let number = String::from_utf8_lossy(&value).parse();
                for partition in places(number.expect("the input has only numbers")) {
                    let copy = Record::to(&output).partition(partition).value(value.clone());
                    drop(transaction.enqueue(copy).await?);
                }
            }
            transaction.commit().await
        };
        match copying.await {
            Err(error) if error.is_fenced() || error.is_denied() => return Err(error),
            Err(_) => sleep(RESTART_PAUSE).await,
            Ok(()) => {}
        }
    }
}
