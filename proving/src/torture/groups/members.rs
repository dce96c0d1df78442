//! The members of groups: six client libraries, each with only the addresses and a group id.
//!
//! A program's arguments are `LIBRARY BROKERS GROUP TOPIC PAUSE_MS`. It prints `position PARTITION`
//! once it knows where it reads, and `record ID` when it gets a record. It pauses after each poll
//! that brought records. When its input ends, it closes its client.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tidelog_client::{Client, Consumer, OffsetReset};
use tidelog_history::account::{Account, Start};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::kafka::java::{self, ClassPath};
use tidelog_tests::kafka::{self, sources};
use tidelog_tests::python;
use tidelog_tests::retry::TIMEOUT;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::sender::id_in;

/// Pause before a member that has ended is started again.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// The longest wait of the Rust member for a record, as with the programs.
const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Library {
    Java,
    Librdkafka,
    Aiokafka,
    Sarama,
    FranzGo,
    Rust,
}

impl Library {
    pub(super) const ALL: [Self; 6] = [
        Self::Java,
        Self::Librdkafka,
        Self::Aiokafka,
        Self::Sarama,
        Self::FranzGo,
        Self::Rust,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Java => "java",
            Self::Librdkafka => "librdkafka",
            Self::Aiokafka => "aiokafka",
            Self::Sarama => "sarama",
            Self::FranzGo => "franz-go",
            Self::Rust => "rust",
        }
    }

    /// Returns the library's default for a new group.
    pub(super) fn start(self) -> Start {
        match self {
            Self::FranzGo => Start::Earliest,
            Self::Rust if OffsetReset::default() == OffsetReset::Earliest => Start::Earliest,
            _ => Start::Latest,
        }
    }
}

/// The installed programs.
pub(super) struct Programs {
    pub(super) python: PathBuf,
    java: ClassPath,
    go: PathBuf,
}

impl Programs {
    pub(super) async fn install() -> Result<Self> {
        let scratch = python::scratch()?;
        let (sources, classes) = (java::programs().join("service"), scratch.join("service-java"));
        Ok(Self {
            python: python::with_kafka_libraries(&scratch, "requirements.txt")?,
            java: ClassPath::clients(&scratch)?.with_compiled(&sources, &classes)?,
            go: sources::go_program("service").await?,
        })
    }

    /// Returns `None` for the Rust client, which runs in this process.
    fn command(&self, library: Library) -> Option<Command> {
        let (mut command, program) = match library {
            Library::Rust => return None,
            Library::Sarama | Library::FranzGo => (Command::new(&self.go), None),
            Library::Java => (self.java.java(java::QUICK).into(), Some("Service".into())),
            Library::Librdkafka | Library::Aiokafka => (
                Command::new(&self.python),
                Some(python::kafka_programs().join("service.py")),
            ),
        };
        command.args(program).arg(library.name());
        Some(command)
    }
}

/// A group, and its running members.
pub(super) struct Group {
    pub(super) name: String,
    pub(super) topic: &'static str,
    pub(super) library: Library,
    /// The brokers' time at which the group last committed for certain.
    pub(super) last_use: Duration,
    account: Arc<Mutex<Account>>,
    members: Vec<(Arc<Member>, AbortOnDropHandle<()>)>,
}

/// One member. It is started again if it ends unasked, as a service would be.
struct Member {
    group: String,
    topic: &'static str,
    pause: Duration,
    account: Arc<Mutex<Account>>,
    stop: CancellationToken,
    pid: Mutex<Option<Pid>>,
    /// The partitions in which it has reported a position.
    positions: Mutex<BTreeSet<u32>>,
}

impl Group {
    /// Opens the account of a group that has no members yet.
    pub(super) fn new(
        name: String,
        topic: &'static str,
        library: Library,
        account: &Arc<Mutex<Account>>,
    ) -> Self {
        account.lock().begin(&name, topic, library.start());
        Self {
            name,
            topic,
            library,
            last_use: Duration::ZERO,
            account: Arc::clone(account),
            members: Vec::new(),
        }
    }

    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    /// Starts a member. A program's errors go to a log in the cluster's folder.
    pub(super) fn add_member(
        &mut self,
        programs: &Programs,
        cluster: &Cluster,
        pause: Duration,
    ) -> Result<()> {
        let member = Arc::new(Member {
            group: self.name.clone(),
            topic: self.topic,
            pause,
            account: Arc::clone(&self.account),
            stop: CancellationToken::new(),
            pid: Mutex::default(),
            positions: Mutex::default(),
        });
        let mut program = programs.command(self.library);
        if let Some(command) = &mut program {
            let log = cluster.folder().join(format!("{}.log", self.name));
            command
                .args([&kafka::addresses(cluster)?, &self.name, self.topic])
                .arg(pause.as_millis().to_string())
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(File::options().create(true).append(true).open(log)?)
                .kill_on_drop(true);
        }
        let task = tokio::spawn(Arc::clone(&member).keep_running(program, cluster.bootstrap()));
        self.members.push((member, AbortOnDropHandle::new(task)));
        Ok(())
    }

    /// Stops the oldest members in order, until at most `size` are left.
    pub(super) async fn shrink(&mut self, size: usize) -> Result<()> {
        while self.members.len() > size {
            let (member, task) = self.members.remove(0);
            member.stop.cancel();
            match timeout(TIMEOUT, task).await {
                Ok(ended) => ended?,
                Err(_) => eprintln!("  a member of {} did not stop, and was killed", self.name),
            }
        }
        Ok(())
    }

    /// Sends a signal to the members that are processes.
    pub(super) fn signal(&self, signal: Signal) {
        for pid in self.members.iter().filter_map(|(member, _)| *member.pid.lock()) {
            // It may have ended just now.
            let _ = kill_process(pid, signal);
        }
    }

    /// True if a member has reported a position in each of this many partitions.
    pub(super) fn has_positions(&self, partitions: u32) -> bool {
        let mut members = self.members.iter();
        members.any(|(member, _)| member.positions.lock().len() >= partitions as usize)
    }
}

impl Member {
    async fn keep_running(self: Arc<Self>, mut program: Option<Command>, bootstrap: Vec<String>) {
        while !self.stop.is_cancelled() {
            let result = match &mut program {
                Some(command) => self.run_program(command).await,
                None => self.run_rust(&bootstrap).await,
            };
            *self.pid.lock() = None;
            if let Err(error) = result {
                eprintln!("  a member of {} ended: {error:#}", self.group);
            }
            self.stop.run_until_cancelled(sleep(RESTART_PAUSE)).await;
        }
    }

    async fn run_program(&self, command: &mut Command) -> Result<()> {
        let mut child = command.spawn()?;
        *self.pid.lock() = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let mut input = child.stdin.take();
        let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        loop {
            let line = tokio::select! {
                () = self.stop.cancelled(), if input.is_some() => {
                    input = None;
                    continue;
                }
                line = lines.next_line() => line?,
            };
            let Some(line) = line else { break };
            match line.split_once(' ') {
                Some(("record", id)) => self.account.lock().deliver(&self.group, id.parse()?),
                Some(("position", partition)) => _ = self.positions.lock().insert(partition.parse()?),
                _ => bail!("the program printed {line:?}"),
            }
        }
        match child.wait().await? {
            status if status.success() => Ok(()),
            status => bail!("{status}"),
        }
    }

    async fn run_rust(&self, bootstrap: &[String]) -> Result<()> {
        let client = Client::builder(bootstrap).connect().await?;
        let group = client.group(&self.group).topics([self.topic]);
        let mut consumer = group.enable_auto_commit(true).build().await?;
        let result = self.stop.run_until_cancelled(self.read(&mut consumer)).await;
        consumer.close(TIMEOUT / 2).await?;
        result.unwrap_or(Ok(()))
    }

    async fn read(&self, consumer: &mut Consumer) -> Result<()> {
        loop {
            if let Ok(record) = timeout(POLL, consumer.recv()).await {
                let record = record?;
                self.account.lock().deliver(&self.group, id_in(&record)?);
                consumer.mark(&record);
                sleep(self.pause).await;
            }
            let assigned = consumer.assignment();
            let placed = assigned.iter().filter(|one| consumer.position(one).is_some());
            self.positions.lock().extend(placed.map(|one| one.partition.0));
        }
    }
}
