//! `tidelog cluster limits`

use anyhow::{Result, ensure};
use clap::Args;
use indicatif::BinaryBytes;
use serde::Serialize;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::LimitUse;

use super::status;
use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, or_dash};
use crate::report;

/// Flags of `tidelog cluster limits`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// An element of the JSON output.
#[derive(Debug, Serialize)]
struct ShownLimit {
    broker: u32,
    #[serde(flatten)]
    limit: LimitUse,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let cluster = admin.tools().describe_cluster().await?;
    let mut figures = status::figures(&admin, &cluster).await?;
    let mut shown = Vec::new();
    for broker in cluster.brokers.iter().map(|broker| broker.broker_id) {
        match figures.remove(&broker).map(|own| own.shared_limits) {
            None => {
                report!("broker {broker} is down or did not respond in time; see `tidelog cluster status`");
            }
            Some(limits) if limits.is_empty() => {
                report!("broker {broker} is too old to report shared limits; upgrade it");
            }
            Some(limits) => shown.extend(limits.into_iter().map(|limit| ShownLimit { broker, limit })),
        }
    }
    ensure!(!shown.is_empty(), "no broker reported its shared limits");
    output::show(flags.output.output, &shown, |wide| table(&shown, wide))
}

/// Only the wide table has the idle limits, and further holders.
fn table(shown: &[ShownLimit], wide: bool) -> Columns {
    let mut columns = Columns::new(&["BROKER", "LIMIT", "USED", "CAPACITY", "SHORTAGES", "LARGEST"]);
    for ShownLimit { broker, limit } in shown {
        if !wide && limit.used == 0 && limit.shortages == 0 {
            continue;
        }
        let amount = |number: u64| {
            if limit.name.ends_with("_bytes") {
                BinaryBytes(number).to_string()
            } else {
                number.to_string()
            }
        };
        let holders = limit.holders.iter().take(if wide { usize::MAX } else { 1 });
        let holders: Vec<_> = holders
            .map(|one| format!("{} ({})", one.name, amount(one.held)))
            .collect();
        columns.row([
            broker.to_string(),
            limit.name.clone(),
            amount(limit.used),
            amount(limit.capacity),
            limit.shortages.to_string(),
            or_dash((!holders.is_empty()).then(|| holders.join(", "))),
        ]);
    }
    columns
}
