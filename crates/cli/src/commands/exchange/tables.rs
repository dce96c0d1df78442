//! Tables of exchanges, bindings, declarations and consumers.

use tidelog_client::admin::v1::{DescribeDeclaredQueueResponse, ExchangeDescription};
use tidelog_client::{Destination, ExchangeBinding};
use tidelog_toolkit::admin::arguments_of;
use tidelog_toolkit::exchanges::arguments_text;

use crate::output::{Columns, or_dash, unless_empty};
use crate::report;

pub(super) fn exchanges(all: &[ExchangeDescription], wide: bool) -> Columns {
    let mut names = vec!["EXCHANGE", "TYPE", "BINDINGS", "FLAGS", "ALTERNATE"];
    let has_arguments = all.iter().any(|one| !one.exchange().texts().is_empty());
    let has_policy = all.iter().any(|one| one.policy.is_some());
    names.extend(has_arguments.then_some("ARGUMENTS"));
    names.extend(has_policy.then_some("POLICY"));
    names.extend(wide.then_some("CREATOR"));
    let mut columns = Columns::new(&names);
    for one in all {
        let exchange = one.exchange();
        let mut row = vec![
            exchange.name.clone(),
            exchange.kind.clone(),
            one.binding_count.to_string(),
            flags(&[
                ("durable", exchange.durable),
                ("auto-delete", exchange.auto_delete),
                ("internal", exchange.internal),
            ]),
            or_dash(exchange.alternate.as_ref()),
        ];
        let arguments: Vec<_> = exchange
            .texts()
            .iter()
            .map(|(name, text)| format!("{name}={text}"))
            .collect();
        row.extend(has_arguments.then(|| unless_empty(&arguments.join(" "))));
        row.extend(has_policy.then(|| or_dash(one.policy.as_ref())));
        row.extend(wide.then(|| or_dash(one.creator.as_ref())));
        columns.row(row);
    }
    columns
}

pub(crate) fn bindings(all: &[ExchangeBinding], wide: bool) -> Columns {
    let mut names = vec!["EXCHANGE", "KEY", "DESTINATION", "KIND", "ARGUMENTS"];
    names.extend(wide.then_some("CREATOR"));
    let mut columns = Columns::new(&names);
    for one in all {
        let mut row = vec![one.source.clone(), unless_empty(&one.key)];
        row.extend(destination(&one.destination));
        row.push(unless_empty(&arguments_text(&one.arguments)));
        row.extend(wide.then(|| or_dash(one.creator.as_ref())));
        columns.row(row);
    }
    columns
}

/// Returns a destination's name and kind.
pub(super) fn destination(destination: &Destination) -> [String; 2] {
    match destination {
        Destination::Queue(name) => [name.clone(), "queue".to_owned()],
        Destination::Exchange(name) => [name.clone(), "exchange".to_owned()],
        Destination::ExclusiveQueue { name, broker_id } => {
            [or_dash(name.as_ref()), format!("exclusive@broker-{broker_id}")]
        }
    }
}

/// Returns the tables of a queue's declaration and consumers, as far as it has any.
pub(crate) fn queue_use(queue: &DescribeDeclaredQueueResponse) -> Vec<Columns> {
    let mut tables = Vec::new();
    if let Some(declared) = &queue.declaration {
        let mut columns = Columns::new(&["DECLARED-AS", "VHOST", "FLAGS", "ARGUMENTS"]);
        columns.row([
            declared.name.clone(),
            queue.vhost.clone(),
            flags(&[
                ("durable", declared.durable),
                ("auto-delete", declared.auto_delete),
            ]),
            unless_empty(&arguments_text(&arguments_of(&declared.arguments))),
        ]);
        tables.push(columns);
    }
    if !queue.consumers.is_empty() {
        let mut columns = Columns::new(&["AMQP-CONSUMER", "BROKER", "USER", "STATE"]);
        for one in &queue.consumers {
            let state = flags(&[
                ("active", one.active),
                ("waiting", !one.active),
                ("exclusive", one.exclusive),
            ]);
            columns.row([
                one.tag.clone(),
                one.broker_id.to_string(),
                or_dash(one.user.as_ref()),
                state,
            ]);
        }
        tables.push(columns);
    }
    tables
}

/// Warns that the access policy of an SQS queue or an SNS topic is not evaluated.
pub(crate) fn report_access_policy(owner: &str) {
    report!(
        "tidelog: the {owner}'s IAM Policy is only stored, and neither grants nor limits anything; \
         `tidelog acl list` shows the rights"
    );
}

fn flags(all: &[(&str, bool)]) -> String {
    let set = all.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name);
    unless_empty(&set.collect::<Vec<_>>().join(","))
}
