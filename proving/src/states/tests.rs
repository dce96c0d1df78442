use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use tidelog_tests::{checkout, wait};
use tidelog_types::setting::{queue, topic};

use super::row::pairs;
use super::site::{PATIENCE, Site};
use super::state::State;
use super::table::ROWS;

/// Nothing that a user stores adds to these. They serve a caller, or run at a fixed pace.
const INDEPENDENT: &str = "initial_rebalance_delay_ms coordinator/list.rs controller/registration.rs \
    controller/disks.rs server/services.rs server/mod.rs server/certs.rs server/readiness.rs \
    server/shape.rs server/stall.rs server/disk.rs server/disk/mark.rs server/data_dir.rs";

fn source(path: &str) -> Result<String> {
    Ok(fs::read_to_string(checkout::path("crates").join(path))?)
}

/// Returns the fields or variants of a type.
fn members(path: &str, head: &str) -> Result<Vec<String>> {
    let text = source(path)?;
    let lines = text.split_once(head).context("the type has moved")?.1.lines();
    let names = lines.take_while(|line| *line != "}").filter_map(|line| {
        line.trim()
            .trim_start_matches("pub ")
            .split([':', '(', ',', ' ', '/'])
            .next()
    });
    Ok(names.filter(|name| !name.is_empty()).map(str::to_owned).collect())
}

/// Returns the string literals behind each `mark`.
fn literals(path: &str, mark: &str) -> Result<Vec<String>> {
    let text = source(path)?;
    let all = text
        .split(mark)
        .skip(1)
        .filter_map(|rest| rest.strip_prefix('"')?.split('"').next());
    Ok(all.map(str::to_owned).collect())
}

fn files_with_tasks(root: &Path, path: &Path, found: &mut BTreeSet<String>) -> Result<()> {
    let name = path.strip_prefix(root)?.display().to_string();
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            files_with_tasks(root, &entry?.path(), found)?;
        }
    } else if !name.contains("test") {
        let text: String = fs::read_to_string(path)?.split_whitespace().collect();
        let marks = ["tasks.spawn", "ticks::every", "thread::Builder"];
        found.extend(marks.iter().any(|mark| text.contains(mark)).then_some(name));
    }
    Ok(())
}

#[test]
fn every_setting_and_task_has_a_row() -> Result<()> {
    let mut all: BTreeSet<_> = topic::NAMES
        .iter()
        .chain(queue::NAMES)
        .map(ToString::to_string)
        .collect();
    all.extend(literals("cluster/src/configs/bucket.rs", ": &str = ")?);
    all.extend(literals("storage/src/rocks/threads.rs", "guarded(shared, ")?);
    all.extend(members(
        "cluster/src/routing/exchange.rs",
        "pub struct Exchange {",
    )?);
    all.extend(members("broker-server/src/config/raw.rs", "pub struct Groups {")?);
    all.extend(members("share/src/command.rs", "pub enum Task {")?);
    for root in ["crates/broker/src", "crates/broker-server/src"].map(checkout::path) {
        files_with_tasks(&root, &root, &mut all)?;
    }
    let configs = ROWS
        .iter()
        .flat_map(|row| [row.topic_configs, row.queue_configs, row.due_configs]);
    let others = ROWS
        .iter()
        .map(|row| row.covers)
        .chain([INDEPENDENT])
        .flat_map(str::split_whitespace);
    let known = configs
        .flat_map(pairs)
        .map(|(name, _)| name)
        .chain(others)
        .map(str::to_owned)
        .collect();
    let (missing, gone) = (&all - &known, &known - &all);
    ensure!(
        missing.is_empty(),
        "these need a row in proving/src/states/table.rs: {missing:?}"
    );
    ensure!(gone.is_empty(), "these have a row, but do not exist: {gone:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_row_reaches_its_end_across_a_kill() -> Result<()> {
    let (mut site, mut states) = (Site::start(1, true, 0.001, 1 << 30).await?, Vec::new());
    for (number, row) in ROWS.iter().enumerate() {
        let mut state = State::create(&site, row, number).await.context(row.name)?;
        state.fill(&site, 100, site.due_ms()).await.context(row.name)?;
        state.trigger(&site).await.context(row.name)?;
        states.push(state);
    }
    site.crash().await?;
    for state in states {
        wait::until(state.row.name, PATIENCE, async || state.check_end(&site).await).await?;
    }
    site.probe().await.map(drop)
}
