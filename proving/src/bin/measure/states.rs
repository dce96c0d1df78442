//! A broker's memory, and another user's wait, while each costly state is built, falls due, and is
//! loaded after a kill.

use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tidelog_proving::states::row::Row;
use tidelog_proving::states::site::{BUDGET_MIB, PATIENCE, Site};
use tidelog_proving::states::state::State;
use tidelog_proving::states::table::{PLAIN, ROWS, WITH_TTL};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::process;

/// The longest that a call of the other user may take.
const LIMIT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(100);
/// Time for which the broker works before it is killed, and between two looks at its progress.
const WORK_TIME: Duration = Duration::from_secs(1);
/// The rule of `limits.md` for this budget, and the default of `bucket.memory`.
const RULE_MIB: u64 = 4 * BUDGET_MIB;
const BUCKET_MIB: u64 = 256;
const MAX_TTL_RATIO: f64 = 1.5;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Only the rows with this text in their names; may be repeated
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Build all rows at one broker
    #[arg(long)]
    together: bool,
    /// The fraction of each row's topics, queues and groups
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let is_wanted =
        |row: &&Row| options.only.is_empty() || options.only.iter().any(|text| row.name.contains(text));
    let rows: Vec<_> = ROWS.iter().filter(is_wanted).collect();
    ensure!(!rows.is_empty(), "no row matches --only");
    println!(
        "| row | peak MiB | after the kill | serves after s | done after s | longest wait ms | after the kill |"
    );
    println!("|{}", " --- |".repeat(7));
    if options.together {
        return run("all together", &rows, options.scale, RULE_MIB + BUCKET_MIB)
            .await
            .map(drop);
    }
    let (mut failures, mut plain_mib) = (Vec::new(), None);
    for row in rows {
        match (run(row.name, &[row], options.scale, RULE_MIB).await, plain_mib) {
            (Ok(mib), _) if row.name == PLAIN => plain_mib = Some(mib),
            (Ok(mib), Some(plain)) if row.name == WITH_TTL && mib > MAX_TTL_RATIO * plain => {
                failures.push(format!("a TTL takes {:.2} times the memory", mib / plain));
            }
            (Ok(_), _) => {}
            (Err(error), _) => {
                eprintln!("  {}: {error:#}", row.name);
                failures.push(row.name.to_owned());
            }
        }
    }
    ensure!(
        failures.is_empty(),
        "these rows failed:\n  {}",
        failures.join("\n  ")
    );
    Ok(())
}

/// Prints a line, and returns the peak memory in MiB.
async fn run(name: &str, rows: &[&'static Row], scale: f64, cap_mib: u64) -> Result<f64> {
    let brokers = rows.iter().map(|row| row.brokers).min().unwrap_or(1);
    let has_bucket = rows.iter().any(|row| row.needs_bucket());
    let mut site = Site::start(brokers, has_bucket, scale, cap_mib << 20).await?;
    let (states, first_wait, first_mib) = watch(&site, build(&site, rows)).await?;
    let killed = Instant::now();
    site.crash().await?;
    site.probe().await?;
    let serves = killed.elapsed().as_secs_f64();
    let ((), wait, mib) = watch(&site, finish(&site, &states)).await?;
    println!(
        "| {name} | {first_mib:.0} | {mib:.0} | {serves:.1} | {:.0} | {} | {} |",
        killed.elapsed().as_secs_f64(),
        first_wait.as_millis(),
        wait.as_millis()
    );
    ensure!(wait.max(first_wait) <= LIMIT, "the other user waited too long");
    ensure!(
        mib.max(first_mib) < cap_mib as f64,
        "the broker took more than {cap_mib} MiB"
    );
    Ok(mib.max(first_mib))
}

async fn build(site: &Site, rows: &[&'static Row]) -> Result<Vec<State>> {
    let mut states = Vec::new();
    for (number, row) in rows.iter().enumerate() {
        states.push(State::create(site, row, number).await.context(row.name)?);
    }
    let due_ms = site.due_ms();
    try_join_all(
        states
            .iter_mut()
            .map(|state| state.fill(site, usize::MAX, due_ms)),
    )
    .await?;
    let left_ms = due_ms - jiff::Timestamp::now().as_millisecond();
    sleep(Duration::from_millis(left_ms.max(0) as u64)).await;
    try_join_all(states.iter_mut().map(|state| state.trigger(site))).await?;
    sleep(WORK_TIME).await;
    Ok(states)
}

async fn finish(site: &Site, states: &[State]) -> Result<()> {
    for state in states {
        let began = Instant::now();
        while let Err(error) = state.check_end(site).await {
            ensure!(
                began.elapsed() < PATIENCE,
                "{} does not end: {error:#}",
                state.row.name
            );
            sleep(WORK_TIME).await;
        }
    }
    sleep(WORK_TIME).await;
    Ok(())
}

/// Returns the result of `work`, the other user's longest wait, and the peak memory in MiB.
async fn watch<T>(site: &Site, work: impl Future<Output = Result<T>>) -> Result<(T, Duration, f64)> {
    let (end, work) = (CancellationToken::new(), pin!(work));
    let probes = async {
        let mut worst = Duration::ZERO;
        while !end.is_cancelled() {
            worst = worst.max(site.probe().await.context("the other user")?);
            sleep(PAUSE).await;
        }
        anyhow::Ok(worst)
    };
    let result = tokio::try_join!(async { work.await.inspect(|_| end.cancel()) }, probes);
    let peaks: Result<Vec<_>> = process::pids(&site.cluster)
        .into_iter()
        .map(process::peak_kib)
        .collect();
    let peaks = peaks.with_context(|| format!("a broker died: {}", site.cluster.brokers()[0].log_tail()))?;
    let (value, worst) = result?;
    Ok((value, worst, peaks.into_iter().fold(0.0, f64::max) / 1024.0))
}
