//! A `tidelog mirror run` copies a healthy broker to the tortured cluster. After the promotion,
//! both must have the same records at the same offsets, and the same offsets of a group.

use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow, ensure};
use bytes::Bytes;
use tidelog_client::{Client, NewTopic, OffsetAt, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::retry::TIMEOUT;
use tidelog_tests::{kafka, secure, wait};
use tidelog_toolkit::admin::{AdminExt as _, MirrorExt};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::security::Security;

/// The name of the mirror, and of its user, topic and group.
const NAME: &str = "mirrored";
const PARTITIONS: u32 = 2;
const PACE: Duration = Duration::from_millis(100);
/// Exactly the rights that `docs/reference/rights.md` lists.
const RIGHTS: [(&str, &str); 3] = [
    ("alter,describe", "cluster"),
    ("create,read,write,alter,alter-configs", "topic:mirrored"),
    ("read,delete", "group:mirrored"),
];

/// The key and value at each partition and offset.
type Records = BTreeMap<(u32, u64), [Option<Bytes>; 2]>;

/// The source, the task that writes to it, and the mirror's process.
pub struct MirrorLoad {
    _cluster: Cluster,
    source: Client,
    writer: JoinSet<Result<()>>,
    program: Program,
    process: Child,
}

impl MirrorLoad {
    pub(super) async fn start(
        target: &Cluster,
        operator: &Client,
        security: Security,
        stop: &CancellationToken,
    ) -> Result<Self> {
        let mut cluster = Cluster::prepare(1, false, &[])?;
        cluster.broker(1).serve_kafka()?;
        let cluster = cluster.started().await?;
        let source = Client::builder(cluster.bootstrap()).connect().await?;
        let topic = NewTopic::new(NAME).partitions(PARTITIONS);
        source.admin().create_topic(topic).await?;
        let mut program = Program::of(target);
        if security.has_logins() {
            secure::cert(target, &["--user", NAME])?;
            secure::create_user(target, NAME, &RIGHTS)?;
            program = program.with_env("TIDELOG_CERTS", secure::certs(target).join(NAME));
        }
        let run = program.command(&["mirror", "run", NAME, "--from", &kafka::addresses(&cluster)?])?;
        let log = File::create(target.folder().join("mirror.log"))?;
        let process = Command::from(run).stderr(log).kill_on_drop(true).spawn()?;
        wait::until("the mirror to create its topic", TIMEOUT, async || {
            Ok(operator.partitions(NAME).await?)
        })
        .await?;
        let mut writer = JoinSet::new();
        writer.spawn(write(source.clone(), stop.clone()));
        Ok(Self {
            _cluster: cluster,
            source,
            writer,
            program,
            process,
        })
    }

    /// Waits until the writer or the mirror ends. No fault of the target may end the mirror.
    pub(super) async fn failed(&mut self) -> Error {
        tokio::select! {
            ended = self.writer.join_next() => anyhow!("the writer of the mirror's source ended: {ended:?}"),
            ended = self.process.wait() => anyhow!("the mirror ended with {ended:?}; see mirror.log"),
        }
    }

    /// Promotes and compares after `stop` was cancelled. Returns the number of records.
    pub(super) async fn settle(&mut self, target: &Client) -> Result<usize> {
        self.writer
            .join_next()
            .await
            .context("the writer has ended")???;
        // The faults may have kept its reports away, and a silent mirror cannot be promoted.
        wait::until("the mirror to report", TIMEOUT, async || {
            let (all, _) = target.admin().tools().list_mirrors(None).await?;
            ensure!(all.iter().any(MirrorExt::is_running), "{all:?}");
            Ok(())
        })
        .await?;
        let mut promote = Command::from(self.program.command(&["mirror", "promote", NAME])?);
        let output = timeout(TIMEOUT, promote.kill_on_drop(true).output()).await;
        let output = output.context("the mirror's promotion hangs; see mirror.log")??;
        ensure!(output.status.success(), "promoting: {}", stderr(&output));
        self.process.kill().await?;

        let (wanted, found) = (records(&self.source).await?, records(target).await?);
        ensure!(!wanted.is_empty(), "the mirror's source has no records");
        for place in wanted.keys().chain(found.keys()) {
            let (wanted, found) = (wanted.get(place), found.get(place));
            ensure!(
                wanted == found,
                "the mirror's copy has {found:?} at {place:?}, and its source {wanted:?}"
            );
        }
        let (old, new) = (offsets(&self.source).await?, offsets(target).await?);
        ensure!(
            old == new,
            "the mirror's copy has the ends and commits {new:?}, and its source {old:?}"
        );
        Ok(found.len())
    }
}

/// Keeps writing a plain record, a transaction that may be aborted, and a commit of the group.
async fn write(client: Client, stop: CancellationToken) -> Result<()> {
    let (admin, partitions) = (client.admin(), client.partitions(NAME).await?);
    let producer = client.producer().build().await?;
    let mut transactions = client.transactions(NAME).build().await?;
    for number in 0u32.. {
        if stop.run_until_cancelled(tokio::time::sleep(PACE)).await.is_none() {
            break;
        }
        let record = |partition, kind: &str| {
            let record = Record::to(NAME).partition(partition);
            record.key(number.to_string()).value(format!("{kind} {number}"))
        };
        let mut transaction = transactions.begin().await?;
        for partition in 0..PARTITIONS {
            transaction.send(record(partition, "transactional")).await?;
        }
        // This record lies within the transaction, and must survive its abort.
        let own = number % PARTITIONS;
        let plain = producer.send(record(own, "plain")).await?;
        if rand::random_ratio(1, 4) {
            transaction.abort().await?;
        } else {
            transaction.commit().await?;
        }
        let commit = (partitions[own as usize].clone(), plain.offset);
        admin.tools().commit_group_offsets(NAME, [commit]).await?;
    }
    Ok(())
}

async fn records(client: &Client) -> Result<Records> {
    let mut reader = client.consumer().topic(NAME, OffsetAt::Earliest).build().await?;
    let (ends, mut all) = (reader.end_offsets().await?, Records::new());
    while let Some(record) = timeout(TIMEOUT, reader.recv_until(&ends)).await?? {
        all.insert((record.partition, record.offset), [record.key, record.value]);
    }
    Ok(all)
}

/// Returns each partition's end, and the group's offset there.
async fn offsets(client: &Client) -> Result<Vec<(u64, Option<u64>)>> {
    let (admin, partitions) = (client.admin(), client.partitions(NAME).await?);
    let latest = partitions.into_iter().map(|one| (one, OffsetAt::Latest));
    let (ends, commits) = (
        admin.list_offsets(latest).await?,
        admin.group_offsets(NAME).await?,
    );
    let both = ends.iter().map(|(partition, end)| {
        let commit = commits.iter().find(|one| one.partition == *partition);
        (end.offset, commit.map(|one| one.offset))
    });
    Ok(both.collect())
}
