//! `tidelog exchange`

mod bind;
mod export;
mod import;
mod manage;
mod publish;
mod show;
pub(super) mod tables;

use anyhow::Result;
use clap::{Args, Subcommand};
use tidelog_client::admin::Exchanges;
use tidelog_client::{Admin, ErrorCode};
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::ExchangesExt as _;

use super::{Effect, run_interruptible};
use crate::args::ConnectFlags;
use crate::exit::{Exit, Failure};
use crate::output::OutputFlag;
use crate::suggest::{LOOKUP_TIMEOUT, hint};

/// `tidelog exchange …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List exchanges; a built-in one appears while it has bindings
    List(CommonFlags),
    /// Show an exchange's settings and bindings
    Describe(show::DescribeFlags),
    /// Create an exchange, unless it exists with these settings
    Create(manage::CreateFlags),
    /// Delete exchanges with their bindings; asks for confirmation on a terminal
    Delete(manage::DeleteExchangeFlags),
    /// Bind a queue, or another exchange, to an exchange
    Bind(bind::Flags),
    /// Remove a binding; takes the same arguments as `exchange bind`
    Unbind(bind::Flags),
    /// Show the queues that a message would reach, without sending it
    Route(show::RouteFlags),
    /// Publish one message, and fail if it reaches no queue
    Publish(publish::Flags),
    /// Import RabbitMQ's definitions; shows a plan and applies it, after confirmation on a terminal
    Import(import::Flags),
    /// Print queues, exchanges, bindings and policies as RabbitMQ's definitions
    Export(export::Flags),
}

/// The flag that selects a vhost.
#[derive(Debug, Args)]
struct VhostFlag {
    /// Virtual host of the names; / reaches the others by their prefixes, as in shop.orders
    #[arg(long, value_name = "VHOST", default_value = "/")]
    vhost: String,
}

/// The flags of most exchange commands.
#[derive(Debug, Args)]
pub(crate) struct CommonFlags {
    #[command(flatten)]
    scope: VhostFlag,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    use Effect::{Changes, Reads};
    match command {
        Command::List(flags) => run_interruptible(Reads, show::list(flags)),
        Command::Describe(flags) => run_interruptible(Reads, show::describe(flags)),
        Command::Route(flags) => run_interruptible(Reads, show::route(flags)),
        Command::Publish(flags) => publish::run(flags),
        Command::Create(flags) => run_interruptible(Changes, manage::create(flags)),
        Command::Delete(flags) => manage::delete(flags),
        Command::Bind(flags) => run_interruptible(Changes, bind::bind(flags)),
        Command::Unbind(flags) => run_interruptible(Changes, bind::unbind(flags)),
        Command::Import(flags) => import::run(flags),
        Command::Export(flags) => run_interruptible(Reads, export::run(flags)),
    }
}

impl VhostFlag {
    fn routing(&self, admin: &Admin) -> Exchanges {
        admin.exchanges(&self.vhost)
    }

    /// Suggests a similar name if the exchange does not exist.
    async fn found<T>(&self, admin: &Admin, name: &str, result: tidelog_client::Result<T>) -> Result<T> {
        match result {
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => {
                let routing = self.routing(&admin.clone().timeout(LOOKUP_TIMEOUT));
                let (all, vhost) = (
                    routing.tools().list_exchanges().await.unwrap_or_default(),
                    Vhost::new(&self.vhost),
                );
                let names = all.iter().map(|one| vhost.local(&one.exchange().name));
                let advice = hint(name, names, "tidelog exchange list");
                Err(Failure::new(Exit::NotFound, format!("{}; {advice}", error.message())).into())
            }
            result => Ok(result?),
        }
    }
}
