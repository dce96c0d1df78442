//! A topic's check holds for SQS and for dead letters (S6).

use anyhow::{Context, Result, ensure};
use tidelog_tests::cluster::READY;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::Program;
use tidelog_tests::steps::schemas::{consume, produce, register, start, words};
use tidelog_tests::{sqs, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqs_and_dead_letters_are_checked_too() -> Result<()> {
    let cluster = start(3, &sqs::LISTEN).await?;
    let tidelog = &Program::of(&cluster);
    // Returns the new topic's leader.
    let create = |topic: &str| {
        tidelog.ok(&words(&format!(
            "topic create {topic} -p 1 -c value.schema.validation=json"
        )))?;
        register(tidelog, &format!("{topic}-value"), "order.json")?;
        let shown = tidelog.json(&["topic", "describe", topic, "-o", "json"])?;
        shown["partitions"][0]["leader"].as_u64().context("no leader")
    };
    // The dead letters shall go to another broker.
    let (leader, mut dead) = (create("jobs")?, "dead".to_owned());
    while create(&dead)? == leader {
        dead.push('0');
        ensure!(dead.len() < 40, "all topics have one leader");
    }
    tidelog.ok(&words(&format!(
        "queue create jobs --topic jobs --dead-letters {dead}"
    )))?;
    let send = |broker: usize, body: &str| {
        let api = Api::of_listener(&cluster.brokers()[broker], "sqs")?;
        api.with("Content-Type", "application/x-www-form-urlencoded")
            .call(
                "POST",
                "000000000000/jobs",
                format!("Action=SendMessage&MessageBody={body}"),
            )
    };
    // Two of the brokers forward the message to the leader.
    for broker in 0..3 {
        wait::until("a refusal", READY, async || {
            send(broker, "%7B%22id%22:1%7D")?.is_refusal(400, "customer")
        })
        .await?;
    }
    tidelog.ok(&words("topic alter jobs -c value.schema.validation=none"))?;
    wait::until("an unchecked message", READY, async || {
        ensure!(send(0, "text")?.status == 200);
        Ok(())
    })
    .await?;
    let valid = r#"{"id":1,"customer":"ada"}"#;
    produce(tidelog, "jobs --raw", valid)?;

    // The valid dead letter must not wait for the one that its topic refuses.
    for _ in 0..2 {
        let message = tidelog.json(&words("queue receive jobs --wait 30s -o json"))?;
        tidelog.ok(&[
            "queue",
            "ack",
            "--reject",
            "--",
            message["receipt"].as_str().unwrap(),
        ])?;
    }
    wait::until("the dead letters", READY, async || {
        let state = |place| {
            anyhow::Ok(tidelog.json(&["queue", "inspect", "jobs", place, "-o", "json"])?["state"].clone())
        };
        let states = [state("0:0")?, state("0:1")?];
        ensure!(states == ["dead", "dead_letter"], "{states:?}");
        Ok(())
    })
    .await?;
    assert_eq!(consume(tidelog, &dead)?, format!("{valid}\n"));
    Ok(())
}
