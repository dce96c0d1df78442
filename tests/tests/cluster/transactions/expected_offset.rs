//! Appends at an expected offset (R25).

use std::assert_matches;

use anyhow::{Context, Result, bail, ensure};
use futures::future::{join_all, try_join_all};
use serde_json::json;
use tidelog_client::ErrorCode;
use tidelog_proto::v1;
use tidelog_proto::v1::log_client::LogClient;
use tidelog_tests::cluster::Broker;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::{Program, refused};
use tidelog_tests::scenario::in_sync;
use tidelog_tests::steps::transactions::{TIMEOUT, read, record, start, words};
use tidelog_tests::wait;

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
    let producers = try_join_all((0..writers).map(|_| client.producer().build())).await?;
    for offset in 0..rounds {
        let mut victim = None;
        if offset % per_kill == per_kill / 2 {
            in_sync(&client, "events", 3, TIMEOUT).await?;
            victim = client.admin().describe_topic("events").await?.partitions[0].leader;
        }
        let race = producers.iter().enumerate();
        let race = race.map(|(writer, own)| own.send_at(record("events", &writer.to_string()), offset));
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
async fn winner_that_retries_at_the_next_leader_succeeds() -> Result<()> {
    let (mut cluster, client) = start(3, &["events"]).await?;
    in_sync(&client, "events", 3, TIMEOUT).await?;
    let addresses: Vec<_> = cluster.brokers().iter().map(Broker::client_address).collect();
    let at_leader = async || {
        let leader = client.admin().describe_topic("events").await?.partitions[0].leader;
        let leader = leader.context("a leader")?;
        let log = LogClient::connect(format!("http://{}", addresses[leader as usize - 1])).await?;
        anyhow::Ok((leader, log))
    };
    let new_writer = async || {
        let request = v1::InitProducerRequest::default();
        let writer = at_leader().await?.1.init_producer(request).await?.into_inner();
        ensure!(writer.error.is_none(), "{writer:?}");
        Ok(writer.producer_id)
    };
    let winner = wait::until("a producer id", TIMEOUT, new_writer).await?;
    let loser = wait::until("a producer id", TIMEOUT, new_writer).await?;
    let append_at_zero = async |writer| {
        wait::until("a final response", TIMEOUT, async || {
            let (leader, mut log) = at_leader().await?;
            let produced = log
                .produce(first_record(writer))
                .await?
                .into_inner()
                .partitions
                .remove(0);
            let end = produced.error.as_ref().map(|error| error.end_offset);
            ensure!(end != Some(None), "{produced:?}");
            Ok((leader, produced.duplicate, end.flatten()))
        })
        .await
    };

    let (first, _, refusal) = append_at_zero(winner).await?;
    assert_eq!(refusal, None);
    let producer = client.producer().build().await?;
    producer.send_at(record("events", "next"), 1).await?;
    cluster.broker(first).kill()?;
    assert_matches!(append_at_zero(winner).await?, (_, true, None));
    assert_matches!(append_at_zero(loser).await?, (_, false, Some(2)));
    assert_eq!(
        read(&client, "events").await?,
        [winner.to_string().as_str(), "next"]
    );
    Ok(())
}

/// Returns a producer's first request, which expects an empty partition.
fn first_record(producer_id: u64) -> v1::ProduceRequest {
    let records = v1::PlainRecords {
        records: vec![v1::Record {
            value: Some(producer_id.to_string().into()),
            ..Default::default()
        }],
        producer: Some(v1::ProducerStamp {
            producer_id,
            ..Default::default()
        }),
    };
    let append = v1::ConditionalAppend {
        expected_offset: 0,
        data: Some(v1::conditional_append::Data::Records(records)),
    };
    v1::ProduceRequest {
        partitions: vec![v1::PartitionProduce {
            topic: "events".to_owned(),
            data: Some(v1::partition_produce::Data::At(append)),
            ..Default::default()
        }],
        ..Default::default()
    }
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
