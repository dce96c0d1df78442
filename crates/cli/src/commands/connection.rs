//! `tidelog connection`

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use indicatif::BinaryBytes;
use tidelog_client::Admin;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_toolkit::units::rough_duration;
use tidelog_types::{ChannelListing, ConnectionListing, plural};

use super::confirm::{self, ConfirmFlag};
use super::{Effect, run_interruptible};
use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag, or_dash};
use crate::report;

/// `tidelog connection …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the connections of all protocols, with their users and traffic
    List(Flags),
    /// Close connections; their clients may connect again
    Close(CloseFlags),
}

/// Flags that select connections.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Only the connections of this user
    #[arg(long, value_name = "USER")]
    of: Option<String>,
    /// Only the connections of this protocol
    #[arg(long, value_parser = ["grpc", "kafka", "amqp", "sqs", "registry", "http"])]
    protocol: Option<String>,
    /// Only the connections whose client has this name
    #[arg(long, value_name = "NAME")]
    client: Option<String>,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Flags of `tidelog connection close`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").args(["ids", "of", "protocol", "client"]).required(true).multiple(true))]
pub(crate) struct CloseFlags {
    /// Ids from `tidelog connection list`
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    #[command(flatten)]
    confirm: ConfirmFlag,
    #[command(flatten)]
    selection: Flags,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::List(flags) => run_interruptible(Effect::Reads, async {
            let all = flags.select(&flags.connect.admin().await?).await?;
            output::show(flags.output.output, &all, |wide| table(&all, wide))
        }),
        Command::Close(flags) => run_interruptible(Effect::Changes, close(flags)),
    }
}

impl Flags {
    async fn select(&self, admin: &Admin) -> Result<Vec<ConnectionListing>> {
        let (mut all, lists) = (Vec::new(), admin.tools().list_connections().await?);
        let has_any = lists.values().any(Result::is_ok);
        for (broker, list) in lists {
            match list {
                Ok(list) => all.extend(list),
                Err(error) if has_any => {
                    report!("warning: the connections of broker {broker} are missing: {error}");
                }
                Err(error) => return Err(error.into()),
            }
        }
        all.retain(|one| {
            (self.of.is_none() || self.of == one.user)
                && self.protocol.as_ref().is_none_or(|own| *own == one.protocol)
                && self.client.as_ref().is_none_or(|own| *own == one.client)
        });
        Ok(all)
    }
}

async fn close(
    CloseFlags {
        ids,
        confirm,
        selection,
    }: &CloseFlags,
) -> Result<()> {
    let admin = selection.connect.admin().await?;
    let mut all = selection.select(&admin).await?;
    all.retain(|one| ids.is_empty() || ids.contains(&one.id));
    ensure!(
        !all.is_empty(),
        "no connection that you may see matches; see `tidelog connection list`"
    );
    confirm::ask(*confirm, &format!("Close {}?", plural(all.len(), "connection")))?;
    let ids: Vec<_> = all.iter().map(|one| one.id.clone()).collect();
    let closed = admin.tools().close_connections(&ids).await?;
    output::show(selection.output.output, &all, |wide| table(&all, wide))?;
    report!("{} closed", plural(closed, "connection"));
    Ok(())
}

/// Only the wide table has each channel.
fn table(all: &[ConnectionListing], wide: bool) -> Columns {
    let mut columns = Columns::new(&[
        "ID",
        "USER",
        "PROTOCOL",
        "CLIENT",
        "ADDRESS",
        "AGE",
        "RECEIVED",
        "SENT",
        "CHANNELS",
        "UNACKED/PREFETCH",
    ]);
    let channel = |own: &ChannelListing| {
        let number = if wide {
            format!("{}: ", own.number)
        } else {
            String::new()
        };
        format!(
            "{number}{}/{}",
            own.unacked,
            or_dash((own.prefetch > 0).then_some(own.prefetch))
        )
    };
    for one in all {
        let channels: Vec<_> = one
            .channels
            .iter()
            .take(if wide { usize::MAX } else { 1 })
            .map(channel)
            .collect();
        columns.row([
            one.id.clone(),
            or_dash(one.user.as_ref()),
            one.protocol.clone(),
            or_dash((!one.client.is_empty()).then_some(&one.client)),
            one.address.clone(),
            rough_duration(one.age_ms as i64),
            BinaryBytes(one.received_bytes).to_string(),
            BinaryBytes(one.sent_bytes).to_string(),
            or_dash((one.protocol == "amqp").then_some(one.channel_count)),
            or_dash((!channels.is_empty()).then(|| channels.join(", "))),
        ]);
    }
    columns
}
