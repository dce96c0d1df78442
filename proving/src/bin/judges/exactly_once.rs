//! Frameworks copy a million numbers exactly once, while they and the brokers are killed in turns.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tidelog_client::{Client, NewTopic, OffsetAt, Record};
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::kafka::java::ClassPath;
use tidelog_tests::python::scratch;
use tidelog_tests::scenario::in_sync;
use tidelog_tests::{checkout, kafka};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::jvm;

const INPUT: &str = "numbers";
const RECORDS: u64 = 1_000_000;
/// A number's key is its remainder by this.
const KEYS: u64 = 1_000;
const PARTITIONS: u32 = 4;
/// Number of kills, half of them of the program. The input comes in one more part than that, so
/// that no program can finish early.
const KILLS: u64 = 6;
/// Maximum time without a new copy.
const TIMEOUT: Duration = Duration::from_mins(4);

#[derive(Debug, Clone, Copy)]
enum Framework {
    /// Kafka's `TransactionalMessageCopier`.
    Copier,
    /// Kafka Streams with `exactly_once_v2`. It adds to each number its key's count from a store.
    Streams,
    /// Flink's exactly-once sink, which restores from its last checkpoint.
    Flink,
}

pub(crate) async fn judge(only: &[String]) -> Result<()> {
    let all = [
        ("copier", Framework::Copier),
        ("streams", Framework::Streams),
        ("flink", Framework::Flink),
    ];
    for (name, framework) in all {
        if only.is_empty() || only.iter().any(|prefix| name.starts_with(prefix)) {
            let (folder, began) = (tempfile::tempdir()?, Instant::now());
            let starts = match run(framework, folder.path()).await {
                Ok(starts) => starts,
                Err(error) => bail!("{name}: {error:#}; its output is in {}", folder.keep().display()),
            };
            println!(
                "{name}: {RECORDS} records, each once, with {KILLS} kills and {starts} starts, in {} s",
                began.elapsed().as_secs()
            );
        }
    }
    Ok(())
}

/// Returns the number of times that the program was started.
async fn run(framework: Framework, folder: &Path) -> Result<u32> {
    let mut cluster = Cluster::prepare(3, false, &[])?;
    (1..=3).try_for_each(|id| cluster.broker(id).serve_kafka())?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    for topic in [INPUT, "copies"] {
        client
            .admin()
            .create_topic(NewTopic::new(topic).partitions(PARTITIONS))
            .await?;
    }
    let mut program = Program {
        command: framework.command(&kafka::addresses(&cluster)?, folder)?,
        running: None,
        starts: 0,
    };
    let (copied, progress) = watch::channel(0);
    let checking = check(&client, framework, copied);
    tokio::try_join!(
        checking,
        feed_and_kill(&client, &mut cluster, &mut program, progress)
    )?;
    Ok(program.starts)
}

async fn feed_and_kill(
    client: &Client,
    cluster: &mut Cluster,
    program: &mut Program,
    mut progress: watch::Receiver<u64>,
) -> Result<()> {
    let (producer, part) = (client.producer().build().await?, RECORDS.div_ceil(KILLS + 1));
    for round in 0..=KILLS {
        let numbers = round * part..RECORDS.min((round + 1) * part);
        for number in numbers.clone() {
            let record = Record::to(INPUT)
                .key((number % KEYS).to_string())
                .value(number.to_string());
            drop(producer.enqueue(record).await?);
        }
        producer.flush().await?;
        let enough = if round == KILLS {
            RECORDS
        } else {
            numbers.start + 1
        };
        program
            .run_until(progress.wait_for(|copied| *copied >= enough))
            .await?;
        if round % 2 == 0 {
            program.kill().await?;
        } else {
            let victim = round as u32 / 2 % 3 + 1;
            in_sync(client, "copies", 3, TIMEOUT).await?;
            cluster.broker(victim).kill()?;
            cluster.broker(victim).start()?;
            cluster.broker(victim).wait_ready(READY).await?;
        }
    }
    Ok(())
}

/// Reads the committed copies as they come, and then up to their end.
async fn check(client: &Client, framework: Framework, copied: watch::Sender<u64>) -> Result<()> {
    let mut reader = client
        .consumer()
        .topic("copies", OffsetAt::Earliest)
        .build()
        .await?;
    let mut seen = vec![false; RECORDS as usize];
    for count in 1..=RECORDS {
        let next = timeout(TIMEOUT, reader.recv()).await;
        let value = next
            .with_context(|| format!("only {} records were copied", count - 1))??
            .value;
        let value = String::from_utf8(value.unwrap_or_default().into())?;
        let mut fields = value.split(' ').map(str::parse::<u64>);
        let number = fields.next().context("a number")??;
        let was_seen = seen.get_mut(number as usize).context("a number that was sent")?;
        ensure!(!std::mem::replace(was_seen, true), "{number} was copied twice");
        if matches!(framework, Framework::Streams) {
            ensure!(
                fields.next() == Some(Ok(number / KEYS + 1)),
                "the state is wrong: {value}"
            );
        }
        copied.send_replace(count);
    }
    let ends = reader.end_offsets().await?;
    let more = timeout(TIMEOUT, reader.recv_until(&ends)).await??;
    ensure!(more.is_none(), "a number was copied twice: {more:?}");
    Ok(())
}

/// A program that is started again whenever it ends.
struct Program {
    command: Command,
    running: Option<Child>,
    starts: u32,
}

impl Program {
    async fn run_until<T>(&mut self, done: impl Future<Output = T>) -> Result<()> {
        tokio::pin!(done);
        loop {
            let child = match &mut self.running {
                Some(child) => child,
                None => {
                    self.starts += 1;
                    self.running.insert(self.command.spawn()?)
                }
            };
            tokio::select! {
                biased;
                _ = &mut done => return Ok(()),
                _ = child.wait() => self.running = None,
            }
            ensure!(self.starts < 30, "the program ends again and again");
        }
    }

    async fn kill(&mut self) -> Result<()> {
        match self.running.take() {
            Some(mut child) => Ok(child.kill().await?),
            None => Ok(()),
        }
    }
}

impl Framework {
    fn command(self, brokers: &str, folder: &Path) -> Result<Command> {
        let classes = match self {
            Self::Copier | Self::Streams => jvm::class_path()?,
            Self::Flink => {
                let (project, scratch) = (
                    checkout::path("tests/judges/flink"),
                    std::path::absolute(scratch()?)?,
                );
                ClassPath::of_project(&project.join("pom.xml"), &scratch.join("jars-flink"))?
                    .with_compiled(&project, &scratch.join("judges-flink"))?
            }
        };
        let words = match self {
            Self::Copier => format!(
                "org.apache.kafka.tools.TransactionalMessageCopier --broker-list {brokers} --input-topic {INPUT} \
                 --input-partition 0 --output-topic copies --consumer-group copier --transactional-id copier \
                 --transaction-size 2000 --enable-random-aborts --group-mode --use-group-metadata"
            ),
            Self::Streams => format!("Counting {brokers} {INPUT} copies"),
            Self::Flink => format!("FlinkCopy {brokers} {INPUT} copies"),
        };
        let (mut java, log) = (
            jvm::java(&classes, folder),
            std::fs::File::create(folder.join("output.log"))?,
        );
        java.args(words.split(' ')).stdout(Stdio::null()).stderr(log);
        Ok(java)
    }
}
