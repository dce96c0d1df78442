//! Real data passes through the command line's topics and groups.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::flights;
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::wait;

const FLIGHTS: usize = 6_099;

/// Returns each departure's tail number and line, in the format of `produce --key-delimiter`.
/// Without a tail number there is no delimiter.
fn lines() -> Result<String> {
    let flights = flights::read(&flights::week_file())?;
    let line = |flight: &flights::Flight| match &flight.key {
        Some(key) => format!("{key}\t{}\n", flight.line),
        None => format!("{}\n", flight.line),
    };
    Ok(flights.iter().map(line).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn week_of_flights_round_trips() -> Result<()> {
    let mut cluster = Cluster::start_without_sick_marks(3).await?;
    let program = Program::of(&cluster);
    program.ok(&[
        "topic",
        "create",
        "flights",
        "--partitions",
        "6",
        "--replication-factor",
        "3",
        "--config",
        "max.message.bytes=500000",
    ])?;
    describes_the_topic(&program)?;

    let produced = program.run_with_input(&["produce", "flights", "--key-delimiter", "\\t"], &lines()?)?;
    ensure!(
        produced.status.success() && produced.stdout.is_empty(),
        "{}",
        stderr(&produced)
    );
    ensure!(
        stderr(&produced).contains(&format!("{FLIGHTS} records acknowledged, 0 failed")),
        "{}",
        stderr(&produced)
    );

    reads_in_a_group(&program)?;
    manages_the_group(&program, &cluster).await?;
    reads_to_the_end(&program)?;
    until_end_stops_on_busy_topic(&program)?;
    alters_the_topic(&program)?;
    measures(&program)?;
    shows_the_cluster(&program, &mut cluster).await?;
    program.ok(&["topic", "delete", "flights"])?;
    wait::until("the deletion to reach the asked broker", READY, async || {
        refused(&program.run(&["topic", "describe", "flights"])?, 4, &["flights"])
    })
    .await
}

fn describes_the_topic(program: &Program) -> Result<()> {
    let topic = program.json(&["topic", "describe", "flights", "-o", "json"])?;
    assert_eq!(topic["configs"]["max.message.bytes"], json!("500000"));
    assert_eq!(topic["kept"], json!("7 days"));
    let partitions = topic["partitions"].as_array().context("no partitions")?;
    assert_eq!(partitions.len(), 6);
    for (number, partition) in partitions.iter().enumerate() {
        assert_eq!(partition["partition"], number);
        assert!(
            partition["leader"].is_u64() && partition["leader_epoch"].is_u64(),
            "{partition}"
        );
        assert_eq!(
            partition["replicas"].as_array().map(Vec::len),
            Some(3),
            "{partition}"
        );
        assert_eq!(partition["isr"].as_array().map(Vec::len), Some(3), "{partition}");
        assert_eq!(
            (&partition["elr"], &partition["hw"], &partition["start"]),
            (&json!([]), &json!(0), &json!(0))
        );
    }
    let listed = program.json(&["topic", "list", "-o", "json"])?;
    assert_eq!(listed.as_array().map(Vec::len), Some(1), "{listed}");
    assert_eq!(listed[0]["name"], "flights");
    Ok(())
}

fn reads_in_a_group(program: &Program) -> Result<()> {
    let group = ["consume", "flights", "--group", "g", "--from", "beginning"];
    let first = program.json_lines(&[&group[..], &["-n", "1000", "-o", "json"]].concat())?;
    assert_eq!(first.len(), 1000);
    let record = &first[0];
    for (field, fits) in [
        ("topic", record["topic"] == "flights"),
        ("partition", record["partition"].is_u64()),
        ("offset", record["offset"] == 0),
        ("timestamp", record["timestamp"].is_i64()),
        ("key", record["key"].is_string() || record["key"].is_null()),
        (
            "value",
            record["value"]
                .as_str()
                .is_some_and(|value| value.starts_with("2013,1,")),
        ),
        ("headers", record["headers"] == json!([])),
    ] {
        assert!(fits, "{field}: {record}");
    }
    // Exactly the printed records are committed, so the next member resumes right after them.
    let described = program.json(&["group", "describe", "g", "-o", "json"])?;
    assert_eq!(described["members"], json!([]));
    assert_eq!(sum(&described, "committed"), 1000, "{described}");
    let rest = program.json_lines(&[&group[..], &["--until-end", "-o", "json"]].concat())?;
    assert_eq!(rest.len(), FLIGHTS - 1000);
    let described = program.json(&["group", "describe", "g", "-o", "json"])?;
    assert_eq!(
        (
            sum(&described, "committed"),
            sum(&described, "end"),
            sum(&described, "lag")
        ),
        (FLIGHTS as u64, FLIGHTS as u64, 0)
    );
    let listed = program.json(&["group", "list", "-o", "json"])?;
    assert_eq!(listed[0]["group"], "g");
    Ok(())
}

/// Tests the group commands. The group must be at the end of the topic and have no members, and is
/// left in that state.
async fn manages_the_group(program: &Program, cluster: &Cluster) -> Result<()> {
    let reset = ["group", "reset-offsets", "g"];
    let would = program.json(&[&reset[..], &["--to-earliest", "-o", "json"]].concat())?;
    assert_eq!(
        (&would["executed"], would["partitions"][0]["committed"].as_u64()),
        (&json!(false), Some(0))
    );
    let lag = |words: &[&str]| -> Result<u64> {
        let shown = program.json(&[&["group", "lag", "-o", "json"], words].concat())?;
        assert_eq!(shown[0]["group"], "g");
        shown[0]["lag"].as_u64().context("no lag")
    };
    assert_eq!(lag(&[])?, 0, "a dry run changes nothing");

    let back = [
        "--topic",
        "flights:0,1",
        "--shift-by",
        "-5",
        "--execute",
        "-o",
        "json",
    ];
    let done = program.json(&[&reset[..], &back].concat())?;
    assert_eq!(done["partitions"].as_array().map(Vec::len), Some(2));
    assert_eq!(lag(&["g"])?, 10);
    // A broker caches its groups' figures for a second.
    wait::until("the lag metric", READY, async || lag_is_a_metric(cluster, 10)).await?;
    program.ok(&[
        &reset[..],
        &["--to-datetime", "1970-01-01T00:00:00Z", "--execute"],
    ]
    .concat())?;
    assert_eq!(lag(&[])?, FLIGHTS as u64);
    let beyond = program.run(
        &[
            &reset[..],
            &["--to-offset", "99999999", "--execute", "--allow-skip", "all"],
        ]
        .concat(),
    )?;
    ensure!(
        beyond.status.success() && stderr(&beyond).contains("offset 99999999 is out of range"),
        "{}",
        stderr(&beyond)
    );
    assert_eq!(lag(&[])?, 0);

    for (words, code) in [
        (&["reset-offsets", "g"][..], 2),
        (&["reset-offsets", "g", "--to-latest", "--to-earliest"], 2),
        (&["reset-offsets", "nobody", "--to-latest"], 4),
        (&["reset-offsets", "g", "--topic", "flights:77", "--to-latest"], 4),
        (&["lag", "nobody"], 4),
        (&["delete", "nobody"], 4),
    ] {
        let refused = program.run(&[&["group"], words].concat())?;
        assert_eq!(
            refused.status.code(),
            Some(code),
            "{words:?}: {}",
            stderr(&refused)
        );
    }
    let some = [
        "group",
        "reset-offsets",
        "some",
        "--to-latest",
        "--execute",
        "--allow-skip",
        "all",
    ];
    program.ok(&[&some[..], &["--topic", "flights:0"]].concat())?;
    let partial = stderr(&program.run(&some)?);
    ensure!(
        partial.contains("add `--topic flights` to reset all"),
        "{partial}"
    );
    program.ok(&["group", "delete", "some"])?;
    // A group's offsets can be set before its first member joins, and the group can then be
    // deleted.
    program.ok(&[
        "group",
        "reset-offsets",
        "new",
        "--topic",
        "flights",
        "--to-latest",
        "--execute",
        "--allow-skip=all",
    ])?;
    let none = program.json_lines(&[
        "consume",
        "flights",
        "--group",
        "new",
        "--from",
        "beginning",
        "--until-end",
        "-o",
        "json",
    ])?;
    assert_eq!(none.len(), 0);
    program.ok(&["group", "delete", "new"])?;
    assert_eq!(program.run(&["group", "describe", "new"])?.status.code(), Some(4));
    Ok(())
}

/// Checks that the group's coordinator, and no other broker, reports the group's lag.
fn lag_is_a_metric(cluster: &Cluster, lag: u64) -> Result<()> {
    let (mut sums, mut partitions) = (Vec::new(), 0);
    for broker in cluster.brokers() {
        let (_, metrics) = http_get(&broker.http_address(), "/metrics")?;
        let sum = "tidelog_consumergroup_lag_sum{consumergroup=\"g\",topic=\"flights\"} ";
        sums.extend(
            metrics
                .lines()
                .filter_map(|line| line.strip_prefix(sum))
                .map(ToOwned::to_owned),
        );
        let (_, detail) = http_get(&broker.http_address(), "/metrics/detail")?;
        let of_partition = "tidelog_consumergroup_lag{consumergroup=\"g\",topic=\"flights\",partition=";
        partitions += detail
            .lines()
            .filter(|line| line.starts_with(of_partition))
            .count();
    }
    ensure!(
        sums == [lag.to_string()] && partitions == 6,
        "{sums:?} in {partitions} partitions"
    );
    Ok(())
}

fn sum(group: &Value, field: &str) -> u64 {
    let offsets = group["offsets"].as_array().map_or_default(Vec::as_slice);
    offsets.iter().filter_map(|offset| offset[field].as_u64()).sum()
}

fn reads_to_the_end(program: &Program) -> Result<()> {
    let tail = ["consume", "flights", "--tail", "2", "--until-end", "-f", "%p\\n"];
    let partitions = program.ok(&tail)?;
    ensure!(partitions.lines().count() == 12, "{partitions}");
    let nothing = [
        "consume",
        "flights",
        "--tail",
        "1",
        "--until-end",
        "--filter",
        "no such flight",
    ];
    let nothing = program.run(&nothing)?;
    ensure!(nothing.status.success() && nothing.stdout.is_empty());
    ensure!(
        stderr(&nothing).contains("no record matches the filter (6 records read)"),
        "{}",
        stderr(&nothing)
    );
    let all = ["consume", "flights", "--from", "beginning", "--until-end"];
    let text = program.ok(&all)?;
    assert_eq!(text.lines().count(), FLIGHTS);
    let raw = program.ok(&[&all[..], &["-o", "raw"]].concat())?;
    assert!(
        !raw.contains('\n') && raw.starts_with("2013,1,"),
        "raw adds nothing to the values"
    );
    let formatted = program.ok(&[&all[..], &["-f", "%p %o %k\\n"]].concat())?;
    assert_eq!(formatted.lines().count(), FLIGHTS);
    let one = program.ok(&[
        "consume", "flights", "--from", "5", "-p", "0", "-n", "1", "-f", "%p:%o",
    ])?;
    assert_eq!(one, "0:5");
    let none = program.ok(&["consume", "flights", "--from", "latest", "--until-end"])?;
    assert_eq!(none, "");
    let without_from = program.run(&["consume", "flights", "--until-end"])?;
    assert_eq!(without_from.status.code(), Some(2), "{}", stderr(&without_from));
    Ok(())
}

fn until_end_stops_on_busy_topic(program: &Program) -> Result<()> {
    let mut flood = program
        .command(&[
            "bench",
            "produce",
            "flood",
            "--record-size",
            "100",
            "--seconds",
            "120",
        ])?
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let count = ["consume", "flood", "--from", "beginning", "-f", "", "--until-end"];
    let read = wait_for_first_record(program).and_then(|()| program.ok(&count));
    let still_running = flood.try_wait()?.is_none();
    flood.kill()?;
    flood.wait()?;
    read?;
    ensure!(still_running, "the end was only reached after the flood");
    program.ok(&["topic", "delete", "flood"])?;
    Ok(())
}

fn wait_for_first_record(program: &Program) -> Result<()> {
    let deadline = std::time::Instant::now() + Duration::from_secs(30);
    let one = ["consume", "flood", "--from", "beginning", "-n", "1", "-f", ""];
    while !program.run(&one)?.status.success() {
        ensure!(std::time::Instant::now() < deadline, "the flood never began");
    }
    Ok(())
}

fn alters_the_topic(program: &Program) -> Result<()> {
    let alter = ["topic", "alter", "flights"];
    let change = [
        "--config",
        "min.insync.replicas=3",
        "--delete-config",
        "max.message.bytes",
    ];
    program.ok(&[&alter[..], &change, &["--dry-run"]].concat())?;
    let before = program.json(&["topic", "describe", "flights", "-o", "json"])?;
    let week = "604800000";
    assert_eq!(
        before["configs"],
        json!({ "max.message.bytes": "500000", "retention.ms": week })
    );
    program.ok(&[&alter[..], &change].concat())?;
    let after = program.json(&["topic", "describe", "flights", "-o", "json"])?;
    assert_eq!(
        after["configs"],
        json!({ "min.insync.replicas": "3", "retention.ms": week })
    );
    program.ok(&[
        "topic",
        "alter",
        "flights",
        "--delete-config",
        "min.insync.replicas",
    ])?;

    let refused = |words: &[&str], code, fragments: &[&str]| {
        refused(&program.run(&[&alter[..], words].concat())?, code, fragments)
    };
    refused(
        &["--config", "retention.ms=-5"],
        1,
        &["INVALID_CONFIG", "retention.ms"],
    )?;
    let nothing = program.run(&alter)?;
    assert_eq!(nothing.status.code(), Some(2), "{}", stderr(&nothing));
    Ok(())
}

async fn shows_the_cluster(program: &Program, cluster: &mut Cluster) -> Result<()> {
    let status = program.json(&["cluster", "status", "-o", "json"])?;
    let brokers = status["brokers"].as_array().context("no brokers")?;
    assert_eq!(brokers.len(), 3);
    for (broker, started) in brokers.iter().zip(cluster.brokers()) {
        assert_eq!(broker["id"], started.id);
        assert_eq!(
            (&broker["alive"], &broker["address"]),
            (&json!(true), &json!(started.client_address()))
        );
    }
    assert!(status["metadata_leader"].is_u64(), "{status}");
    assert_eq!(
        (&status["under_replicated"], &status["offline"]),
        (&json!(0), &json!(0))
    );
    program.ok(&["cluster", "health"])?;

    let http = cluster.broker(3).http_address();
    let local = ["cluster", "health", "--local", "--http", &http];
    program.ok(&local)?;
    let (code, metrics) = http_get(&http, "/metrics")?;
    assert!(code == 200 && metrics.contains("tidelog_"), "{metrics}");
    cluster.broker(3).stop().await?;
    assert_eq!(program.run(&local)?.status.code(), Some(3));
    let health = program.run(&["cluster", "health"])?;
    assert_eq!(health.status.code(), Some(5), "{}", stderr(&health));
    assert!(
        stderr(&health).contains("broker 3 is down"),
        "{}",
        stderr(&health)
    );
    Ok(())
}

fn measures(program: &Program) -> Result<()> {
    let produced = program.json(&[
        "bench",
        "produce",
        "bench",
        "-n",
        "5000",
        "--seconds",
        "300",
        "--keep",
        "-o",
        "json",
    ])?;
    assert_eq!(
        (&produced["records"], &produced["failed"]),
        (&json!(5000), &json!(0))
    );
    assert!(
        produced["latency_ms"]["p99"]
            .as_f64()
            .is_some_and(|p99| p99 > 0.0),
        "{produced}"
    );
    let consumed = program.json(&["bench", "consume", "bench", "-o", "json"])?;
    assert_eq!(
        (&consumed["records"], &consumed["bytes"]),
        (&json!(5000), &json!(5000 * 1024))
    );
    let paced = program.json(&[
        "bench",
        "latency",
        "bench",
        "--rate",
        "500",
        "--seconds",
        "2",
        "--warmup",
        "0",
        "-o",
        "json",
    ])?;
    assert_eq!((&paced["records"], &paced["failed"]), (&json!(1000), &json!(0)));
    Ok(())
}
