//! `tidelog acl refused`

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::Result;
use futures::StreamExt as _;
use serde::Serialize;
use tidelog_client::admin::Route;
use tidelog_client::admin::v1::{MissingRight, RefusedRequest};
use tidelog_toolkit::admin::{AdminExt as _, non_empty};
use tidelog_types::shell::{ShellWord, is_plain};
use tidelog_types::{AclOperation, UserName};

use super::common::CommonFlags;
use crate::output::{self, Columns, moment, or_dash};
use crate::staleness::refuse_stale;

const MAX_CONCURRENT_REQUESTS: usize = 16;

/// One kind of refusal, summed over all brokers.
#[derive(Debug, Serialize)]
struct ShownRefusal {
    user: Option<String>,
    operation: String,
    resource: String,
    host: Option<IpAddr>,
    client_id: String,
    count: u64,
    last: String,
    brokers: Vec<u32>,
    /// `None` if the caller must log in first.
    command: Option<String>,
}

/// Runs the command. If a live broker does not respond, it prints the others' refusals and fails.
pub(super) async fn run(flags: &CommonFlags) -> Result<()> {
    let admin = flags.connect.admin().await?;
    let users = admin
        .tools()
        .list_users()
        .await?
        .into_iter()
        .map(|user| user.user)
        .collect();
    let cluster = admin.tools().describe_cluster().await?;
    let live = cluster.brokers.iter().filter(|broker| broker.alive);
    let requests = live.map(async |broker| {
        (
            broker.broker_id,
            admin
                .call(Route::Broker(&broker.address), RefusedRequest {})
                .await,
        )
    });
    let responses: Vec<_> = futures::stream::iter(requests)
        .buffered(MAX_CONCURRENT_REQUESTS)
        .collect()
        .await;
    let (mut rights, mut failure) = (Vec::new(), None);
    for (broker, response) in responses {
        match response {
            Ok(found) => rights.extend(found.rights.into_iter().map(|right| (broker, right))),
            Err(error) => {
                failure =
                    Some(error.context(format!("cannot list the requests that broker {broker} denied")));
            }
        }
    }
    let shown = summed(rights, &users);
    output::show(flags.format(), &shown, |wide| columns(&shown, wide))?;
    for broker in cluster.brokers.iter().filter(|broker| !broker.alive) {
        crate::report!(
            "warning: broker {} is down, so the requests that it refused are not listed",
            broker.broker_id
        );
    }
    refuse_stale(cluster.answered_by.as_ref())?;
    failure.map_or(Ok(()), |error| Err(error.into()))
}

fn summed(rights: Vec<(u32, MissingRight)>, users: &BTreeSet<String>) -> Vec<ShownRefusal> {
    let mut kinds: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (broker, right) in rights {
        // A newer broker may know more operations.
        let operation = AclOperation::from_code(right.operation);
        let kind = (
            non_empty(right.user),
            right.resource,
            operation,
            right.host.parse::<IpAddr>().ok(),
            right.client_id,
        );
        kinds
            .entry(kind)
            .or_default()
            .push((broker, right.count, right.last_ms));
    }
    let shown = kinds
        .into_iter()
        .map(|((user, resource, operation, host, client_id), tallies)| {
            let operation = operation.map_or_else(|| "unknown".to_owned(), |known| known.to_string());
            ShownRefusal {
                command: user
                    .as_ref()
                    .map(|user| command(user, users.contains(user), &operation, &resource)),
                count: tallies.iter().map(|(_, count, _)| count).sum(),
                last: moment(
                    tallies
                        .iter()
                        .map(|(.., last_ms)| *last_ms)
                        .max()
                        .unwrap_or_default(),
                ),
                brokers: tallies.iter().map(|(broker, ..)| *broker).collect(),
                user,
                operation,
                resource,
                host,
                client_id,
            }
        });
    shown.collect()
}

/// Returns the next command towards a right. A refused client chooses the names, so an unusual name
/// becomes a placeholder. Pasted as it is, it could run code or widen the rule.
fn command(user: &str, user_exists: bool, operation: &str, resource: &str) -> String {
    if !user_exists && UserName::local(user).is_ok() {
        return format!("tidelog user create {user} --no-password");
    }
    let user = ShellWord(user);
    // Only a subscription asks for a pattern. In another call, the star is part of a subject.
    let argument = match (resource.split_once(':'), resource.strip_suffix('*')) {
        (Some(("topic", _)), Some(prefix)) if operation == "describe" && is_plain(prefix) => {
            format!("'{resource}'")
        }
        (Some((kind, name)), _) if !is_plain(name) => format!("{kind}:NAME"),
        _ => resource.to_owned(),
    };
    // A secure broker refuses a client's first call, which only looks its group or topic up.
    match (operation, resource.split_once(':')) {
        ("describe", Some(("group", _))) => {
            format!(
                "tidelog acl add {user} read {argument}  # describe is enough if the client does not join \
                 the group"
            )
        }
        ("describe", Some(("topic", _))) => {
            format!("tidelog acl add {user} describe {argument}  # read to consume, write to produce")
        }
        _ => format!("tidelog acl add {user} {operation} {argument}"),
    }
}

fn columns(refusals: &[ShownRefusal], wide: bool) -> Columns {
    let mut names = vec!["USER", "OPERATION", "RESOURCE", "HOST", "COUNT"];
    if wide {
        names.extend(["CLIENT-ID", "BROKERS", "LAST"]);
    }
    names.push("REMEDY");
    let mut columns = Columns::new(&names);
    for refusal in refusals {
        let mut cells = vec![
            or_dash(refusal.user.as_ref()),
            refusal.operation.clone(),
            refusal.resource.clone(),
            or_dash(refusal.host),
            refusal.count.to_string(),
        ];
        if wide {
            cells.extend([
                refusal.client_id.clone(),
                output::join(&refusal.brokers),
                refusal.last.clone(),
            ]);
        }
        let log_in = || format!("client {:?} must log in", refusal.client_id);
        cells.push(refusal.command.clone().unwrap_or_else(log_in));
        columns.row(cells);
    }
    columns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_that_cannot_find_its_coordinator_is_advised_to_read() {
        let advice = command("ada", true, "describe", "group:g");
        assert!(
            advice.starts_with("tidelog acl add ada read group:g  # describe"),
            "{advice}"
        );
    }

    #[test]
    fn suggested_command_never_repeats_unusual_name() {
        for (resource, argument) in [
            ("topic:orders", "topic:orders"),
            ("topic:eu-*", "topic:NAME"),
            ("cluster", "cluster"),
            ("group:*", "group:NAME"),
            ("group:a'; id #", "group:NAME"),
        ] {
            let expected = format!("tidelog acl add ada read {argument}");
            assert_eq!(command("ada", true, "read", resource), expected);
        }
        assert!(command("ada", true, "describe", "topic:eu-*").contains(" 'topic:eu-*' "));
        assert!(command("ada", false, "read", "cluster").starts_with("tidelog user create ada"));
    }
}
