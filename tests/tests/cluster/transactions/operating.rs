//! The command line, the HTTP API and the metrics show an open transaction.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tidelog_client::{ErrorCode, NewQueue};
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::http_get;
use tidelog_tests::program::{Program, refused};
use tidelog_tests::steps::transactions::{TIMEOUT, becomes, code, instance, record, run, start, words};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;

fn values(page: &Value) -> Vec<&str> {
    let records = page["records"].as_array().into_iter().flatten();
    records.filter_map(|record| record["value"].as_str()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_finds_and_aborts_what_holds_up_readers() -> Result<()> {
    let (cluster, client) = start(1, &["invoices"]).await?;
    let (program, api) = (Program::of(&cluster), Api::of(&cluster.brokers()[0]));
    assert_eq!(program.json(&words("transaction list -o json"))?, json!([]));
    let mut billing = instance(&client, "billing-1").await?;
    billing.send_all([record("invoices", "a")]).await?;
    let mut open = billing.begin().await?;
    open.send(record("invoices", "open")).await?;
    client
        .producer()
        .build()
        .await?
        .send(record("invoices", "b"))
        .await?;

    let listed = program.json(&words("transaction list -o json"))?;
    assert_eq!(
        (&listed[0]["id"], &listed[0]["state"]),
        (&json!("billing-1"), &json!("Ongoing"))
    );
    assert_eq!(
        program.json(&words("transaction list --longer-than 1h -o json"))?,
        json!([])
    );
    ensure!(run(&program, "transaction describe billing-1")?.contains("invoices"));
    refused(
        &program.run(&words("transaction describe absent"))?,
        4,
        &["absent"],
    )?;
    let consume = "consume invoices --from beginning --until-end";
    assert_eq!(run(&program, consume)?, "a\n");
    for command in [consume, "topic describe invoices"] {
        wait::until("a warning of the open transaction", TIMEOUT, async || {
            let warned = String::from_utf8(program.run(&words(command))?.stderr)?;
            ensure!(warned.contains("readers of invoices-0 at offset 2"), "{warned}");
            Ok(())
        })
        .await?;
    }
    assert_eq!(
        run(&program, &format!("{consume} --uncommitted"))?,
        "a\nopen\nb\n"
    );

    let topic = api.get("topics/invoices")?;
    assert_eq!(topic["partitions"][0]["stable_offset"], 2);
    assert_eq!(topic["transactions"][0]["id"], "billing-1");
    let page = api.get("topics/invoices/records?from=beginning")?;
    assert_eq!(
        (values(&page), &page["partitions_held_up"]),
        (vec!["a"], &json!([0]))
    );
    api.call("GET", "topics/invoices/records/0/3", "")?
        .is_refusal(404, "open transaction")?;
    let shows = async |line: &str| {
        wait::until(line, TIMEOUT, async || {
            let (_, metrics) = http_get(&cluster.brokers()[0].http_address(), "/metrics")?;
            ensure!(metrics.lines().any(|found| found == line), "{metrics}");
            Ok(())
        })
        .await
    };
    shows("tidelog_transactions_open 1").await?;

    run(&program, "transaction abort billing-1")?;
    becomes(&client, "invoices", &["a", "b"]).await?;
    assert_eq!(code(open.commit().await), Some(ErrorCode::TransactionAbortable));
    shows("tidelog_transactions_open 0").await?;
    assert_eq!(values(&api.get("topics/invoices/records")?), ["b", "a"]);
    let after = format!(
        "topics/invoices/records?after={}",
        page["after"].as_str().unwrap_or_default()
    );
    assert_eq!(values(&api.get(&after)?), ["b"]);
    api.call("GET", "topics/invoices/records/0/2", "")?
        .is_refusal(404, "aborted")?;

    let folder = cluster.brokers()[0].data_dir().display();
    let batches = program.json_lines(&words(&format!("log dump {folder} -t invoices -o json")))?;
    let kinds: Vec<_> = batches
        .iter()
        .map(|batch| batch["transaction"].as_str())
        .collect();
    assert_eq!(
        kinds,
        [Some("data"), Some("commit"), Some("data"), None, Some("abort")]
    );
    run(&program, &format!("log verify {folder}")).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_neither_counts_nor_purges_an_open_transaction() -> Result<()> {
    let (cluster, client) = start(1, &["orders"]).await?;
    let (program, admin) = (Program::of(&cluster), client.admin());
    admin.create_queue(NewQueue::new("jobs", ["orders"])).await?;
    let worker = client.queue("jobs").build().await?;
    let mut writer = instance(&client, "writer").await?;
    let mut open = writer.begin().await?;
    open.send(record("orders", "a")).await?;
    wait::until("the queue to name the transaction", TIMEOUT, async || {
        let queue = admin.tools().queue_summary("jobs").await?;
        let kind = queue.hindrance.as_ref().map(|why| why.kind.as_str());
        ensure!(
            kind == Some("open_transaction") && queue.counts.is_some_and(|counts| counts.available == 0),
            "{queue:?}"
        );
        Ok(())
    })
    .await?;
    assert_eq!(admin.tools().purge_queue("jobs").await?, 0);
    open.commit().await?;
    let message = tokio::time::timeout(TIMEOUT, worker.recv()).await??;
    assert_eq!(message.value.as_deref(), Some(&b"a"[..]));

    // The partition ends with a marker, which is no record to wait for.
    assert_eq!(
        program.json(&words("bench consume orders -o json"))?["records"],
        1
    );
    let alter = "queue alter jobs --config share.isolation.level=read_uncommitted";
    refused(&program.run(&words(alter))?, 1, &["only committed records"])
}
