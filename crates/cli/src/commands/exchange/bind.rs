//! `tidelog exchange bind` and `unbind`

use anyhow::Result;
use clap::Args;
use tidelog_client::admin::Argument;
use tidelog_client::admin::v1::list_bindings_request::End;
use tidelog_client::{Destination, ExchangeBinding};
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::ExchangesExt as _;
use tidelog_toolkit::exchanges::{binding_json, parse_argument};

use super::{CommonFlags, tables};
use crate::exit::{Exit, Failure};
use crate::output;

/// Flags that name one binding.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The exchange from which the messages come
    exchange: String,
    /// The queue that gets them, or with --to-exchange the exchange
    destination: String,
    /// The routing key; at a topic exchange, * is one word and # any number
    #[arg(short, long, value_name = "KEY")]
    key: Option<String>,
    /// For a headers exchange: NAME=TEXT, NAME:=JSON, or x-match=any; repeatable
    #[arg(short = 'H', long, alias = "argument", value_name = "NAME=VALUE", value_parser = parse_argument)]
    header: Vec<(String, Argument)>,
    /// The destination is an exchange
    #[arg(long)]
    to_exchange: bool,
    #[command(flatten)]
    common: CommonFlags,
}

impl Flags {
    fn binding(&self) -> ExchangeBinding {
        let destination = if self.to_exchange {
            Destination::Exchange(self.destination.clone())
        } else {
            Destination::Queue(self.destination.clone())
        };
        let mut binding =
            ExchangeBinding::new(&self.exchange, destination, self.key.clone().unwrap_or_default());
        binding.arguments = self.header.iter().cloned().collect();
        binding
    }

    fn listed(&self) -> ExchangeBinding {
        listed(&Vhost::new(&self.common.scope.vhost), self.binding())
    }

    fn done(&self, verb: &str) -> Result<()> {
        let binding = self.listed();
        let [name, kind] = tables::destination(&binding.destination);
        let sentence = format!("{kind} {name} {verb} exchange {}", binding.source);
        output::done(self.common.output.output, &binding_json(&binding), &sentence)
    }
}

/// Returns a binding with the cluster's names, as lists have it.
pub(super) fn listed(vhost: &Vhost, mut binding: ExchangeBinding) -> ExchangeBinding {
    binding.source = vhost.exchange(&binding.source).to_string();
    match &mut binding.destination {
        Destination::Queue(name) => *name = String::from(vhost.queue(name).as_str()),
        Destination::Exchange(name) => *name = vhost.exchange(name).to_string(),
        Destination::ExclusiveQueue { .. } => {}
    }
    binding
}

pub(super) async fn bind(flags: &Flags) -> Result<()> {
    let (admin, scope) = (flags.common.connect.admin().await?, &flags.common.scope);
    let binding = flags.binding();
    scope.routing(&admin).bind(&binding).await?;
    flags.done("bound to")
}

pub(super) async fn unbind(flags: &Flags) -> Result<()> {
    let (admin, scope) = (flags.common.connect.admin().await?, &flags.common.scope);
    let (routing, name, wanted) = (scope.routing(&admin), flags.exchange.as_str(), flags.listed());
    // Removing a missing binding succeeds at the brokers, which would hide a misspelt key.
    let source = scope
        .found(&admin, name, routing.tools().describe_exchange(name).await)
        .await?;
    let visible = routing.tools().bindings(End::Exchange(name.to_owned())).await?;
    let is_wanted = |one: &ExchangeBinding| {
        let is_alike =
            source.exchange().kind == "sns" || (one.key == wanted.key && one.arguments == wanted.arguments);
        one.destination == wanted.destination && is_alike
    };
    if source.binding_count == visible.len() as u64 && !visible.iter().any(is_wanted) {
        let text = format!(
            "exchange {name:?} has no binding with this destination, key and headers; see `tidelog exchange \
             describe`"
        );
        return Err(Failure::new(Exit::NotFound, text).into());
    }
    routing.tools().unbind(&flags.binding()).await?;
    flags.done("unbound from")
}
