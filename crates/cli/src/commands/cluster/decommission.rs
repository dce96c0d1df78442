//! `tidelog cluster decommission`

use anyhow::{Context, Result, bail};
use clap::Args;
use serde::Serialize;
use tidelog_client::Admin;
use tidelog_cluster::balance::{BrokerState, Goal};
use tidelog_toolkit::admin::{AdminExt as _, cancellation};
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
    let (mut plan, mut voters) = (plan_for(&survey, leaving)?, voters_for(&survey, leaving));
    if flags.output.output != OutputFormat::Json {
        plan.print()?;
        if voters != survey.chosen_voters() {
            crate::report!("the metadata voters become {}", join(&voters));
        }
    }
    warn(&admin, &survey, &voters).await;
    let names = confirm::several("broker", &leaving.iter().map(u32::to_string).collect::<Vec<_>>());
    let mut sentence = "nothing was changed (dry run)".to_owned();
    if !flags.dry_run {
        confirm::ask(flags.confirm, &format!("Remove {names} permanently?"))?;
        (plan, voters) = match mark(&admin, leaving).await {
            Ok(marked) => marked,
            Err(error) => {
                for broker in leaving.iter().filter(|broker| !is_retiring(&survey, **broker)) {
                    admin
                        .tools()
                        .set_retiring(*broker, false)
                        .await
                        .with_context(|| format!("{error:#}"))?;
                }
                return Err(error);
            }
        };
        plan.start(&admin).await.with_context(|| {
            format!("the removal of {names} is incomplete, until you run this command again or with --undo")
        })?;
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

fn is_retiring(survey: &Survey, id: u32) -> bool {
    let mut brokers = survey.newest.brokers.iter();
    brokers.any(|broker| broker.broker_id == id && broker.retirement.is_some())
}

fn voters_for(survey: &Survey, leaving: &[u32]) -> Vec<u32> {
    let chosen = survey.chosen_voters();
    if chosen.iter().any(|voter| leaving.contains(voter)) {
        plan::voters(survey, leaving)
    } else {
        chosen
    }
}

/// Warns of what the cluster loses with these brokers.
async fn warn(admin: &Admin, survey: &Survey, voters: &[u32]) {
    let before = survey.chosen_voters().len();
    if voters.len() < before {
        crate::report!(
            "tidelog: warning: with {} in place of {before}, fewer brokers may fail; once you have added a broker, \
             choose more with `tidelog cluster voters`",
            plural(voters.len(), "voter")
        );
    }
    if let Ok(deleted) = admin.list_deleted_topics().await
        && let Some(first) = deleted.first()
    {
        crate::report!(
            "tidelog: warning: deleted topics such as {} do not move, and may lose replicas or delay the removal; \
             first restore those that you need",
            first.name
        );
    }
}

/// Marks the brokers as retiring, and hands their votes on. Returns the moves that empty them, and
/// the voters.
async fn mark(admin: &Admin, leaving: &[u32]) -> Result<(Plan, Vec<u32>)> {
    for broker in leaving {
        admin.tools().set_retiring(*broker, true).await?;
    }
    // Topics may have been created on these brokers meanwhile. From now on none is.
    let survey = plan::survey(admin).await?;
    let (plan, voters) = (plan_for(&survey, leaving)?, voters_for(&survey, leaving));
    if voters != survey.chosen_voters() {
        admin.tools().set_voters(&voters).await?;
    }
    Ok((plan, voters))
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
    if let Some(broker) = flags.brokers.iter().find(|broker| !is_retiring(survey, **broker)) {
        bail!("broker {broker} is not retiring, so there is nothing to undo; see `tidelog cluster moves`");
    }
    let away = survey.newest.placements.iter().filter(|one| {
        let is_leaving = |broker: &u32| one.from.contains(broker) && !one.to.contains(broker);
        flags.brokers.iter().any(is_leaving)
    });
    let moves: Vec<_> = away.map(|one| cancellation(&one.topic, one.partition)).collect();
    let cancelled = plural(cancel_all(admin, &moves).await?, "move");
    // This comes last, so that an interrupted command can be repeated.
    for broker in &flags.brokers {
        admin.tools().set_retiring(*broker, false).await?;
    }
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
