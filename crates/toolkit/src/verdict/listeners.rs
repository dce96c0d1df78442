//! Finds the brokers that lack a listener of the others, or that advertise another one's address.
//!
//! A client reaches every broker by the name of the listener at which it came in. A broker without
//! that name is not refused, because adding or removing a listener passes through this state. It is
//! an error only while clients use the listener.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use tidelog_client::Admin;
use tidelog_client::admin::Route;
use tidelog_client::admin::v1::{DescribeBrokerRequest, DescribeClusterResponse};

use super::{Figures, HealthFinding, Severity};
use crate::FindingKind;

/// Timeout for asking one broker.
const TIMEOUT: Duration = Duration::from_secs(1);
const MAX_CONCURRENT_REQUESTS: usize = 16;

/// The open connections of each listener, by broker id and listener name.
pub type Listeners = BTreeMap<u32, BTreeMap<String, u64>>;

/// Asks the brokers that have given their figures. One that reports no listeners is left out.
pub async fn describe(admin: &Admin, cluster: &DescribeClusterResponse, figures: &Figures) -> Listeners {
    let admin = admin.clone().timeout(TIMEOUT);
    let mut requests = Vec::new();
    for broker in cluster
        .brokers
        .iter()
        .filter(|broker| figures.contains_key(&broker.broker_id))
    {
        let (admin, broker) = (admin.clone(), broker.clone());
        requests.push(async move {
            let own = admin
                .call(Route::Broker(&broker.address), DescribeBrokerRequest {})
                .await
                .ok()?
                .listener_connections;
            (!own.is_empty()).then_some((broker.broker_id, own))
        });
    }
    let answers = futures::stream::iter(requests).buffer_unordered(MAX_CONCURRENT_REQUESTS);
    answers.filter_map(futures::future::ready).collect().await
}

/// Returns a finding for each listener that a live broker lacks.
pub fn findings(cluster: &DescribeClusterResponse, listeners: &Listeners) -> Vec<HealthFinding> {
    if cluster
        .answered_by
        .as_ref()
        .is_some_and(|standing| standing.stale)
    {
        return Vec::new();
    }
    let unreachable = cluster
        .brokers
        .iter()
        .filter(|broker| broker.alive && broker.address.is_empty());
    let mut found: Vec<_> = unreachable
        .map(|broker| missing(broker.broker_id, "the listener that this client uses", true))
        .collect();
    found.extend(shared_addresses(cluster));
    let names: BTreeSet<_> = listeners.values().flat_map(BTreeMap::keys).collect();
    for name in names {
        let is_used = listeners
            .values()
            .any(|own| own.get(name).is_some_and(|open| *open > 0));
        let lacking = listeners.iter().filter(|(_, own)| !own.contains_key(name));
        found.extend(lacking.map(|(id, _)| missing(*id, &format!("the listener {name:?}"), is_used)));
    }
    found
}

/// Returns a finding for each live broker that advertises the address of an earlier one.
fn shared_addresses(cluster: &DescribeClusterResponse) -> impl Iterator<Item = HealthFinding> {
    let mut owners = BTreeMap::new();
    let live = cluster
        .brokers
        .iter()
        .filter(|broker| broker.alive && !broker.address.is_empty());
    live.filter_map(move |broker| {
        let (id, address) = (broker.broker_id, &broker.address);
        let first = owners.insert(address, id)?;
        let brief = format!("brokers {first} and {id} both advertise {address}");
        let title = format!("Brokers {first} and {id} both advertise {address}");
        let effect = "Clients reach only one of them, and cannot use the partitions that the other leads.";
        let action = "Give each broker its own advertised address, and restart the broker that you change.";
        Some(
            HealthFinding::warning(FindingKind::ListenerMissing, title, effect, action)
                .error(brief)
                .of_broker(id),
        )
    })
}

fn missing(broker: u32, listener: &str, is_used: bool) -> HealthFinding {
    let (severity, effect) = if is_used {
        (
            Severity::Error,
            "Clients of that listener cannot read or write the partitions that this broker leads.",
        )
    } else {
        (
            Severity::Warning,
            "No client uses that listener at the moment. Future clients of that listener will not be able \
             to reach this broker.",
        )
    };
    let title = format!("Broker {broker} lacks {listener}");
    let action = "Configure the same listener names on all brokers, and restart the brokers that you change.";
    HealthFinding {
        severity,
        broker: Some(broker),
        brief: format!("broker {broker} lacks {listener} (all brokers need the same listener names)"),
        ..HealthFinding::warning(FindingKind::ListenerMissing, title, effect, action)
    }
}
