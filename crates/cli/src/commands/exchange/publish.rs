//! `tidelog exchange publish`

use std::io::{self, Read as _};

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::json;
use tidelog_client::admin::{Argument, v1};
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::{ExchangesExt as _, MAX_BODY_BYTES, encoded};
use tidelog_toolkit::exchanges::parse_argument;

use super::CommonFlags;
use crate::commands::{Effect, run_interruptible};
use crate::exit::{Exit, Failure};
use crate::{output, report};

/// Flags of `tidelog exchange publish`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Exchange name; '' or amq.default is the default exchange, whose keys are queue names
    exchange: String,
    /// The message, up to 3 MiB; by default all of standard input
    body: Option<String>,
    /// The message's routing key
    #[arg(short, long, value_name = "KEY")]
    key: Option<String>,
    /// A header of the message, as NAME=TEXT or NAME:=JSON; repeatable
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = parse_argument)]
    header: Vec<(String, Argument)>,
    /// A property: content_type, content_encoding, delivery_mode, priority, correlation_id,
    /// reply_to, expiration, message_id, timestamp, type or app_id; repeatable
    #[arg(short = 'P', long, value_name = "NAME=VALUE", value_parser = parse_argument)]
    property: Vec<(String, Argument)>,
    #[command(flatten)]
    common: CommonFlags,
}

pub(super) fn run(flags: &Flags) -> Result<()> {
    let mut body = flags.body.clone().unwrap_or_default().into_bytes();
    if flags.body.is_none() {
        // One more byte is enough for the client to refuse the message.
        let mut input = io::stdin().take(MAX_BODY_BYTES as u64 + 1);
        input
            .read_to_end(&mut body)
            .context("cannot read standard input")?;
    }
    let message = v1::PublishRequest {
        key: flags.key.clone().unwrap_or_default(),
        body: body.into(),
        headers: encoded(flags.header.iter().cloned().collect()),
        properties: encoded(flags.property.iter().cloned().collect()),
        ..Default::default()
    };
    run_interruptible(Effect::Changes, publish(flags, &message))
}

async fn publish(flags: &Flags, message: &v1::PublishRequest) -> Result<()> {
    let (common, name) = (&flags.common, flags.exchange.as_str());
    let admin = common.connect.admin().await?;
    let result = common.scope.routing(&admin).tools().publish(name, message).await;
    if result.as_ref().is_err_and(tidelog_client::Error::maybe_written) {
        report!("tidelog: warning: some queues may have the message anyway");
    }
    let is_routed = common.scope.found(&admin, name, result).await?;
    let full = Vhost::new(&common.scope.vhost).exchange(name);
    if !is_routed {
        let text = format!(
            "the message was dropped, because exchange {full} has no route for it; see `tidelog exchange describe`"
        );
        return Err(Failure::new(Exit::Failed, text).into());
    }
    let shown = json!({"name": full.as_str(), "routed": true});
    output::done(
        common.output.output,
        &shown,
        &format!("message published to exchange {full}"),
    )
}
