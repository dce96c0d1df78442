//! Four brokers whose backups are from different moments, with each of them as the founder.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::future::try_join_all;
use tidelog_tests::cluster::{Layout, http_get};

use super::*;

const BROKERS: [u32; 4] = [1, 2, 3, 4];
const PARTITIONS: u64 = 4;
/// Number of groups, and of queues. Their coordinators are spread over the brokers.
const READERS: usize = 4;
const NEW: Range<u64> = 1_000_000..1_000_020;

/// Prepares four brokers on new addresses, of which the first `voters` are in `--cluster`.
fn machines(voters: u32) -> Result<Cluster> {
    let mut cluster = Cluster::lay_out(&Layout {
        voters,
        ..Layout::of(4)
    })?;
    cluster.disable_sick_marks();
    for id in BROKERS {
        cluster
            .broker(id)
            .set_env("TIDELOG__GROUPS__INITIAL_REBALANCE_DELAY_MS", "0");
    }
    Ok(cluster)
}

fn order(number: u64) -> Record {
    Record::to("orders")
        .partition((number % PARTITIONS) as u32)
        .key(number.to_string())
}

/// Lets every group and queue work until it has got all of `wanted`.
async fn all_get(client: &Client, wanted: Range<u64>) -> Result<()> {
    let group = async |index| {
        let member = client.group(format!("group-{index}")).topics(["orders"]);
        let mut member = member.auto_offset_reset(OffsetReset::Earliest).build().await?;
        let mut open: BTreeSet<_> = wanted.clone().collect();
        while !open.is_empty() {
            let record = tokio::time::timeout(TIMEOUT, member.recv()).await;
            let record = record.with_context(|| format!("group {index} lacks {open:?}"))??;
            // A later record is left for the next call.
            if open.remove(&number(record.key.as_deref())?) {
                member.mark(&record);
            }
        }
        member.commit().await?;
        anyhow::Ok(member.close(TIMEOUT).await?)
    };
    let queue = async |index| {
        let worker = client.queue(format!("queue-{index}")).build().await?;
        let mut open: BTreeSet<_> = wanted.clone().collect();
        while !open.is_empty() {
            let delivery = tokio::time::timeout(TIMEOUT, worker.recv()).await;
            let delivery = delivery.with_context(|| format!("queue {index} lacks {open:?}"))??;
            open.remove(&number(delivery.key.as_deref())?);
            delivery.accept().await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(
        try_join_all((0..READERS).map(&group)),
        try_join_all((0..READERS).map(&queue))
    )?;
    Ok(())
}

async fn round(client: &Client, numbers: Range<u64>) -> Result<()> {
    let producer = client.producer().build().await?;
    try_join_all(numbers.clone().map(|number| producer.send(order(number)))).await?;
    all_get(client, numbers).await
}

/// Returns the keys in the JSON lines of a command, by partition and offset.
fn records(cluster: &Cluster, line: &str) -> Result<BTreeMap<String, Value>> {
    let place_and_key = |line| {
        let record: Value = serde_json::from_str(line)?;
        Ok((
            format!("{}:{}", record["partition"], record["offset"]),
            record["key"].clone(),
        ))
    };
    let text = run(cluster, line)?;
    text.lines().map(place_and_key).collect()
}

fn backup_of(old: &Cluster, id: u32) -> String {
    format!("{}/backup-{id}", old.folder().display())
}

/// Backs up one broker after the other while all clients work, and kills the cluster.
async fn back_up_under_load() -> Result<Cluster> {
    let mut old = machines(3)?;
    old.start_all()?;
    old.wait_ready(READY).await?;
    let client = connect(&old).await?;
    run(&old, &format!("topic create orders --partitions {PARTITIONS}"))?;
    for index in 0..READERS {
        run(
            &old,
            &format!("queue create queue-{index} --topic orders --from beginning"),
        )?;
    }
    round(&client, 0..8).await?;
    run(&old, "cluster balance --yes")?;
    run(&old, "cluster moves --wait")?;
    let unasked = run(&old, &format!("backup {} {}", dir(&old, 1), backup_of(&old, 1)));
    let refusal = unasked.err().context("a partial backup counts as a success")?;
    ensure!(
        format!("{refusal:#}").contains("cannot restore the cluster"),
        "{refusal:#}"
    );
    let mut rounds = (1..).map(|number| 8 * number..8 * (number + 1));
    for id in BROKERS {
        round(&client, rounds.next().context("a round")?).await?;
        let mut backup = tokio::process::Command::new(binary()?);
        // The command finds the broker's port in its directory.
        backup
            .args(["backup", &dir(&old, id as usize), &backup_of(&old, id)])
            .arg("--accept-different-times")
            .env_remove("TIDELOG_BOOTSTRAP");
        let (output, load) = tokio::join!(backup.output(), round(&client, rounds.next().context("a round")?));
        let output = output?;
        ensure!(output.status.success(), "{output:?}");
        load?;
    }
    old.kill_all()?;
    Ok(old)
}

async fn restore(old: &Cluster, founder: u32) -> Result<Cluster> {
    let mut new = machines(founder.max(3))?;
    for id in BROKERS {
        copy(
            &Path::new(&backup_of(old, id)).join("latest"),
            &dir(&new, id as usize),
        )?;
    }
    let others: Vec<_> = BROKERS.into_iter().filter(|id| *id != founder).collect();
    let with = format!("--with {},{},{}", others[0], others[1], others[2]);
    let unasked = format!("recover {} {with}", dir(&new, founder as usize));
    let refusal = run(&new, &unasked).err().context("no refusal")?;
    ensure!(format!("{refusal:#}").contains("show other times"), "{refusal:#}");
    let founded = run_json(&new, &format!("{unasked} --accept-different-times"))?;
    let cluster = founded["cluster_id"].as_str().context("an id")?;
    for id in &others {
        run(
            &new,
            &format!(
                "recover {} --join {cluster} --accept-different-times",
                dir(&new, *id as usize)
            ),
        )?;
    }
    for id in [founder, others[1], others[2]] {
        new.broker(id).start()?;
    }
    let address = new.broker(founder).http_address();
    wait::until("the name of the missing survivor", TIMEOUT, async || {
        let (_, text) = http_get(&address, "/readyz")?;
        ensure!(
            text.contains(&format!("waits for the logs of broker {};", others[0])),
            "{text}"
        );
        Ok(())
    })
    .await?;
    Ok(new)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_founder_keeps_all_saved_records_and_readers_skip_none() -> Result<()> {
    let (old, mut saved) = (back_up_under_load().await?, BTreeMap::new());
    for id in BROKERS {
        let dump = format!("log dump {}/latest --topic orders --records", backup_of(&old, id));
        saved.extend(records(&old, &dump)?);
    }
    assert!(saved.len() >= 60, "{saved:?}");
    for founder in BROKERS {
        let mut new = restore(&old, founder).await?;
        let client = start_recovered(&mut new).await?;
        round(&client, NEW)
            .await
            .with_context(|| format!("founder {founder}"))?;
        let kept = records(&new, "consume orders --from beginning --until-end -o json")?;
        for (place, key) in &saved {
            assert_eq!(kept.get(place), Some(key), "{place} with founder {founder}");
        }
    }
    Ok(())
}
