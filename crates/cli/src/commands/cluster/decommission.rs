//! `tidelog cluster decommission`

use anyhow::{Result, bail};
use clap::Args;
use serde::Serialize;
use tidelog_client::{Admin, PartitionMove};
use tidelog_cluster::balance::{BrokerState, Goal};
use tidelog_toolkit::moves::{Survey, cancel_all};
use tidelog_types::plural;

use super::plan::{self, Plan};
use crate::args::ConnectFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::exit::{Exit, Failure};
use crate::output::{self, OutputFlag, OutputFormat, join};

/// Flags of `tidelog cluster decommission`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The brokers to remove, alive or dead
    #[arg(value_name = "ID", value_delimiter = ',', required = true)]
    brokers: Vec<u32>,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Keep brokers that are not removed yet, and cancel the moves away from them
    #[arg(long, conflicts_with = "dry_run")]
    undo: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// The JSON output.
#[derive(Debug, Serialize)]
struct DecommissionOutput<'a> {
    brokers: &'a [u32],
    /// False after a dry run or an undo.
    retiring: bool,
    /// The voters afterwards.
    voters: &'a [u32],
    #[serde(flatten)]
    plan: Option<Plan>,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let (survey, leaving) = (plan::survey(&admin).await?, flags.brokers.as_slice());
    let known: Vec<_> = survey
        .newest
        .brokers
        .iter()
        .map(|broker| broker.broker_id)
        .collect();
    if let Some(id) = leaving.iter().find(|id| !known.contains(id)) {
        let text = format!(
            "the cluster has no broker {id}, or has removed it; its brokers are {}",
            join(&known)
        );
        return Err(Failure::new(Exit::NotFound, text).into());
    }
    if flags.undo {
        return undo(&admin, &survey, flags).await;
    }
    let (mut plan, before) = (plan_for(&survey, leaving)?, survey.chosen_voters());
    let is_voting = before.iter().any(|voter| leaving.contains(voter));
    let voters = if is_voting {
        plan::voters(&survey, leaving)
    } else {
        before
    };
    if flags.output.output != OutputFormat::Json {
        plan.print()?;
        if is_voting {
            crate::report!("the metadata voters become {}", join(&voters));
        }
    }
    let names = confirm::several("broker", &leaving.iter().map(u32::to_string).collect::<Vec<_>>());
    let mut sentence = "nothing was changed (dry run)".to_owned();
    if !flags.dry_run {
        confirm::ask(flags.confirm, &format!("Remove {names} permanently?"))?;
        if is_voting {
            admin.set_voters(&voters).await?;
        }
        for broker in leaving {
            admin.set_retiring(*broker, true).await?;
        }
        // Topics may have been created on these brokers meanwhile. From now on none is.
        plan = plan_for(&plan::survey(&admin).await?, leaving)?;
        plan.start(&admin).await?;
        sentence = format!(
            "{names} will be removed once empty, also without this command; follow it with `tidelog cluster moves \
             --wait`"
        );
    }
    let shown = DecommissionOutput {
        brokers: leaving,
        retiring: !flags.dry_run,
        voters: &voters,
        plan: Some(plan),
    };
    output::done(flags.output.output, &shown, &sentence)
}

fn plan_for(survey: &Survey, leaving: &[u32]) -> Result<Plan> {
    let brokers = plan::brokers(survey, leaving);
    if brokers.iter().all(|broker| broker.state != BrokerState::Up) {
        bail!("no running broker would be left; start another first");
    }
    let staying = brokers
        .iter()
        .filter(|broker| broker.state != BrokerState::Retiring)
        .count();
    Plan::of(survey, leaving, Goal::Fill, |one| {
        // The cluster's own topics shrink with it, as `cluster balance` grows them.
        let factor = if one.internal {
            one.to.len().min(staying)
        } else {
            one.to.len()
        };
        one.to
            .iter()
            .any(|broker| leaving.contains(broker))
            .then_some(factor)
    })
}

async fn undo(admin: &Admin, survey: &Survey, flags: &Flags) -> Result<()> {
    for broker in &flags.brokers {
        admin.set_retiring(*broker, false).await?;
    }
    let away = survey.newest.placements.iter().filter(|one| {
        let is_leaving = |broker: &u32| one.from.contains(broker) && !one.to.contains(broker);
        flags.brokers.iter().any(is_leaving)
    });
    let moves: Vec<_> = away
        .map(|one| PartitionMove::cancel(&one.topic, one.partition))
        .collect();
    let cancelled = plural(cancel_all(admin, &moves).await?, "move");
    let voters = survey.chosen_voters();
    let shown = DecommissionOutput {
        brokers: &flags.brokers,
        retiring: false,
        voters: &voters,
        plan: None,
    };
    let sentence = format!(
        "cancelled the removal and {cancelled}. The voters stay {}, and `tidelog cluster balance` brings back what \
         has moved",
        join(&voters)
    );
    output::done(flags.output.output, &shown, &sentence)
}
