//! `tidelog exchange import`. It only adds, so it can be repeated.
//!
//! - `file`: reads RabbitMQ's definitions
//! - `plan`: the steps, and the cluster's contents that they depend on
//! - `topology`, `policies`, `users`, `permissions`: plan the parts of the file
//! - `root`: gives the vhost `/` a prefix of its own
//! - `expression`: RabbitMQ's regular expressions
//! - `existing`: finds the steps that would change nothing
//! - `apply`: makes the changes

mod apply;
mod existing;
mod expression;
mod file;
mod permissions;
mod plan;
mod policies;
mod root;
#[cfg(test)]
mod tests;
mod topology;
mod users;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use tidelog_types::plural;

use self::file::Definitions;
use self::plan::{Inventory, Plan};
use self::root::Choice;
use self::users::Passwords;
use crate::args::ConnectFlags;
use crate::commands::confirm::{self, ConfirmFlag};
use crate::commands::{Effect, run_interruptible};
use crate::encoding::read_text;
use crate::output::{self, OutputFlag, OutputFormat};
use crate::report;

/// Maximum size of each file, in bytes.
const MAX_INPUT_BYTES: usize = 256 * 1024 * 1024;

/// Flags of `tidelog exchange import`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The JSON of `rabbitmqctl export_definitions` or the management page; - for standard input
    file: PathBuf,
    /// Import only this virtual host; the export of a single one goes into it
    #[arg(long, value_name = "VHOST")]
    vhost: Option<String>,
    /// Lines of USER:PASSWORD for new users; the others keep their passwords
    #[arg(long, value_name = "FILE")]
    passwords: Option<PathBuf>,
    /// Give new users new passwords, which are printed once, instead of their old ones
    #[arg(long)]
    new_passwords: bool,
    /// Give the file's rights also to existing users of the same names, who keep their passwords
    #[arg(long)]
    same_users: bool,
    /// The vhost that takes the place of /, also for its users [default: root if needed, otherwise
    /// /]
    #[arg(long, value_name = "VHOST")]
    root_vhost: Option<String>,
    /// Also import permissions that allow more here than in RabbitMQ, such as .* in the vhost /
    #[arg(long)]
    widen_rights: bool,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
pub(super) fn run(flags: &Flags) -> Result<()> {
    let text = read_text(&flags.file, MAX_INPUT_BYTES)?;
    let file = Definitions::parse(&text, flags.vhost.as_deref())
        .with_context(|| format!("nothing was imported from {}", flags.file.display()))?;
    let given = match &flags.passwords {
        Some(path) => users::passwords(&read_text(path, MAX_INPUT_BYTES)?, &file)
            .with_context(|| format!("nothing was imported, because of {}", path.display()))?,
        None => BTreeMap::new(),
    };
    let passwords = Passwords {
        given,
        are_new: flags.new_passwords,
        are_same_users: flags.same_users,
    };
    let effect = if flags.dry_run {
        Effect::Reads
    } else {
        Effect::Changes
    };
    run_interruptible(effect, import(flags, file, &passwords))
}

async fn import(flags: &Flags, mut file: Definitions, passwords: &Passwords) -> Result<()> {
    let (admin, is_json) = (
        flags.connect.admin().await?,
        flags.output.output == OutputFormat::Json,
    );
    let cluster = Inventory::fetch(&admin, &file).await?;
    let rights = (flags.root_vhost.as_deref(), flags.widen_rights);
    let mut plan = make_plan(&mut file, &cluster, passwords, rights)?;
    existing::mark(&admin, &cluster, &mut plan).await?;
    if !is_json {
        plan.table().print()?;
    }
    if let Some(root) = &file.root {
        report!(
            "the vhost / is imported as '{root}'. The file's users still connect to /; other users must connect \
             to '{root}', or get it by `tidelog user root-vhost`"
        );
    }
    if !flags.dry_run {
        let count = plan.change_count();
        if count > 0 {
            confirm::ask(flags.confirm, &format!("Import {}?", plural(count, "item")))?;
        }
        plan = apply::run(&admin, &plan, is_json).await?;
    } else if is_json {
        plan.steps.iter().try_for_each(output::json_line)?;
    }
    for step in plan.omissions() {
        report!("left out: {}: {}", step.subject, step.detail);
    }
    let (summary, left_out) = (summary(&plan, flags.dry_run), plan.omissions().count());
    if left_out > 0 {
        bail!("{summary}, and {left_out} left out; the import can be repeated");
    }
    report!("{summary}");
    Ok(())
}

fn summary(plan: &Plan, is_dry_run: bool) -> String {
    let count = plan.change_count();
    let (items, kept) = (
        plural(count, "item"),
        plan.steps.len() - plan.omissions().count() - count,
    );
    if is_dry_run {
        format!("dry run, so nothing was changed: {items} would be imported, {kept} already present")
    } else if count == 0 {
        format!("nothing was changed: {} already present", plural(kept, "item"))
    } else {
        format!("the plan was applied: {items} imported, {kept} already present")
    }
}

fn make_plan(
    file: &mut Definitions,
    cluster: &Inventory,
    passwords: &Passwords,
    (root, may_widen): (Option<&str>, bool),
) -> Result<Plan> {
    let unnamed = if may_widen {
        Choice::Widen
    } else {
        Choice::AsNeeded
    };
    let choice = root.map_or(unnamed, Choice::Named);
    root::settle(file, cluster, choice).context("nothing was imported")?;
    let mut plan = Plan::new(file.only.clone());
    topology::add_exchanges(&mut plan, file, cluster);
    policies::add(&mut plan, file, cluster);
    topology::add_queues(&mut plan, file, cluster);
    topology::add_bindings(&mut plan, file, cluster);
    topology::add_parameters(&mut plan, file);
    users::add(&mut plan, file, cluster, passwords);
    root::add(&mut plan, file, cluster, choice);
    permissions::add(&mut plan, file, cluster, (may_widen, passwords.are_same_users));
    Ok(plan)
}
