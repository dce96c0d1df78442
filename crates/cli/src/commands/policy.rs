//! `tidelog policy`

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use tidelog_client::Admin;
use tidelog_client::admin::Argument;
use tidelog_client::admin::v1::Policy;
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::{ExchangesExt as _, arguments_of, new_policy};
use tidelog_toolkit::exchanges::{arguments_text, parse_argument, policy_json};

use super::delete::DeleteFlags;
use super::each::Undo;
use super::{Effect, run_interruptible};
use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::{self, Columns, OutputFlag, or_dash, unless_empty};
use crate::suggest::hint;

/// `tidelog policy …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List policies; the vhost / lists those of all vhosts
    List(CommonFlags),
    /// Add or replace a policy; it applies at once, also to the messages that already wait
    Set(SetFlags),
    /// Delete policies; asks for confirmation on a terminal
    Delete(DeletePolicyFlags),
}

/// The flags of `tidelog policy list` and `set`.
#[derive(Debug, Args)]
pub(crate) struct CommonFlags {
    /// Virtual host of the policies
    #[arg(long, value_name = "VHOST", default_value = "/")]
    vhost: String,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Flags of `tidelog policy set`.
#[derive(Debug, Args)]
pub(crate) struct SetFlags {
    /// Policy name
    policy: String,
    /// A regular expression for the names within the vhost; it may match anywhere in a name
    pattern: String,
    /// RabbitMQ's keys, as KEY=TEXT, or as KEY:=NUMBER
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = parse_argument)]
    definition: Vec<(String, Argument)>,
    /// The things to which it applies
    #[arg(long, value_name = "KIND", default_value = "all")]
    #[arg(value_parser = ["all", "queues", "classic_queues", "quorum_queues", "streams", "exchanges"])]
    apply_to: String,
    /// Rank among the policies that match a name; only the highest applies
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
    /// Set an operator's policy, which applies beside the ordinary one and caps it
    #[arg(long)]
    operator: bool,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog policy delete`.
#[derive(Debug, Args)]
pub(crate) struct DeletePolicyFlags {
    /// Policies to delete
    #[arg(required = true)]
    policies: Vec<String>,
    /// They are an operator's policies
    #[arg(long)]
    operator: bool,
    /// Virtual host of the policies
    #[arg(long, value_name = "VHOST", default_value = "/")]
    vhost: String,
    #[command(flatten)]
    delete: DeleteFlags,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::List(flags) => run_interruptible(Effect::Reads, list(flags)),
        Command::Set(flags) => run_interruptible(Effect::Changes, set(flags)),
        Command::Delete(flags) => {
            let (all, belongings) = (
                &flags.policies,
                "the limits and dead-letter exchanges that it gives",
            );
            flags.delete.confirm("policy", all, belongings)?;
            let one = async |admin: &Admin, name: &str| delete(flags, admin, name).await;
            run_interruptible(Effect::Changes, flags.delete.run("policy", all, one))
        }
    }
}

async fn list(flags: &CommonFlags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let all = admin.exchanges(&flags.vhost).tools().policies().await?;
    let shown: Vec<_> = all.iter().map(policy_json).collect();
    output::show(flags.output.output, &shown, |wide| table(&all, wide))
}

fn table(all: &[Policy], wide: bool) -> Columns {
    let mut names = vec![
        "POLICY",
        "VHOST",
        "LAYER",
        "PATTERN",
        "APPLIES-TO",
        "PRIORITY",
        "DEFINITION",
    ];
    names.extend(wide.then_some("OWNER"));
    let mut columns = Columns::new(&names);
    for one in all {
        let mut row = vec![
            one.name.clone(),
            one.vhost.clone(),
            if one.operator { "operator" } else { "ordinary" }.to_owned(),
            unless_empty(&one.pattern),
            one.apply_to.clone(),
            one.priority.to_string(),
            arguments_text(&arguments_of(&one.definition)),
        ];
        row.extend(wide.then(|| or_dash(one.owner.as_ref())));
        columns.row(row);
    }
    columns
}

async fn set(flags: &SetFlags) -> Result<()> {
    let mut policy = new_policy(
        &flags.policy,
        &flags.pattern,
        flags.definition.iter().cloned().collect(),
    );
    policy.apply_to.clone_from(&flags.apply_to);
    (policy.priority, policy.operator) = (flags.priority, flags.operator);
    let common = &flags.common;
    let admin = common.connect.admin().await?;
    let (routing, vhost) = (admin.exchanges(&common.vhost), Vhost::new(&common.vhost));
    routing.tools().set_policy(&policy).await?;
    // The policy is set, so a failed look at the queues must not fail the command.
    let queues = routing.tools().list_queues().await.unwrap_or_default();
    let (own, others): (Vec<_>, Vec<_>) = queues
        .iter()
        .filter(|queue| queue.declaration.is_some())
        .partition(|queue| Vhost::new(&queue.vhost).prefix() == vhost.prefix());
    if let (true, Some(other)) = (own.is_empty(), others.first()) {
        crate::report!(
            "vhost '{vhost}' has no queue so far; for those of '{0}', pass --vhost {0}",
            other.vhost
        );
    }
    let shown = json!({"name": policy.name, "vhost": common.vhost});
    output::done(
        common.output.output,
        &shown,
        &format!("policy {} set", policy.name),
    )
}

async fn delete(flags: &DeletePolicyFlags, admin: &Admin, name: &str) -> Result<Option<Undo>> {
    let (routing, vhost) = (admin.exchanges(&flags.vhost), Vhost::new(&flags.vhost));
    // Deleting a missing policy succeeds at the brokers, which would hide a misspelt name.
    let mut known = routing.tools().policies().await?;
    known.retain(|one| one.operator == flags.operator && Vhost::new(&one.vhost).prefix() == vhost.prefix());
    routing.tools().delete_policy(name, flags.operator).await?;
    if known.iter().all(|one| one.name != name) {
        let advice = hint(
            name,
            known.iter().map(|one| one.name.as_str()),
            "tidelog policy list",
        );
        let text = format!("no policy '{name}' in vhost '{vhost}'; {advice}");
        return Err(Failure::new(Exit::NotFound, text).into());
    }
    Ok(None)
}
