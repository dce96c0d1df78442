//! Makes an open cluster secure under load, one broker at a time, by the steps in
//! `docs/operating/security.md`. No record may be lost or stored twice.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tidelog_client::{Client, ErrorKind, NewTopic, Record};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, READY};
use crate::program::Program;
use crate::scenario::{Member, RowHeader, SharedLedger, in_sync};
use crate::secure::{self, Mode};
use crate::{replicas, wait};

const BROKERS: u32 = 3;
const TOPIC: &str = "orders";
const USER: &str = "billing";
/// Number of records that are acknowledged between two steps.
const BETWEEN: usize = 300;
const TIMEOUT: Duration = Duration::from_secs(90);

/// The figures of a migration.
#[derive(Debug)]
pub struct MigrationReport {
    pub records: usize,
    /// The longest time from a send to its acknowledgement.
    pub longest_wait: Duration,
}

/// Runs the migration. With `from`, the cluster is first stored and served by that older program.
pub async fn run(from: Option<&Path>) -> Result<MigrationReport> {
    let mut cluster = Cluster::prepare(BROKERS, false, &[])?;
    (1..=BROKERS).for_each(|id| cluster.broker(id).run_program(from));
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let anonymous = Client::builder(cluster.bootstrap()).connect().await?;
    let topic = NewTopic::new(TOPIC)
        .partitions(BROKERS)
        .replication_factor(BROKERS);
    anonymous.admin().create_topic(topic).await?;
    let (ledger, rows) = (SharedLedger::default(), Arc::<AtomicU64>::default());
    let before = Service::start(&anonymous, &ledger, &rows);
    before.makes_progress().await?;

    secure::certify(&cluster)?;
    restart_all(&mut cluster, Mode::Migrating, &anonymous, &before).await?;
    let admin = secure::admin(&cluster);
    admin.ok(&["cluster", "finalize"])?;
    let password = secure::create_user(
        &cluster,
        USER,
        &[("read,write", "topic:orders"), ("read", "group:billing")],
    )?;
    ensure!(refusals(&admin)? > 0, "the anonymous service is not listed");
    let builder = Client::builder(cluster.bootstrap()).certs(secure::certs(&cluster));
    let after = Service::start(&builder.password(USER, password).connect().await?, &ledger, &rows);
    let longest_wait = before.stop().await?;
    drop(anonymous);

    let operator = secure::client(&cluster, secure::ADMIN).connect().await?;
    restart_all(&mut cluster, Mode::Secure, &operator, &after).await?;
    ensure!(refusals(&admin)? == 0, "{}", admin.ok(&["acl", "refused"])?);
    let stranger = Client::builder(cluster.bootstrap()).connect().await;
    ensure!(stranger.is_err_and(|error| error.kind() == ErrorKind::Denied));
    let longest_wait = longest_wait.max(after.stop().await?);

    let records = rows.load(Ordering::Relaxed) as usize;
    let sums = ledger.lock().sums();
    ensure!(
        (sums.acknowledged, sums.lost, sums.stored_twice) == (records, 0, 0),
        "{records} were sent: {sums:?}"
    );
    for topic in [TOPIC, "__consumer_offsets"] {
        in_sync(&operator, topic, BROKERS, TIMEOUT).await?;
    }
    replicas::stop_and_compare(&mut cluster).await?;
    Ok(MigrationReport {
        records,
        longest_wait,
    })
}

fn refusals(admin: &Program) -> Result<usize> {
    let listed = admin.json(&["acl", "refused", "-o", "json"])?;
    Ok(listed.as_array().context("a list of refusals")?.len())
}

async fn restart_all(cluster: &mut Cluster, mode: Mode, operator: &Client, service: &Service) -> Result<()> {
    for id in 1..=BROKERS {
        cluster.broker(id).stop().await?;
        secure::set_mode(cluster, id, mode);
        let broker = cluster.broker(id);
        broker.run_program(None);
        broker.start()?;
        broker.wait_ready(READY).await?;
        in_sync(operator, TOPIC, BROKERS, TIMEOUT).await?;
        service.makes_progress().await?;
    }
    Ok(())
}

/// An application that writes to every partition, and reads as a member of a group.
struct Service {
    ledger: SharedLedger,
    member: Member,
    stop: CancellationToken,
    producing: JoinHandle<Result<Duration>>,
}

impl Service {
    fn start(client: &Client, ledger: &SharedLedger, rows: &Arc<AtomicU64>) -> Self {
        let stop = CancellationToken::new();
        Self {
            ledger: Arc::clone(ledger),
            member: Member::join(client.clone(), USER, TOPIC, USER, Arc::clone(ledger)),
            producing: tokio::spawn(produce(
                client.clone(),
                Arc::clone(ledger),
                Arc::clone(rows),
                stop.clone(),
            )),
            stop,
        }
    }

    async fn makes_progress(&self) -> Result<()> {
        let enough = self.ledger.lock().rows_acknowledged() + BETWEEN;
        wait::until("records to be written and read", TIMEOUT, async || {
            let read = self.ledger.lock().rows_read();
            // `stop` reports the error of a producer that has ended.
            ensure!(
                read >= enough || self.producing.is_finished(),
                "{read} of {enough}"
            );
            Ok(())
        })
        .await
    }

    /// Stops once all its records are read. Returns the longest wait for an acknowledgement.
    async fn stop(self) -> Result<Duration> {
        self.stop.cancel();
        let longest_wait = self.producing.await??;
        let written = self.ledger.lock().rows_acknowledged();
        wait::until("every record to be read", TIMEOUT, async || {
            let read = self.ledger.lock().rows_read();
            ensure!(read >= written, "{read} of {written}");
            Ok(())
        })
        .await?;
        self.member.leave().await?;
        Ok(longest_wait)
    }
}

async fn produce(
    client: Client,
    ledger: SharedLedger,
    rows: Arc<AtomicU64>,
    stop: CancellationToken,
) -> Result<Duration> {
    let producer = client.producer().build().await?;
    let to_partition = async |partition| {
        let mut longest_wait = Duration::ZERO;
        while !stop.is_cancelled() {
            let (row, sent) = (rows.fetch_add(1, Ordering::Relaxed), Instant::now());
            let record = Record::to(TOPIC)
                .partition(partition)
                .header(RowHeader::NAME, row.to_string());
            let stored = producer.send(record.value("order")).await?;
            longest_wait = longest_wait.max(sent.elapsed());
            ledger.lock().acknowledge(row, (stored.partition, stored.offset));
        }
        anyhow::Ok(longest_wait)
    };
    let waits = try_join_all((0..BROKERS).map(to_partition)).await?;
    Ok(waits.into_iter().max().unwrap_or_default())
}
