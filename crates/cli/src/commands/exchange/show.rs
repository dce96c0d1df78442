//! `tidelog exchange list`, `describe` and `route`

use anyhow::Result;
use clap::Args;
use tidelog_client::Arguments;
use tidelog_client::admin::Argument;
use tidelog_client::admin::v1::list_bindings_request::End;
use tidelog_toolkit::admin::ExchangesExt as _;
use tidelog_toolkit::exchanges::{binding_json, exchange_json, parse_argument, route_json};
use tidelog_types::plural;

use super::{CommonFlags, tables};
use crate::output::{self, Columns};
use crate::report;

/// Flags of `tidelog exchange describe`.
#[derive(Debug, Args)]
pub(crate) struct DescribeFlags {
    /// Exchange name
    exchange: String,
    #[command(flatten)]
    common: CommonFlags,
}

/// Flags of `tidelog exchange route`.
#[derive(Debug, Args)]
pub(crate) struct RouteFlags {
    /// Exchange name; '' or amq.default is the default exchange, whose keys are queue names
    exchange: String,
    /// The message's routing key; at an SNS topic, its body
    key: Option<String>,
    /// A header of the message, as NAME=TEXT or NAME:=JSON; repeatable
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = parse_argument)]
    header: Vec<(String, Argument)>,
    #[command(flatten)]
    common: CommonFlags,
}

pub(super) async fn list(flags: &CommonFlags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let all = flags.scope.routing(&admin).tools().list_exchanges().await?;
    let shown: Vec<_> = all.iter().map(exchange_json).collect();
    output::show(flags.output.output, &shown, |wide| tables::exchanges(&all, wide))
}

pub(super) async fn describe(flags: &DescribeFlags) -> Result<()> {
    let (common, name) = (&flags.common, flags.exchange.as_str());
    let admin = common.connect.admin().await?;
    let routing = common.scope.routing(&admin);
    let exchange = common
        .scope
        .found(&admin, name, routing.tools().describe_exchange(name).await)
        .await?;
    let bindings = routing.tools().bindings(End::Exchange(name.to_owned())).await?;
    let mut shown = exchange_json(&exchange);
    shown["bindings"] = bindings.iter().map(binding_json).collect();
    output::show_all(common.output.output, &shown, |wide| {
        let mut all = vec![tables::exchanges(std::slice::from_ref(&exchange), wide)];
        all.extend((!bindings.is_empty()).then(|| tables::bindings(&bindings, wide)));
        all
    })?;
    if exchange.exchange().texts().contains_key("Policy") {
        tables::report_access_policy("topic");
    }
    let hidden = exchange.binding_count.saturating_sub(bindings.len() as u64);
    if hidden > 0 {
        report!(
            "tidelog: the list lacks {}; each needs describe on its destination",
            plural(hidden, "binding")
        );
    }
    Ok(())
}

pub(super) async fn route(flags: &RouteFlags) -> Result<()> {
    let (common, name) = (&flags.common, flags.exchange.as_str());
    let headers: Arguments = flags.header.iter().cloned().collect();
    let (admin, key) = (
        common.connect.admin().await?,
        flags.key.as_deref().unwrap_or_default(),
    );
    let result = common.scope.routing(&admin).route(name, key, &headers).await;
    let route = common.scope.found(&admin, name, result).await?;
    output::show(common.output.output, &route_json(&route), |_| {
        let mut columns = Columns::new(&["QUEUE", "KIND"]);
        for queue in &route.queues {
            columns.row(tables::destination(queue));
        }
        columns
    })?;
    if route.others > 0 {
        report!(
            "tidelog: the message would reach {} too",
            plural(route.others, "unlisted queue")
        );
    } else if route.queues.is_empty() {
        report!("tidelog: no queue would get the message");
    }
    Ok(())
}
