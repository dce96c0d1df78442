//! Job queues, and the ways to look inside a queue.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_client::admin::v1;
use tidelog_client::queue::ReceiveOptions;
use tidelog_client::{Client, ErrorCode, ErrorKind, NewQueue, Record};
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::sqs::client::{SqsClient, url};
use tidelog_tests::steps::queues::{TIMEOUT, connect};
use tidelog_tests::{secure, sqs, wait};
use tidelog_toolkit::admin::AdminExt as _;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command, and returns a field of each line of its JSON.
fn field(tidelog: &Program, line: &str, pointer: &str) -> Result<Vec<Value>> {
    let lines = tidelog.json_lines(&words(&format!("{line} -o json")))?;
    let pick = |one: &Value| {
        one.pointer(pointer)
            .cloned()
            .with_context(|| format!("{one} lacks {pointer}"))
    };
    lines.iter().map(pick).collect()
}

/// Fails unless a command prints each text. Any white space counts as one blank.
fn shows(tidelog: &Program, line: &str, texts: &[&str]) -> Result<()> {
    let output = tidelog.ok(&words(line))?;
    let flat = output.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(
        texts.iter().all(|text| flat.contains(text)),
        "expected {texts:?} in\n{output}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_are_sent_watched_freed_and_redriven() -> Result<()> {
    let mut cluster = Cluster::prepare(1, false, &sqs::LISTEN)?;
    cluster.start_all()?;
    cluster.wait_ready(TIMEOUT).await?;
    let (tidelog, client) = (&Program::of(&cluster), &connect(&cluster).await?);
    peek_and_free(tidelog, client).await.context("peek and free")?;
    by_reason(tidelog).await.context("by reason")?;
    shared_topics(tidelog).await.context("shared topics")?;
    letters_of_others(tidelog).await.context("letters of others")?;
    by_id(tidelog, &SqsClient::of(&cluster)?).await.context("by id")?;
    on_a_topic(tidelog, client).await.context("on a topic")
}

async fn peek_and_free(tidelog: &Program, client: &Client) -> Result<()> {
    tidelog.ok(&words("queue create jobs --lock 1h"))?;
    tidelog.ok(&words("queue send jobs later --delay 1h"))?;
    tidelog.ok(&words("queue send jobs a b"))?;
    ensure!(
        tidelog
            .run_with_input(&words("queue send jobs"), "c\x1b[2J\n")?
            .status
            .success()
    );
    let (admin, mut receipts) = (client.admin(), Vec::new());
    for worker in ["stuck", "busy"] {
        let options = ReceiveOptions {
            wait: ReceiveOptions::MAX_WAIT,
            worker: worker.to_owned(),
            ..ReceiveOptions::default()
        };
        receipts.push(admin.receive("jobs", &options).await?.messages.remove(0).receipt);
    }

    let before = admin.tools().queue_summary("jobs").await?;
    let peek = |pointer| field(tidelog, "queue peek jobs", pointer);
    assert_eq!(peek("/state")?, ["delayed", "acquired", "acquired", "available"]);
    assert_eq!(peek("/deliveries")?, [0, 1, 1, 0]);
    assert_eq!(
        field(tidelog, "queue peek jobs --state acquired -n 1", "/worker")?,
        ["stuck"]
    );
    shows(tidelog, "queue peek jobs", &["c\\u{1b}[2J"])?;
    let after = admin.tools().queue_summary("jobs").await?;
    // The queue may have scanned the last message in between.
    let figures = |it: v1::QueueSummary| {
        (
            it.counts,
            it.totals.map(|totals| v1::QueueTotals {
                incoming: 0,
                ..totals
            }),
        )
    };
    assert_eq!(figures(after), figures(before));

    assert_eq!(field(tidelog, "queue free-locks jobs other", "/freed")?, [0]);
    assert_eq!(field(tidelog, "queue free-locks jobs stuck", "/freed")?, [1]);
    assert_eq!(peek("/state")?, ["delayed", "available", "acquired", "available"]);
    refused(
        &tidelog.run(&["queue", "ack", &receipts[0]])?,
        1,
        &["INVALID_RECORD_STATE"],
    )?;
    tidelog.ok(&["queue", "ack", &receipts[1]])?;

    shows(
        tidelog,
        "queue describe jobs",
        &["--lock 1h queue", "--attempts 5 default", "--hold yes"],
    )?;
    ensure!(
        !tidelog
            .ok(&words("queue describe jobs"))?
            .to_lowercase()
            .contains("partition")
    );
    wait::until("rates above 0", TIMEOUT, async || {
        tidelog.ok(&words("queue send jobs more"))?;
        tidelog.ok(&words("queue work jobs -n 1 --exec true"))?;
        let rates = field(tidelog, "queue describe jobs", "/rates")?.remove(0);
        let is_busy = ["incoming", "delivered", "accepted"]
            .into_iter()
            .all(|name| rates[name].as_f64() > Some(0.0));
        ensure!(is_busy && rates["mean_wait_ms"].is_u64(), "{rates}");
        Ok(())
    })
    .await
}

async fn by_reason(tidelog: &Program) -> Result<()> {
    tidelog.ok(&words("queue create mail --attempts 1 --dead-letters mail-dead"))?;
    tidelog.ok(&words("queue send mail -K : ada:timeout bob:bounced eve:spam"))?;
    tidelog.ok(&[
        words("queue work mail -n 3 --exec sh -- -c"),
        vec!["cat >&2; exit 1"],
    ]
    .concat())?;
    wait::until("three copied dead letters", TIMEOUT, async || {
        let states = field(tidelog, "queue dead-letters mail", "/state")?;
        ensure!(states == ["dead_letter"; 3], "{states:?}");
        Ok(())
    })
    .await?;
    shows(tidelog, "queue describe mail-dead", &["HOLDS-DEAD-LETTERS-OF"])?;
    let keys = |line| field(tidelog, line, "/record/key");
    assert_eq!(keys("queue dead-letters mail --reason bounce")?, ["bob"]);
    ensure!(
        field(tidelog, "queue dead-letters mail", "/time")?
            .iter()
            .all(Value::is_i64)
    );
    for (flags, changed) in [("other", 0), ("timeout", 1), ("spam --discard", 1)] {
        let line = format!("queue redrive mail --reason {flags}");
        assert_eq!(field(tidelog, &line, "/changed")?, [changed], "{line}");
    }
    assert_eq!(keys("queue peek mail")?, ["ada"]);
    assert_eq!(keys("queue dead-letters mail")?, ["bob"]);

    tidelog.ok(&words("queue delete mail --with-topic"))?;
    for list in ["queue list", "topic list"] {
        ensure!(!tidelog.ok(&words(list))?.contains("mail"), "{list}");
    }
    Ok(())
}

async fn shared_topics(tidelog: &Program) -> Result<()> {
    let says = |line: &str, text: &str| -> Result<()> {
        let errors = stderr(&tidelog.run(&words(line))?);
        ensure!(errors.contains(text), "{line}: {errors}");
        Ok(())
    };
    tidelog.ok(&words("queue create one --dead-letters failed"))?;
    tidelog.ok(&words("queue create two --dead-letters failed --attempts 1"))?;
    says(
        "queue send two a",
        "sent 1 message to queue two as record two:0:0",
    )?;
    says("queue work two -n 1 --exec false", "queue dead-letters two")?;
    wait::until("a copied dead letter", TIMEOUT, async || {
        ensure!(field(tidelog, "queue dead-letters two", "/state")? == ["dead_letter"]);
        Ok(())
    })
    .await?;
    tidelog.ok(&words("queue alter two --dead-letters none"))?;
    says("queue delete one --with-topic", "topic failed stays")?;
    assert_eq!(field(tidelog, "queue peek failed", "/record/value")?, ["a"]);
    tidelog.ok(&words("queue create reader --topic two --from latest"))?;
    says("queue delete two reader --with-topic", "topic two deleted")
}

async fn letters_of_others(tidelog: &Program) -> Result<()> {
    for line in [
        "queue create parked",
        "queue create source --dead-letters parked --attempts 1",
        "queue send source a",
        "queue work source -n 1 --exec false",
        "queue create bound --dead-letters bound-dead",
        "exchange bind amq.fanout bound-dead",
        // Like a letter from an exchange, this message names no origin.
        "queue create mixed --dead-letters mixed-dead",
        "queue send mixed-dead a",
    ] {
        tidelog.ok(&words(line))?;
    }
    wait::until("a copied dead letter", TIMEOUT, async || {
        ensure!(field(tidelog, "queue dead-letters source", "/state")? == ["dead_letter"]);
        Ok(())
    })
    .await?;
    tidelog.ok(&words("queue alter source --dead-letters none"))?;
    tidelog.ok(&words("queue delete parked bound mixed --with-topic"))?;
    shows(tidelog, "topic list", &["parked", "bound-dead", "mixed-dead"])
}

async fn by_id(tidelog: &Program, sqs: &SqsClient) -> Result<()> {
    const OWN_ID: &str = "67e55044-10b1-426f-9247-bb680e5fe0c8";
    tidelog.ok(&words("queue create ids"))?;
    let alter = "topic alter ids --config message.id.window.ms=5m";
    refused(&tidelog.run(&words("queue send ids a --id one"))?, 1, &[alter])?;
    tidelog.ok(&words(alter))?;
    for is_duplicate in [false, true] {
        assert_eq!(
            field(
                tidelog,
                &format!("queue send ids own --id {OWN_ID}"),
                "/duplicate"
            )?,
            [is_duplicate]
        );
    }
    let message = json!({"QueueUrl": url("ids"), "MessageBody": "from SQS"});
    let sent = sqs.call("SendMessage", &message).await?;
    for (id, value) in [
        (sent["MessageId"].as_str().context("no MessageId")?, "from SQS"),
        (OWN_ID, "own"),
    ] {
        assert_eq!(
            field(tidelog, &format!("queue inspect ids --id {id}"), "/record/value")?,
            [value]
        );
    }
    refused(
        &tidelog.run(&words("queue send ids a b --id one"))?,
        2,
        &["--id-header"],
    )
}

async fn on_a_topic(tidelog: &Program, client: &Client) -> Result<()> {
    tidelog.ok(&words("topic create orders -p 1"))?;
    tidelog.ok(&words(
        "queue create paid --topic orders --from latest --header type=paid --order key",
    ))?;
    shows(tidelog, "topic describe orders", &["READ-BY-QUEUE paid"])?;
    shows(
        tidelog,
        "queue describe paid",
        &["FILTER ORDER ATTEMPTS type=paid key 5"],
    )?;
    for line in ["produce paid", "consume paid --from beginning"] {
        refused(
            &tidelog.run(&words(line))?,
            4,
            &["is a queue", "tidelog queue send", "orders"],
        )?;
    }
    let passed_over = tidelog.run(&words("queue send paid lost"))?;
    ensure!(!passed_over.status.success(), "{}", stderr(&passed_over));
    let paid = client.sender("paid").await?;
    assert_eq!(
        paid.send(paid.message("a").header("type", "paid")).await?.offset,
        0
    );
    ensure!(paid.send(paid.message("b").header("type", "open")).await.is_err());
    ensure!(
        paid.send(Record::to("jobs").header("type", "paid"))
            .await
            .is_err()
    );
    tidelog.ok(&words("queue delete paid --with-topic"))?;
    assert_eq!(field(tidelog, "topic describe orders", "/records")?, [1]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peeking_needs_rights_and_uses_the_quota() -> Result<()> {
    let cluster = secure::start(1, &[]).await?;
    let tidelog = secure::admin(&cluster);
    let operator = secure::client(&cluster, secure::ADMIN).connect().await?.admin();
    operator.create_queue(NewQueue::with_own_topic("jobs")).await?;
    let password = secure::create_user(&cluster, "ada", &[("write", "topic:jobs")])?;
    let client = Client::builder(cluster.bootstrap())
        .password("ada", password)
        .connect()
        .await?;
    let (jobs, ada) = (client.sender("jobs").await?, client.admin());
    jobs.send(jobs.message("x".repeat(50_000))).await?;

    for rule in ["describe queue:jobs", "read topic:jobs"] {
        ensure!(
            ada.tools()
                .peek("jobs", &[], None)
                .await
                .is_err_and(|error| error.is_denied()),
            "without {rule}"
        );
        tidelog.ok(&words(&format!("acl add ada {rule}")))?;
    }
    assert_eq!(ada.tools().peek("jobs", &[], None).await?.0.len(), 1);
    ensure!(
        ada.tools()
            .free_locks("jobs", "any")
            .await
            .is_err_and(|error| error.is_denied())
    );

    // At this rate, one more peek is a debt that outlasts any request.
    tidelog.ok(&words("quota set ada --fetch 1"))?;
    ada.tools().peek("jobs", &[], None).await?;
    let hasty = ada.timeout(Duration::from_secs(1));
    let error = hasty.tools().peek("jobs", &[], None).await.unwrap_err();
    ensure!(
        matches!(
            error.kind(),
            ErrorKind::TimedOut | ErrorKind::Refused(ErrorCode::ThrottlingQuotaExceeded)
        ),
        "{error}"
    );
    assert_eq!(operator.tools().peek("jobs", &[], None).await?.0.len(), 1);
    Ok(())
}
