//! Measures how many records are late while one of three brokers is sick, beside other systems.

mod brokers;
mod bystanders;
pub(crate) mod fault;
mod load;
mod rows;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use futures::future::try_join_all;
use tidelog_proving::others::programs;
use tidelog_proving::others::servers::Leaders;
use tidelog_tests::wait;
use tokio::time::{Instant, sleep};

use brokers::{BROKERS, Brokers, RECOVERY, System};
use fault::{DELAY, Fault, Site};
use load::{LATE, LOGS, Load, Tally};
use rows::{Case, Row};

/// Time without a late record before a fault begins.
const WARM_UP: Duration = Duration::from_secs(2);
/// Time for which a fault outlasts the last counted record, so that slow responses arrive.
const GRACE: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Only these systems. Tidelog's client and librdkafka load one cluster at the same time
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SYSTEM")]
    only: Vec<System>,
    /// Only the clients of AMQP, SQS and HTTP, beside a frozen broker. This needs no root
    #[arg(long, conflicts_with_all = ["only", "fault"])]
    bystanders: bool,
    /// Only these faults
    #[arg(long, value_enum, value_delimiter = ',')]
    fault: Vec<Fault>,
    /// Only these victims: 1 is the metadata leader, and 2 and 3 are the brokers after it
    #[arg(long, value_delimiter = ',', default_value = "1,2,3", value_parser = clap::value_parser!(u8).range(1..=3))]
    victim: Vec<u8>,
    /// Duration of each case
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Copy the brokers' logs of each case into this folder, with the time of the fault
    #[arg(long, value_name = "FOLDER")]
    keep_logs: Option<PathBuf>,
    /// Set once this program runs in its network namespace
    #[arg(long, hide = true)]
    load_program: Option<PathBuf>,
}

struct Run<'a> {
    options: &'a Options,
    load_program: &'a Path,
    site: Site,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let systems = chosen(&options.only);
    let bystanders = bystanders::measure(&options.victim, Duration::from_secs(options.seconds));
    if options.bystanders {
        return bystanders.await;
    }
    let Some(load_program) = &options.load_program else {
        for system in systems {
            system.install().await?;
        }
        return fault::enter_namespace(&programs::build_load("sick").await?);
    };
    let run = Run {
        options,
        load_program,
        site: Site::prepare(DELAY, DELAY).await?,
    };
    println!(
        "{} s a case; a record is late after {LATE:?}\n\n{}",
        options.seconds,
        rows::HEAD
    );
    let mut results = Vec::new();
    for sharing in systems.chunk_by(|one, next| !one.is_peer() && !next.is_peer()) {
        results.extend(run.all_cases(sharing).await);
    }
    let is_complete = results.iter().all(Option::is_some);
    rows::print_aims(&results.into_iter().flatten().flatten().collect::<Vec<_>>());
    if options.only.is_empty() && options.fault.is_empty() {
        bystanders.await?;
    }
    ensure!(
        is_complete,
        "not all cases could be measured; the errors are above"
    );
    Ok(())
}

pub(crate) fn chosen<T: ValueEnum + PartialEq>(only: &[T]) -> Vec<T> {
    let all = T::value_variants().iter();
    all.filter(|one| only.is_empty() || only.contains(one))
        .cloned()
        .collect()
}

impl Run<'_> {
    /// Prints and returns the rows of each case, or `None` for a case that failed.
    async fn all_cases(&self, systems: &[System]) -> Vec<Option<Vec<Row>>> {
        let (mut results, mut reused) = (Vec::new(), None);
        for fault in chosen(&self.options.fault) {
            let turns = if fault == Fault::Healthy { 1 } else { usize::MAX };
            for &victim in self.options.victim.iter().take(turns) {
                let result = self.case(systems, Case { fault, victim }, &mut reused).await;
                match &result {
                    Ok(rows) => rows.iter().for_each(|row| println!("{row}")),
                    Err(error) => eprintln!(
                        "{}, {}, victim {victim}: {error:#}",
                        systems[0].name(),
                        fault.name()
                    ),
                }
                results.push(result.ok());
            }
        }
        results
    }

    async fn case(&self, systems: &[System], case: Case, reused: &mut Option<Brokers>) -> Result<Vec<Row>> {
        let brokers = match reused.take() {
            Some(brokers) => brokers,
            None => Brokers::start(systems, &self.site.launcher()).await?,
        };
        let result = self.inject(&brokers, systems, case).await;
        if let Some(folder) = &self.options.keep_logs {
            let system = systems[0].name().to_lowercase().replace(", ", "-");
            let folder = folder.join(format!("{system}-{}-{}", case.fault.name(), case.victim));
            brokers.save_logs(&folder)?;
            if let Ok((rows, began)) = &result {
                std::fs::write(
                    folder.join("fault.txt"),
                    format!("{began} broker {}\n", rows[0].broker_id),
                )?;
            }
        }
        let (rows, _) = result?;
        *reused = systems[0].is_reused().then_some(brokers);
        Ok(rows)
    }

    /// Returns a row for each system, and the time at which the fault began.
    async fn inject(
        &self,
        brokers: &Brokers,
        systems: &[System],
        case: Case,
    ) -> Result<(Vec<Row>, jiff::Timestamp)> {
        let mut loads = try_join_all(
            systems
                .iter()
                .map(|system| brokers.load(*system, self.load_program)),
        )
        .await?;
        let leaders = wait::until("a healthy cluster", RECOVERY, async || {
            warm_up(brokers, systems, &mut loads).await
        })
        .await?;
        let victim = (leaders[0].metadata + usize::from(case.victim) - 1) % BROKERS;
        let fault = self.site.begin(case.fault, brokers.pids()[victim]).await?;
        let (began, timestamp) = (Instant::now(), jiff::Timestamp::now());
        let duration = Duration::from_secs(self.options.seconds);
        sleep(duration + GRACE).await;
        let tallies: Result<Vec<_>> = loads
            .into_iter()
            .map(|mut load| load.tallies(began, duration))
            .collect();
        let delayed_syncs = fault.heal().await?;
        let rows = systems
            .iter()
            .zip(leaders)
            .zip(tallies?)
            .map(|((&system, leaders), tallies)| {
                let [led, others] = [true, false].map(|is_led| {
                    let logs = (0..LOGS).filter(|log| (leaders.logs[*log] == victim) == is_led);
                    logs.map(|log| tallies[log]).fold(Tally::default(), Tally::plus)
                });
                Row {
                    system,
                    case,
                    broker_id: victim + 1,
                    led,
                    others,
                    delayed_syncs,
                }
            });
        Ok((rows.collect(), timestamp))
    }
}

/// Returns each system's leaders, if they stay in place for a while and no record is late.
async fn warm_up(brokers: &Brokers, systems: &[System], loads: &mut [Load]) -> Result<Vec<Leaders>> {
    let leaders = || try_join_all(systems.iter().map(|system| brokers.even_leaders(*system)));
    let (before, began) = (leaders().await?, Instant::now());
    sleep(WARM_UP + LATE).await;
    for load in loads {
        let tallies = load.tallies(began, WARM_UP)?;
        ensure!(
            tallies.iter().all(|log| log.late == 0),
            "records are late without a fault"
        );
    }
    ensure!(leaders().await? == before, "leaders move without a fault");
    Ok(before)
}
