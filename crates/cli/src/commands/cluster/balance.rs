//! `tidelog cluster balance`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_cluster::balance::{BrokerState, Goal};
use tidelog_cluster::decide::DEFAULT_REPLICATION_FACTOR;
use tidelog_toolkit::verdict::lone_voter;

use super::plan::{self, Plan};
use crate::args::ConnectFlags;
use crate::commands::confirm::ConfirmFlag;
use crate::output::{self, OutputFlag, OutputFormat};

/// Flags of `tidelog cluster balance`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Show the plan, and move nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct BalanceOutput {
    begun: bool,
    #[serde(flatten)]
    plan: Plan,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let survey = plan::survey(&admin).await?;
    let brokers = plan::brokers(&survey, &[]);
    for down in brokers.iter().filter(|broker| broker.state == BrokerState::Down) {
        crate::report!(
            "tidelog: warning: broker {} is down, so it keeps what it has",
            down.spot.id
        );
    }
    if let Some(warning) = lone_voter(&survey.cluster) {
        crate::report!("tidelog: warning: {warning}");
    }
    let up = brokers
        .iter()
        .filter(|broker| broker.state == BrokerState::Up)
        .count();
    // The cluster's own topics were created for fewer brokers, and no user knows them.
    let internal = up.min(DEFAULT_REPLICATION_FACTOR as usize);
    let plan = Plan::of(&survey, &[], Goal::Even, |one| {
        (one.leader != 0).then(|| one.to.len().max(if one.internal { internal } else { 0 }))
    })?;
    if flags.output.output != OutputFormat::Json {
        plan.print()?;
    }
    let begun = !flags.dry_run && !plan.is_empty();
    if begun {
        plan.confirm(&admin, flags.confirm, "Move them?").await?;
        plan.start(&admin).await?;
    }
    let sentence = match (plan.is_empty(), begun) {
        (true, _) => "the cluster is balanced",
        (false, true) => "the moves go on without this command; see `tidelog cluster moves`",
        (false, false) => "nothing was moved (dry run)",
    };
    output::done(flags.output.output, &BalanceOutput { begun, plan }, sentence)
}
