//! `tidelog bucket check`.

use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;
use tidelog_client::admin::Route;
use tidelog_client::admin::v1::CheckBucketRequest;
use tidelog_types::plural;

use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag};

#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

#[derive(Serialize)]
struct BrokerCheck {
    broker_id: u32,
    took_ms: Option<u64>,
    error: Option<String>,
}

pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let mut checks = admin.call(Route::Any, CheckBucketRequest {}).await?.brokers;
    checks.sort_by_key(|check| check.broker_id);
    let text = "no broker has registered yet; run `tidelog cluster health --wait 1m` first";
    ensure!(!checks.is_empty(), Failure::new(Exit::Unhealthy, text));
    let checks: Vec<_> = checks
        .into_iter()
        .map(|check| BrokerCheck {
            broker_id: check.broker_id,
            took_ms: check.failure.is_none().then_some(check.took_ms),
            error: check.failure,
        })
        .collect();
    output::show(flags.output.output, &checks, |_| {
        let mut columns = Columns::new(&["BROKER", "TIME", "RESULT"]);
        for check in &checks {
            let took = output::or_dash(check.took_ms.map(|ms| format!("{ms} ms")));
            columns.row([
                check.broker_id.to_string(),
                took,
                check.error.as_deref().unwrap_or("ok").to_owned(),
            ]);
        }
        columns
    })?;
    let failed = checks.iter().filter(|check| check.error.is_some()).count();
    ensure!(
        failed == 0,
        Failure::new(
            Exit::Unhealthy,
            format!("{} cannot use the bucket", plural(failed, "broker"))
        )
    );
    Ok(())
}
