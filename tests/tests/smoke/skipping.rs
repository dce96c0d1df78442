//! Tidelog's own tools skip no record unless they are asked to.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::cluster::{Cluster, READY};
use tidelog_tests::program::{Program, refused, stderr};
use tidelog_tests::wait;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Writes the numbers from 0 up to `count` to a partition of `t`.
fn produce(program: &Program, partition: u32, count: u32) -> Result<()> {
    let mut lines = String::new();
    (0..count).try_for_each(|number| writeln!(lines, "{number}"))?;
    let produced = program.run_with_input(&["produce", "t", "-p", &partition.to_string()], &lines)?;
    ensure!(produced.status.success(), "{}", stderr(&produced));
    Ok(())
}

/// Starts a broker whose topic `t` has one partition with `count` records.
async fn start(count: u32) -> Result<(Cluster, Program)> {
    let cluster = Cluster::start(1).await?;
    let program = Program::of(&cluster);
    program.ok(&words("topic create t -p 1"))?;
    produce(&program, 0, count)?;
    Ok((cluster, program))
}

/// Reads what the group `g` has left, and returns the number of records.
fn rest(program: &Program) -> Result<usize> {
    Ok(program.ok(&words("consume t -g g --until-end"))?.lines().count())
}

#[tokio::test]
async fn reset_names_what_it_skips_and_needs_a_flag() -> Result<()> {
    let (_cluster, program) = start(10).await?;
    let reset = |flags: &str| program.run(&words(&format!("group reset-offsets g {flags}")));
    refused(
        &reset("--topic t --to-latest --execute")?,
        1,
        &["10 unread records", "--allow-skip 10"],
    )?;
    assert_eq!(program.ok(&words("consume t -g g -n 2"))?, "0\n1\n");
    let named = "8 unread records (offsets 2 to 9 of t-0)";
    refused(&reset("--to-datetime 2100-01-01T00:00Z --execute")?, 1, &[named])?;
    let dry_run = stderr(&reset("--to-latest")?);
    ensure!(dry_run.contains(named), "{dry_run}");
    let (_, previewed) = dry_run
        .split_once("exactly these offsets, use ")
        .context("no plan")?;

    produce(&program, 0, 5)?;
    refused(
        &reset("--to-latest --execute --allow-skip 8")?,
        1,
        &["13 unread records"],
    )?;
    for _repeated in 0..2 {
        let done = reset(previewed.trim())?;
        ensure!(done.status.success(), "{}", stderr(&done));
    }
    assert_eq!(rest(&program)?, 5);
    refused(&reset(previewed.trim())?, 1, &["offset in t-0 has changed"])
}

#[tokio::test]
async fn api_commits_exactly_the_previewed_reset() -> Result<()> {
    let (cluster, program) = start(3).await?;
    let (api, path) = (Api::of(&cluster.brokers()[0]), "groups/g/offsets");
    let attempt = |body: serde_json::Value| api.call("POST", path, body.to_string());
    assert_eq!(rest(&program)?, 3);
    let preview = api.post(path, &json!({"to": "end", "preview": true}))?;
    assert_eq!(preview["skipped"], 0);
    produce(&program, 0, 1000)?;
    attempt(json!({"to": "end"}))?.is_refusal(409, "1000 unread records")?;
    api.post(path, &json!({"plan": preview["plan"]}))?;

    let preview = api.post(path, &json!({"shift_by": 100, "preview": true}))?;
    attempt(json!({"plan": preview["plan"]}))?.is_refusal(409, "100 unread records")?;
    for skipped in [100, 0] {
        let done = api.post(path, &json!({"plan": preview["plan"], "allow_skip": 100}))?;
        assert_eq!(done["skipped"], skipped);
    }
    assert_eq!(rest(&program)?, 900);

    let preview = api.post(
        "groups/new/offsets",
        &json!({"topic": "t", "to": 1, "preview": true}),
    )?;
    program.ok(&words("topic delete t --yes"))?;
    program.ok(&words("topic create t -p 1"))?;
    produce(&program, 0, 3)?;
    let stale = json!({"plan": preview["plan"], "allow_skip": "all"}).to_string();
    api.call("POST", "groups/new/offsets", stale)?
        .is_refusal(409, "created again")
}

#[tokio::test]
async fn api_counts_a_reset_as_skipped_but_not_a_cursor() -> Result<()> {
    let (cluster, program) = start(10).await?;
    let (api, path) = (Api::of(&cluster.brokers()[0]), "groups/g/offsets");
    program.ok(&words("consume t -g g -n 2"))?;
    let page = api.get("topics/t/records?group=g")?;
    api.post(path, &json!({"topic": "t", "after": page["after"]}))?;
    produce(&program, 0, 3)?;
    api.post(path, &json!({"to": "end", "allow_skip": 3}))?;
    wait::until("the count", READY, async || {
        let described = program.json(&words("group describe g -o json"))?;
        ensure!(
            described["topics"][0]["skipped"] == json!({"reset": 3}),
            "{described}"
        );
        Ok(())
    })
    .await
}

#[tokio::test]
async fn api_shows_a_lag_behind_a_dead_leader_as_unknown() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let program = Program::of(&cluster);
    program.ok(&words("topic create t -p 3 --replication-factor 1"))?;
    produce(&program, 0, 1)?;
    program.ok(&words(
        "group reset-offsets g --topic t --to-latest --execute --allow-skip all",
    ))?;
    cluster.broker(3).stop().await?;
    let api = Api::of(&cluster.brokers()[0]);
    wait::until("unknown lags", READY, async || {
        let (topic, list) = (api.get("topics/t")?, api.get("groups")?);
        for group in [&topic["groups"][0], &list["groups"][0], &api.get("groups/g")?] {
            ensure!(group.get("lag") == Some(&json!(null)), "{group}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn adding_partitions_needs_force_while_a_group_lags() -> Result<()> {
    let (cluster, program) = start(3).await?;
    let api = Api::of(&cluster.brokers()[0]);
    program.ok(&words("consume t -g g -n 1"))?;
    program.ok(&words("consume t -g done --until-end"))?;
    let named = "1 lagging group: g (2 records)";
    for line in [
        "topic add-partitions t --to 2",
        "topic add-partitions t --to 2 --dry-run",
    ] {
        refused(&program.run(&words(line))?, 1, &[named, "--force"])?;
    }
    api.call("PATCH", "topics/t", r#"{"partitions": 2}"#)?
        .is_refusal(409, named)?;
    api.call("PATCH", "topics/t", r#"{"partitions": 2, "force": true}"#)?
        .ok()?;
    let forced = program.run(&words("topic add-partitions t --to 3 --force"))?;
    ensure!(
        forced.status.success() && stderr(&forced).contains(named),
        "{forced:?}"
    );
    assert_eq!(rest(&program)?, 2);
    program.ok(&words("topic add-partitions t --to 4"))?;

    // Neither group has committed in this partition.
    produce(&program, 3, 1)?;
    let unread = program.run(&words("topic add-partitions t --to 5"))?;
    refused(&unread, 1, &["done (1 record), g (1 record)"])
}

/// A running `consume`, which is killed when it is dropped.
struct Reader {
    child: Child,
    lines: mpsc::Receiver<std::io::Result<String>>,
}

impl Reader {
    fn start(mut command: Command) -> Result<Self> {
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let mut output = BufReader::new(child.stdout.take().context("no output")?).lines();
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || output.try_for_each(|line| sender.send(line).ok()));
        Ok(Self { child, lines })
    }

    fn next(&self) -> Result<String> {
        Ok(self.lines.recv_timeout(READY)??)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test]
async fn consume_reads_added_partitions_from_their_start() -> Result<()> {
    let (_cluster, program) = start(1).await?;
    let mut readers = Vec::new();
    for flags in ["--tail 1", "-g g"] {
        let reader = Reader::start(program.command(&words(&format!(r"consume t {flags} -f %p:%v\n")))?)?;
        assert_eq!(reader.next()?, "0:0");
        readers.push(reader);
    }
    program.ok(&words("topic add-partitions t --to 3 --force"))?;
    produce(&program, 2, 2)?;
    for reader in readers {
        assert_eq!([reader.next()?, reader.next()?], ["2:0", "2:1"]);
    }
    Ok(())
}

#[tokio::test]
async fn consume_commits_only_what_its_pipe_has_passed_on() -> Result<()> {
    let (_cluster, program) = start(1000).await?;
    let mut next = 0;
    for count in [1, 0, 300] {
        let mut command = program.command(&words("consume t -g g --until-end"))?;
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        // Like most programs, this reader takes all that the pipe holds.
        let lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        for line in lines.take(count) {
            assert_eq!(line?, next.to_string());
            next += 1;
        }
        ensure!(child.wait()?.success());
    }
    assert_eq!(rest(&program)?, 699);
    Ok(())
}

#[tokio::test]
async fn group_starts_after_a_reset_of_some_partitions() -> Result<()> {
    let (_cluster, program) = start(3).await?;
    program.ok(&words("topic add-partitions t --to 2"))?;
    produce(&program, 1, 4)?;
    program.ok(&words(
        "group reset-offsets g --topic t:0 --to-latest --execute --allow-skip 3",
    ))?;
    assert_eq!(rest(&program)?, 4);
    Ok(())
}
