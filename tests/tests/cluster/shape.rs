//! Clusters that grow, shrink and change their voters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use tidelog_client::{Client, NewQueue, NewTopic, OffsetReset, Record};
use tidelog_tests::cluster::{Cluster, http_get};
use tidelog_tests::ports;
use tidelog_tests::program::{Program, stderr};
use tidelog_tests::steps::shape::{TIMEOUT, in_racks, reshape, run, start};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const TOPIC: &str = "orders";

/// The numbers that a reader has got.
type Numbers = Arc<Mutex<BTreeSet<u64>>>;

fn note(numbers: &Numbers, value: Option<&[u8]>) -> Result<()> {
    numbers
        .lock()
        .insert(str::from_utf8(value.context("a value")?)?.parse()?);
    Ok(())
}

/// A producer, a group member and a worker. None is ever restarted, and any error fails the test.
struct Clients {
    producer: tokio::task::JoinHandle<Result<(u64, Duration)>>,
    readers: JoinSet<Result<()>>,
    got: [Numbers; 2],
    stop: CancellationToken,
}

impl Clients {
    async fn start(client: &Client) -> Result<Self> {
        client
            .admin()
            .create_queue(NewQueue::new("payment", [TOPIC]))
            .await?;
        let (got, mut readers) = (<[Numbers; 2]>::default(), JoinSet::new());
        let member = client.group("billing").topics([TOPIC]);
        let (mut member, numbers) = (
            member.auto_offset_reset(OffsetReset::Earliest).build().await?,
            got[0].clone(),
        );
        readers.spawn(async move {
            loop {
                let record = member.recv().await?;
                note(&numbers, record.value.as_deref())?;
                member.mark(&record);
            }
        });
        let (worker, numbers) = (client.queue("payment").build().await?, got[1].clone());
        readers.spawn(async move {
            loop {
                let delivery = worker.recv().await?;
                note(&numbers, delivery.value.as_deref())?;
                // An accept can fail when the coordinator changes. The record then comes again.
                let _ = delivery.accept().await;
            }
        });
        let (producer, stop) = (client.producer().build().await?, CancellationToken::new());
        let stopped = stop.clone();
        let producer = tokio::spawn(async move {
            let (mut count, mut longest) = (0_u64, Duration::ZERO);
            let mut turns = tokio::time::interval(Duration::from_millis(50));
            turns.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            while stopped.run_until_cancelled(turns.tick()).await.is_some() {
                let (began, number) = (Instant::now(), count.to_string());
                producer
                    .send(Record::to(TOPIC).key(number.clone()).value(number))
                    .await?;
                (count, longest) = (count + 1, longest.max(began.elapsed()));
            }
            Ok((count, longest))
        });
        Ok(Self {
            producer,
            readers,
            got,
            stop,
        })
    }

    /// Waits until both readers have got a few more records.
    async fn go_on(&mut self) -> Result<()> {
        let before = self
            .got
            .iter()
            .map(|numbers| numbers.lock().len())
            .max()
            .unwrap_or(0);
        self.until_all_have(before + 5).await
    }

    async fn until_all_have(&mut self, count: usize) -> Result<()> {
        let ended = wait::until("the readers", TIMEOUT, async || {
            let (ended, counts) = (
                self.readers.try_join_next(),
                self.got.each_ref().map(|it| it.lock().len()),
            );
            ensure!(
                ended.is_some() || counts.iter().all(|has| *has >= count),
                "they have {counts:?} of {count}"
            );
            Ok(ended)
        });
        ended.await?.unwrap_or(Ok(Ok(())))?
    }

    /// Checks that nothing was lost. The longest wait is only printed, as it depends on the
    /// machine.
    async fn finish(mut self) -> Result<()> {
        self.stop.cancel();
        let (sent, longest) = (&mut self.producer).await??;
        println!("{sent} records; the longest produce took {longest:?}");
        self.until_all_have(sent as usize).await
    }
}

/// Checks that every partition, also of the cluster's own topics, has a replica in each rack.
async fn check_racks(client: &Client, address: &str) -> Result<()> {
    for one in client
        .admin()
        .tools()
        .list_placements(address, false)
        .await?
        .placements
    {
        let racks: BTreeSet<_> = one.to.iter().map(|id| id % 3).collect();
        ensure!(racks.len() == 3 && one.to.len() == 3, "{one:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_broker_becomes_six_and_the_first_three_go() -> Result<()> {
    let (mut cluster, tidelog) = in_racks(6, 1)?;
    cluster.disable_sick_marks();
    start(&mut cluster, [1]).await?;
    let client = Client::builder([cluster.broker(1).client_address()])
        .connect()
        .await?;
    run(&tidelog, "topic create orders --partitions 6")?;
    let mut clients = Clients::start(&client).await?;
    clients.go_on().await?;

    start(&mut cluster, [2, 3]).await?;
    assert_eq!(run(&tidelog, "cluster voters 1,2,3")?.trim(), "1,2,3");
    reshape(&tidelog, "topic alter orders --replication-factor 3")?;
    reshape(&tidelog, "cluster balance")?;
    clients.go_on().await?;

    start(&mut cluster, 4..=6).await?;
    reshape(&tidelog, "cluster balance")?;
    let last = cluster.broker(6).client_address();
    check_racks(&client, &last).await?;
    let held = client.admin().tools().describe_cluster().await?.brokers;
    assert!(
        held.iter().all(|broker| broker.replicas == held[0].replicas),
        "{held:?}"
    );
    assert_eq!(
        tidelog.json(&["cluster", "balance", "-o", "json"])?["begun"],
        false
    );
    clients.go_on().await?;

    reshape(&tidelog, "cluster decommission 1,2,3")?;
    for id in 1..=3 {
        assert_eq!(cluster.broker(id).wait_ended(TIMEOUT).await?, Some(7));
    }
    assert_eq!(run(&tidelog, "cluster voters")?.trim(), "4,5,6");
    check_racks(&client, &last).await?;
    run(&tidelog, "cluster health --wait 2m")?;
    clients.go_on().await?;
    clients.finish().await?;

    // Their configurations still name only broker 1.
    cluster.kill_all()?;
    start(&mut cluster, 4..=6).await?;
    run(&tidelog, "cluster health --wait 2m").map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_outlive_the_first_broker_of_a_grown_cluster() -> Result<()> {
    let (mut cluster, tidelog) = in_racks(3, 1)?;
    cluster.disable_sick_marks();
    start(&mut cluster, [1]).await?;
    let client = Client::builder([cluster.broker(1).client_address()])
        .connect()
        .await?;
    run(&tidelog, "topic create orders")?;
    let mut clients = Clients::start(&client).await?;
    clients.go_on().await?;
    start(&mut cluster, [2, 3]).await?;
    run(&tidelog, "cluster voters 1,2,3")?;
    run(&tidelog, "topic alter orders --replication-factor 3")?;
    let asks_for_balance =
        || anyhow::Ok(stderr(&tidelog.run(&["cluster", "health"])?).contains("cluster balance"));
    assert!(asks_for_balance()?);
    reshape(&tidelog, "cluster balance")?;
    assert!(!asks_for_balance()?);
    // A client learns of new brokers with its next metadata: after a minute, or a change of its
    // own.
    client.admin().create_topic(NewTopic::new("audit")).await?;
    clients.go_on().await?;
    cluster.broker(1).kill()?;
    clients.go_on().await?;
    clients.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn racks_keep_every_partition_writable_when_one_is_lost() -> Result<()> {
    let (mut cluster, tidelog) = in_racks(6, 3)?;
    cluster.disable_sick_marks();
    start(&mut cluster, 1..=6).await?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let (producer, first) = (
        client.producer().build().await?,
        cluster.broker(1).client_address(),
    );
    wait::until("all brokers in the metadata", TIMEOUT, async || {
        let brokers = client
            .admin()
            .tools()
            .list_placements(&first, true)
            .await?
            .brokers;
        ensure!(brokers.iter().filter(|broker| broker.alive).count() == 6);
        Ok(())
    })
    .await?;
    run(&tidelog, "topic create orders --partitions 12")?;
    for id in [2, 5] {
        cluster.broker(id).kill()?;
    }
    for partition in 0..12 {
        producer
            .send(Record::to(TOPIC).partition(partition).value("v"))
            .await?;
    }
    assert!(run(&tidelog, "cluster status")?.contains("rack-2"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_is_synced_only_once_it_is_back_in_every_isr() -> Result<()> {
    let (mut cluster, tidelog) = in_racks(3, 3)?;
    start(&mut cluster, 1..=3).await?;
    run(&tidelog, "topic create orders --partitions 1")?;
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    client
        .producer()
        .build()
        .await?
        .send(Record::to(TOPIC).value("before"))
        .await?;
    cluster.broker(3).kill()?;
    client
        .producer()
        .build()
        .await?
        .send(Record::to(TOPIC).value("missed"))
        .await?;
    // A follower that lacks the room for its reserve fetches nothing.
    cluster.broker(3).set_env("TIDELOG__BROKER__RESERVE", "1000TiB");
    start(&mut cluster, [3]).await?;
    let address = cluster.broker(3).http_address();
    let (status, body) = http_get(&address, "/readyz?synced")?;
    assert!(
        status == 503 && body.contains("catching up with"),
        "{status} {body}"
    );

    cluster.broker(3).kill()?;
    cluster.broker(3).remove_env("TIDELOG__BROKER__RESERVE");
    cluster.broker(3).start()?;
    run(&tidelog, "cluster health --wait 2m")?;
    wait::until("the synced broker", TIMEOUT, async || {
        ensure!(http_get(&address, "/readyz?synced")?.0 == 200);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn swapped_addresses_and_a_move_to_fewer_replicas_are_reported() -> Result<()> {
    let mut cluster = Cluster::prepare(2, false, &[])?;
    let reserved = [ports::reserve()?, ports::reserve()?];
    let [one, two] = [0, 1].map(|index| format!("127.0.0.1:{}", reserved[index].get()));
    cluster.broker(1).add_flags([format!("--listen=far={one}@{two}")]);
    cluster.broker(2).add_flags([format!("--listen=far={two}@{one}")]);
    start(&mut cluster, [1, 2]).await?;
    wait::until("the report", TIMEOUT, async || {
        let health = Program::at(&one).run(&["cluster", "health"])?;
        ensure!(
            !health.status.success() && stderr(&health).contains("broker 1 advertises leads to broker 2")
        );
        Ok(())
    })
    .await?;

    let tidelog = Program::of(&cluster);
    run(&tidelog, "topic create orders --replication-factor 2")?;
    let moved = tidelog.run(&["topic", "move", "orders", "-p", "0", "--to", "2"])?;
    let said = stderr(&moved);
    assert!(
        moved.status.success() && said.contains("would keep only 1"),
        "{said}"
    );
    Ok(())
}
