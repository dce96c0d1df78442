//! `tidelog queue describe`

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use serde_json::Value;
use tidelog_client::admin::v1::list_bindings_request::End;
use tidelog_client::admin::v1::{DescribeDeclaredQueueResponse, DescribeQueueResponse, QueueConfig};
use tidelog_client::{Admin, ErrorKind, ExchangeBinding};
use tidelog_toolkit::admin::{AdminExt as _, ExchangesExt as _, non_empty};
use tidelog_toolkit::exchanges::{binding_json, queue_use_json};
use tidelog_toolkit::queue::json::ShownDescription;
use tidelog_toolkit::settings::shown_value;
use tidelog_types::setting::FlagForm;
use tidelog_types::setting::queue::{
    DEAD_LETTER_EXCHANGE, DELIVERY_LIMIT, HEADERS, LOCK_MS, ORDER, SETTINGS, SUBJECTS,
};

use super::name::QueueName;
use super::{cells, parking};
use crate::args::ConnectFlags;
use crate::commands::exchange;
use crate::output::{self, Columns, OutputFlag, or_dash, unless_empty};
use crate::report;
use crate::suggest::for_queue;

/// Flags of `tidelog queue describe`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    queue: QueueName,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

#[derive(Serialize)]
struct ShownDetails<'a> {
    #[serde(flatten)]
    description: ShownDescription<'a>,
    #[serde(flatten)]
    queue_use: Value,
    bindings: Vec<Value>,
}

/// Runs the command.
pub(super) async fn run(flags: &Flags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let queue = &for_queue(
        &admin,
        &flags.queue,
        admin.tools().describe_queue(&flags.queue).await,
    )
    .await?;
    let summary = queue.summary();
    let (queue_use, bindings) = routing(&admin, &flags.queue).await;
    let shown = ShownDetails {
        description: ShownDescription::new(queue),
        queue_use: queue_use_json(&queue_use),
        bindings: bindings.iter().map(binding_json).collect(),
    };
    output::show_all(flags.output.output, &shown, |wide| {
        let mut rates = Columns::new(&cells::RATES);
        rates.row(cells::rates(summary.rates));
        let mut tables = vec![
            cells::summaries(&[(summary, None)], &[], wide),
            head(queue),
            rates,
        ];
        tables.extend(queue.dead_letter_route.as_ref().map(parking::table));
        tables.extend((!queue.dropped.is_empty()).then(|| drops(queue)));
        // A single partition would repeat the summary.
        tables.extend((wide || queue.partitions.len() > 1).then(|| partitions(queue)));
        tables.extend((!queue.workers.is_empty()).then(|| workers(queue)));
        tables.extend(exchange::tables::queue_use(&queue_use));
        tables.extend((!bindings.is_empty()).then(|| exchange::tables::bindings(&bindings, wide)));
        tables.extend((!queue.configs.is_empty()).then(|| settings(queue, &queue_use, wide)));
        tables
    })?;
    cells::report_hindrance(summary);
    if queue.has_access_policy {
        exchange::tables::report_access_policy("queue");
    }
    Ok(())
}

/// Returns the queue's part in AMQP's routing. With an older broker, a cluster cannot have any.
async fn routing(admin: &Admin, queue: &str) -> (DescribeDeclaredQueueResponse, Vec<ExchangeBinding>) {
    let all = admin.exchanges("/");
    let found = futures::future::try_join(
        all.tools().queue_use(queue),
        all.tools().bindings(End::Queue(queue.to_owned())),
    )
    .await;
    if let Err(error) = &found
        && error.kind() != ErrorKind::Unsupported
    {
        report!("tidelog: warning: cannot list the queue's bindings and AMQP consumers: {error}");
    }
    found.unwrap_or_default()
}

/// Returns the rules by which the queue chooses records, and gives up on them.
fn head(details: &DescribeQueueResponse) -> Columns {
    let summary = details.summary();
    let config = |name: &str| details.configs.iter().find(|config| config.name == name);
    let value = |name: &str| or_dash(config(name).and_then(as_flag).map(|(_, value)| value));
    let filter = config(SUBJECTS).zip(config(HEADERS)).map(|(subjects, headers)| {
        match (subjects.value.as_str(), headers.value.as_str()) {
            ("", "") => "none".to_owned(),
            (one, "") | ("", one) => one.to_owned(),
            (subjects, headers) => format!("{subjects} with {headers}"),
        }
    });
    let mut cells = vec![
        ("FILTER", or_dash(filter)),
        ("ORDER", value(ORDER)),
        ("ATTEMPTS", value(DELIVERY_LIMIT)),
    ];
    let cell = |name, text: &String| Some((name, non_empty(text)?.clone()));
    cells.extend(cell("DEAD-LETTERS", &summary.dead_letter_topic));
    let exchange = config(DEAD_LETTER_EXCHANGE).filter(|config| !config.value.is_empty());
    cells.extend(exchange.map(|config| ("DEAD-LETTER-EXCHANGE", config.value.clone())));
    cells.extend(cell("POLICY", &summary.policy));
    cells.extend(cell("OPERATOR-POLICY", &summary.operator_policy));
    cells.extend(cell("OWNER", &details.owner));
    if !details.source_queues.is_empty() {
        cells.push(("HOLDS-DEAD-LETTERS-OF", details.source_queues.join(",")));
    }
    let (names, row): (Vec<_>, Vec<_>) = cells.into_iter().unzip();
    let mut columns = Columns::new(&names);
    columns.row(row);
    columns
}

fn partitions(queue: &DescribeQueueResponse) -> Columns {
    let is_held_up = queue
        .partitions
        .iter()
        .any(|partition| partition.hindrance.is_some());
    let mut names = vec![
        "TOPIC",
        "PARTITION",
        "START",
        "END",
        "AVAILABLE",
        "ACQUIRED",
        "DELAYED",
        "DEAD",
    ];
    names.extend(is_held_up.then_some("HELD-UP"));
    let mut columns = Columns::new(&names);
    for partition in &queue.partitions {
        let mut row = vec![
            partition.topic.clone(),
            partition.partition.to_string(),
            or_dash(partition.start_offset),
            or_dash(partition.high_watermark),
        ];
        row.extend(cells::counts(
            queue
                .summary()
                .counts
                .and(Some(partition.counts.unwrap_or_default())),
        ));
        let kind = partition.hindrance.as_ref().map(|hindrance| &hindrance.kind);
        row.extend(is_held_up.then(|| or_dash(kind)));
        columns.row(row);
    }
    columns
}

fn drops(details: &DescribeQueueResponse) -> Columns {
    let mut columns = Columns::new(&["REASON", "DROPPED"]);
    for (reason, records) in &details.dropped {
        columns.row([reason.clone(), records.to_string()]);
    }
    columns
}

fn workers(queue: &DescribeQueueResponse) -> Columns {
    let mut columns = Columns::new(&["WORKER", "SESSIONS", "ACQUIRED", "STATE"]);
    for worker in &queue.workers {
        let name = unless_empty(&worker.name);
        let state = if worker.drained {
            "drained for the last attempt of a record that may crash workers"
        } else {
            "active"
        };
        let (sessions, acquired) = (worker.sessions.to_string(), worker.acquired.to_string());
        columns.row([name, sessions, acquired, state.to_owned()]);
    }
    columns
}

/// Returns the settings by their flags. Unless the table is wide, a config without a flag appears
/// only if the queue sets it.
fn settings(
    details: &DescribeQueueResponse,
    queue_use: &DescribeDeclaredQueueResponse,
    wide: bool,
) -> Columns {
    let serves_amqp = queue_use.declaration.is_some() || !queue_use.consumers.is_empty();
    let mut names = vec!["SETTING", "VALUE", "SOURCE"];
    names.extend(wide.then_some("CONFIG"));
    let mut columns = Columns::new(&names);
    let mut rows = Vec::new();
    for config in &details.configs {
        let (flag, value) = match as_flag(config) {
            Some((flag, value)) if serves_amqp && config.name == LOCK_MS => {
                (flag, format!("no limit over AMQP, otherwise {value}"))
            }
            Some(cells) => cells,
            None if config.is_default && !wide => continue,
            None => ("--config".to_owned(), format!("{}={}", config.name, config.value)),
        };
        let source = match non_empty(&config.policy) {
            Some(policy) => format!("policy {policy}"),
            None if config.is_default => "default".to_owned(),
            None => "queue".to_owned(),
        };
        let mut row = vec![flag, value, source];
        row.extend(wide.then(|| config.name.clone()));
        rows.push(row);
    }
    rows.sort();
    for row in rows {
        columns.row(row);
    }
    columns
}

/// Returns the flag that sets a config, and the flag's value.
fn as_flag(config: &QueueConfig) -> Option<(String, String)> {
    let setting = SETTINGS.get(&config.name)?;
    let option = setting.option?;
    let value = match option.form {
        FlagForm::Value(_) if config.value.is_empty() => "none".to_owned(),
        FlagForm::Value(_) => shown_value(setting.kind, &config.value),
        FlagForm::Switch(..) if config.value.eq_ignore_ascii_case("true") => "yes".to_owned(),
        FlagForm::Switch(..) => "no".to_owned(),
    };
    Some((format!("--{}", option.flag), value))
}
