//! Chooses the queue behind a dead-letter exchange from which a command takes letters.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use tidelog_client::Admin;
use tidelog_client::admin::v1::{DeadLetterRoute, ParkingQueue};
use tidelog_cluster::queue::QueueSettings;
use tidelog_toolkit::admin::{AdminExt as _, non_empty};
use tidelog_types::{Printable, plural};

use super::name::QueueName;
use crate::output::{Columns, or_dash};
use crate::report;

/// The flag that names a parking queue.
#[derive(Debug, Args)]
pub(super) struct FromFlag {
    /// The queue in which the letters wait behind the dead-letter exchange; needed if that reaches
    /// several
    #[arg(long, value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    from: Option<String>,
}

/// The place of the letters that a command takes.
pub(super) struct Place {
    /// `None` means the queue itself and its dead-letter topic.
    pub(super) parking: Option<String>,
    /// The exchange behind which the command does not look.
    unvisited: Option<DeadLetterRoute>,
    drops_dead: bool,
}

impl FromFlag {
    /// Without the flag, takes the exchange's only queue if `is_obvious` agrees. Dead records in
    /// the queue itself go first.
    pub(super) async fn place(
        &self,
        admin: &Admin,
        queue: &QueueName,
        is_obvious: impl FnOnce(&ParkingQueue) -> bool,
    ) -> Place {
        let at = |parking| Place {
            parking,
            unvisited: None,
            drops_dead: false,
        };
        if let Some(name) = &self.from {
            return at(Some(queue.vhost.queue(name)));
        }
        // The command's own call reports an error.
        let Ok(details) = admin.tools().describe_queue(queue).await else {
            return at(None);
        };
        let has_no_dead = (details.summary().counts).is_some_and(|counts| counts.dead == 0);
        if let Some(route) = &details.dead_letter_route
            && let ([only], 0) = (route.queues.as_slice(), route.others)
            && has_no_dead
            && is_obvious(only)
        {
            return at(Some(only.name.clone()));
        }
        let configs = details.configs.into_iter();
        let configs = configs
            .filter(|one| !one.is_default)
            .map(|one| (one.name, one.value));
        Place {
            parking: None,
            drops_dead: QueueSettings::trusted(&configs.collect()).drops_dead,
            unvisited: details.dead_letter_route,
        }
    }
}

impl Place {
    /// Says where the letters are that the command has not seen.
    pub(super) fn report_rest(&self, queue: &str) {
        if self.drops_dead {
            report!(
                "tidelog: queue {} drops dead records, because it has no dead-letter topic or exchange; \
                 `tidelog queue describe` counts them",
                Printable(queue)
            );
        }
        let Some(route) = &self.unvisited else {
            return;
        };
        let named = route.queues.iter().map(|one| match one.messages {
            Some(count) => format!("{} ({})", one.name, plural(count, "message")),
            None => one.name.clone(),
        });
        let mut queues: Vec<_> = named.collect();
        queues.extend((route.others > 0).then(|| plural(route.others, "unlisted queue")));
        let exchange = non_empty(&route.exchange)
            .map_or_else(|| "an exchange".to_owned(), |name| format!("exchange {name}"));
        let end = if queues.is_empty() {
            "no known queue; a letter without a route stays as dead".to_owned()
        } else {
            format!("{}; name one with --from", queues.join(", "))
        };
        let text = format!("queue {queue} sends its dead letters to {exchange}, which reaches {end}");
        report!("tidelog: {}", Printable(&text));
    }
}

/// Returns a row for each queue that the dead letters can reach.
pub(super) fn table(route: &DeadLetterRoute) -> Columns {
    let mut columns = Columns::new(&["DEAD-LETTERS-VIA", "REACH-QUEUE", "MESSAGES", "WORKERS"]);
    let (exchange, dash) = (or_dash(non_empty(&route.exchange)), || "-".to_owned());
    for one in &route.queues {
        let workers = one.worker_count.to_string();
        columns.row([exchange.clone(), one.name.clone(), or_dash(one.messages), workers]);
    }
    if route.others > 0 {
        columns.row([exchange, format!("({} more)", route.others), dash(), dash()]);
    } else if route.queues.is_empty() {
        columns.row([exchange, "(none known)".to_owned(), dash(), dash()]);
    }
    columns
}
