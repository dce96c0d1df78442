//! A script that reads by cursor gets every record, or learns which it does not get.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_client::{Client, ErrorKind};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::Program;
use tidelog_tests::{secure, wait};
use tidelog_toolkit::admin::AdminExt as _;

fn publish(api: &Api, topic: &str, partition: u32, value: &str, count: usize) -> Result<()> {
    let line = json!({"partition": partition, "value": value}).to_string();
    let response = api.call("POST", &format!("topics/{topic}/records"), line.repeat(count))?;
    ensure!(response.status == 200, "{}", response.text());
    Ok(())
}

fn field(page: &Value, name: &str) -> Vec<Value> {
    let records = page["records"].as_array().into_iter().flatten();
    records.map(|record| record[name].clone()).collect()
}

fn cursor<'a>(page: &'a Value, name: &str) -> Result<&'a str> {
    page[name].as_str().context("a cursor")
}

#[tokio::test]
async fn fetch_quota_delays_records_and_skips_none() -> Result<()> {
    const RECORDS: usize = 12;
    let cluster = secure::start(1, &[]).await?;
    let admin = secure::admin(&cluster);
    admin.ok(&["topic", "create", "orders", "-p", "1"])?;
    let password = secure::create_user(&cluster, "ada", &[("read,write", "topic:orders")])?;
    let api = Api::of(&cluster.brokers()[0]).with_token(&admin.ok(&["token", "create", "ada"])?);
    for _ in 0..RECORDS {
        publish(&api, "orders", 0, &"x".repeat(50_000), 1)?;
    }
    admin.ok(&["quota", "set", "ada", "--fetch", "200KiB"])?;
    let (mut offsets, mut start) = (Vec::new(), "from=beginning".to_owned());
    for _ in 0..10 * RECORDS {
        let page = api.get(&format!("topics/orders/records?{start}"))?;
        offsets.extend(field(&page, "offset"));
        start = format!("after={}", cursor(&page, "after")?);
        if page["more"] == false {
            break;
        }
    }
    assert_eq!(offsets, (0..RECORDS).map(Value::from).collect::<Vec<_>>());
    for _ in 0..6 {
        assert_eq!(api.get("topics/orders/records/0/7")?["offset"], 7);
    }

    // At this rate, one more record is a debt for hours.
    admin.ok(&["quota", "set", "ada", "--fetch", "1"])?;
    let client = Client::builder(cluster.bootstrap()).password("ada", password);
    let client = client.connect().await?;
    let id = client.admin().describe_topic("orders").await?.topic_id;
    let partition = client.partitions("orders").await?.remove(0);
    wait::until("the leader to hold records back", READY, async || {
        ensure!(client.admin().try_read(&partition, id, 0, 1).await?.is_none());
        Ok(())
    })
    .await?;
    let hasty = client.admin().timeout(std::time::Duration::from_millis(500));
    let refusal = hasty.read(&partition, id, 0, 1).await.unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::TimedOut);
    Ok(())
}

#[tokio::test]
async fn added_partition_is_read_at_once_and_its_gap_is_reported() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let (api, program) = (Api::of(&cluster.brokers()[0]), Program::of(&cluster));
    program.ok(&["topic", "create", "t", "-p", "1"])?;
    program.run_with_input(&["produce", "t"], "old\n")?;
    let first = api.get("topics/t/records?from=beginning")?;
    api.post(
        "groups/g/offsets",
        &json!({"topic": "t", "after": first["after"]}),
    )?;
    program.ok(&["topic", "add-partitions", "t", "--to", "2"])?;
    program.run_with_input(&["produce", "t", "-p", "1"], "1\n2\n3\n4\n")?;
    program.ok(&["topic", "trim", "t", "-p", "1", "--to", "3", "--yes"])?;
    for start in [
        format!("after={}", cursor(&first, "after")?),
        "group=g".to_owned(),
    ] {
        let page = api.get(&format!("topics/t/records?{start}"))?;
        assert_eq!(field(&page, "value"), ["4"]);
        assert_eq!(
            page["offsets_deleted"],
            json!([{"partition": 1, "start": 0, "end": 3}])
        );
    }
    Ok(())
}

#[tokio::test]
async fn gaps_in_what_a_cursor_reads_are_reported() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let (api, program) = (Api::of(&cluster.brokers()[0]), Program::of(&cluster));
    api.post("topics", &json!({"name": "t", "partitions": 1}))?;
    publish(&api, "t", 0, "old", 100)?;
    let first = api.get("topics/t/records?from=beginning&limit=10")?;
    program.ok(&["topic", "trim", "t", "--to", "90", "--yes"])?;
    api.post(
        "groups/g/offsets",
        &json!({"topic": "t", "after": first["after"]}),
    )?;
    for start in [
        "group=g".to_owned(),
        format!("after={}", cursor(&first, "after")?),
    ] {
        let page = api.get(&format!("topics/t/records?{start}"))?;
        let next = &page["records"][0]["offset"];
        let deleted = json!([{"partition": 0, "start": 10, "end": next}]);
        assert!(
            next.as_u64() > Some(10) && page["offsets_deleted"] == deleted,
            "{page}"
        );
    }

    let unwritten = &api.get("topics/t/records?from=500")?["offsets_unwritten"];
    assert_eq!(*unwritten, json!([{"partition": 0, "start": 100, "end": 500}]));
    let client = Client::builder(cluster.bootstrap()).connect().await?;
    let beyond = [(client.partitions("t").await?.remove(0), 500)];
    client
        .admin()
        .tools()
        .commit_group_offsets("moved", beyond)
        .await?;
    api.call("GET", "topics/t/records?group=moved", "")?
        .is_refusal(409, "the partition ends at offset 100")?;

    api.post(
        "topics",
        &json!({"name": "single", "partitions": 3, "replication_factor": 1}),
    )?;
    (0..3).try_for_each(|partition| publish(&api, "single", partition, "old", 10))?;
    let until_missing = async |is_missing: bool| {
        wait::until("the leader to go or return", READY, async || {
            let page = api.get("topics/single/records?from=latest")?;
            ensure!(page["partitions_missing"].is_array() == is_missing, "{page}");
            ensure!(page["more"] == is_missing, "{page}");
            Ok(page)
        })
        .await
    };
    cluster.broker(3).stop().await?;
    let (latest, newest) = (
        until_missing(true).await?,
        api.get("topics/single/records?limit=5")?,
    );
    cluster.start_all()?;
    until_missing(false).await?;
    let older = api.get(&format!(
        "topics/single/records?before={}",
        cursor(&newest, "before")?
    ))?;
    assert_eq!(field(&older, "value").len(), 25);
    let missing = &latest["partitions_missing"];
    publish(
        &api,
        "single",
        missing[0].as_u64().context("a partition")? as u32,
        "new",
        1,
    )?;
    for page in [&latest, &newest] {
        let later = api.get(&format!("topics/single/records?after={}", cursor(page, "after")?))?;
        assert_eq!(field(&later, "value"), ["new"]);
        assert_eq!(later["partitions_estimated"], *missing);
    }
    Ok(())
}
