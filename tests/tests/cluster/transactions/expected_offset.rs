//! Appends at an expected offset (R25).

use anyhow::{Context, Result, bail, ensure};
use futures::future::join_all;
use serde_json::json;
use tidelog_client::ErrorCode;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::{Program, refused};
use tidelog_tests::scenario::in_sync;

use super::{TIMEOUT, read, record, start, words};

/// Returns the numbers of writers, of rounds, and of rounds for each killed leader. `nightly` sets
/// the variable.
fn size() -> (usize, u64, u64) {
    match std::env::var_os("TIDELOG_LONG_RACE") {
        Some(_) => (100, 1_000, 100),
        None => (10, 40, 20),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_racing_writers_wins_while_leaders_die() -> Result<()> {
    let (mut cluster, client) = start(3, &["events"]).await?;
    let ((writers, rounds, per_kill), mut winners) = (size(), Vec::new());
    let producer = client.producer().build().await?;
    for offset in 0..rounds {
        let mut victim = None;
        if offset % per_kill == per_kill / 2 {
            in_sync(&client, "events", 3, TIMEOUT).await?;
            victim = client.admin().describe_topic("events").await?.partitions[0].leader;
        }
        let race = (0..writers).map(|writer| producer.send_at(record("events", &writer.to_string()), offset));
        let kill = async {
            tokio::time::sleep(std::time::Duration::from_millis(rand::random_range(0..20))).await;
            victim.map_or(Ok(()), |id| cluster.broker(id).kill())
        };
        let (results, killed) = tokio::join!(join_all(race), kill);
        killed?;
        for (writer, result) in results.into_iter().enumerate() {
            match result {
                Ok(_) => winners.push(writer.to_string()),
                Err(error) if error.end_offset() == Some(offset + 1) && !error.maybe_written() => {}
                Err(error) => bail!("writer {writer} at offset {offset}: {error}"),
            }
        }
        ensure!(
            winners.len() as u64 == offset + 1,
            "offset {offset} has not exactly one winner"
        );
        victim.map_or(Ok(()), |id| cluster.broker(id).start())?;
    }
    assert_eq!(read(&client, "events").await?, winners);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_interface_names_the_end() -> Result<()> {
    let (cluster, client) = start(1, &["events"]).await?;
    let producer = client.producer().build().await?;
    let early = producer
        .send_at(record("events", "early"), 5)
        .await
        .err()
        .context("an error")?;
    assert_eq!(
        (early.code(), early.end_offset()),
        (Some(ErrorCode::OffsetMismatch), Some(0))
    );
    producer
        .send_all_at(vec![record("events", "a"), record("events", "b")], 0)
        .await?;

    let program = Program::of(&cluster);
    let produce = |offset| {
        program.run_with_input(
            &words(&format!("produce events --expect-offset {offset}")),
            "c\nd\n",
        )
    };
    refused(&produce(1)?, 1, &["OFFSET_MISMATCH", "offset 2"])?;
    ensure!(produce(2)?.status.success());

    let (api, body) = (
        Api::of(&cluster.brokers()[0]),
        json!([{"value": "e"}, {"value": "f"}]),
    );
    let late = api.call(
        "POST",
        "topics/events/records?expected_offset=3",
        body.to_string(),
    )?;
    late.is_refusal(409, "offset 4")?;
    ensure!(late.text().contains(r#""end":4"#), "{}", late.text());
    assert_eq!(
        api.post("topics/events/records?expected_offset=4", &body)?[1]["offset"],
        5
    );
    assert_eq!(read(&client, "events").await?, ["a", "b", "c", "d", "e", "f"]);

    client.admin().add_partitions("events", 2).await?;
    let program = Program::of(&cluster);
    let anywhere = program.run_with_input(&words("produce events --expect-offset 6"), "g\n")?;
    refused(&anywhere, 2, &["do not name one partition"])
}
