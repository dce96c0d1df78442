//! `tidelog exchange create` and `delete`

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::json;
use tidelog_client::{Admin, Error, Exchange};
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::ExchangesExt as _;

use super::{CommonFlags, VhostFlag};
use crate::commands::delete::DeleteFlags;
use crate::commands::each::Undo;
use crate::commands::{Effect, run_interruptible};
use crate::exit::{Exit, Failure};
use crate::output;

/// Flags of `tidelog exchange create`.
#[derive(Debug, Args)]
pub(crate) struct CreateFlags {
    /// Exchange name
    exchange: String,
    /// Exchange type
    #[arg(short = 't', long = "type", value_name = "TYPE", default_value = "direct")]
    #[arg(value_parser = ["direct", "fanout", "topic", "headers", "x-consistent-hash"])]
    kind: String,
    /// Hold each message back for the milliseconds in its header x-delay
    #[arg(long)]
    delayed: bool,
    /// For x-consistent-hash: hash this header in place of the routing key
    #[arg(long, value_name = "NAME")]
    hash_header: Option<String>,
    /// The exchange that takes the messages which match no binding
    #[arg(long, value_name = "EXCHANGE")]
    alternate: Option<String>,
    /// Delete the exchange with its last binding
    #[arg(long)]
    auto_delete: bool,
    /// Refuse publishers; only other exchanges and dead letters reach it
    #[arg(long)]
    internal: bool,
    /// Match clients that declare it as not durable; it still survives restarts
    #[arg(long)]
    transient: bool,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog exchange delete`.
#[derive(Debug, Args)]
pub(crate) struct DeleteExchangeFlags {
    /// Exchanges to delete
    #[arg(required = true)]
    exchanges: Vec<String>,
    /// Refuse an exchange that has bindings
    #[arg(long)]
    if_unused: bool,
    #[command(flatten)]
    scope: VhostFlag,
    #[command(flatten)]
    delete: DeleteFlags,
}

pub(super) async fn create(flags: &CreateFlags) -> Result<()> {
    let mut exchange = Exchange::new(&flags.exchange, &flags.kind);
    exchange.durable = !flags.transient;
    exchange.auto_delete = flags.auto_delete;
    exchange.internal = flags.internal;
    exchange.alternate.clone_from(&flags.alternate);
    if let Some(header) = &flags.hash_header {
        ensure!(
            flags.kind == "x-consistent-hash",
            Failure::new(Exit::Usage, "--hash-header needs --type x-consistent-hash")
        );
        exchange
            .arguments
            .insert("hash-header".to_owned(), header.clone());
    }
    if flags.delayed {
        exchange
            .arguments
            .insert("x-delayed-type".to_owned(), flags.kind.clone());
        "x-delayed-message".clone_into(&mut exchange.kind);
    }
    let common = &flags.common;
    let admin = common.connect.admin().await?;
    common.scope.routing(&admin).declare(&exchange).await?;
    let name = Vhost::new(&common.scope.vhost).exchange(&flags.exchange);
    let sentence = format!("{} exchange {name} declared", flags.kind);
    output::done(common.output.output, &json!({"name": name.as_str()}), &sentence)
}

pub(super) fn delete(flags: &DeleteExchangeFlags) -> Result<()> {
    flags.delete.confirm(
        "exchange",
        &flags.exchanges,
        "all attached bindings and delayed messages",
    )?;
    let one = async |admin: &Admin, name: &str| delete_one(flags, admin, name).await;
    run_interruptible(
        Effect::Changes,
        flags.delete.run("exchange", &flags.exchanges, one),
    )
}

async fn delete_one(flags: &DeleteExchangeFlags, admin: &Admin, name: &str) -> Result<Option<Undo>> {
    let routing = flags.scope.routing(admin);
    // Deleting a missing exchange succeeds at the brokers, which would hide a misspelt name.
    let described = routing.tools().describe_exchange(name).await;
    if !described.as_ref().is_err_and(Error::is_denied) {
        flags.scope.found(admin, name, described).await?;
    }
    routing.tools().delete_exchange(name, flags.if_unused).await?;
    Ok(None)
}
