//! Encodes a vhost's queues.

use tidelog_broker::service::exchanges::listing::{ListedQueue, MAX_PAGE};
use tidelog_broker::service::queues::figures::Figures;
use tidelog_cluster::queue::QueueImage;
use tidelog_cluster::routing::{Arguments, Value};
use tidelog_proto::v1;

use super::{arguments, encode};
use crate::page::Page;
use crate::queues::encode::{policy_name, rates};

pub(super) fn page(mut page: Page, found: &[ListedQueue]) -> v1::ListVhostQueuesResponse {
    let mut response = v1::ListVhostQueuesResponse::default();
    if page.fill(&mut response.queues, found.iter().map(queue)) || found.len() == MAX_PAGE {
        let last = response.queues.last();
        response.next_token = last.map_or_default(|last| last.name.clone());
    }
    response
}

pub(super) fn queue(one: &ListedQueue) -> v1::VhostQueue {
    let (declared, settings) = (one.queue.declaration(), &one.queue.settings);
    let mut declaration = declared.map(encode::declaration);
    if let Some(shown) = declaration.as_mut().filter(|_| !one.shows_configs) {
        shown.arguments.clear();
    }
    let kind = match (one.queue.is_stream(), settings.is_quorum) {
        (true, _) => "stream",
        (false, true) => "quorum",
        (false, false) => "classic",
    };
    let definition = one.shows_configs.then(|| policy_definition(&one.queue));
    v1::VhostQueue {
        name: one.queue.name.to_string(),
        vhost: declared.map_or_default(|own| own.vhost.as_str().to_owned()),
        declaration,
        kind: kind.to_owned(),
        consumer_count: one.consumers as u32,
        configs_hidden: !one.shows_configs,
        delivery_limit: settings
            .delivery_limit
            .filter(|_| one.shows_configs)
            .map(|deliveries| deliveries.saturating_sub(1)),
        figures: one.figures.and_then(figures),
        unavailable: matches!(one.figures, Some(Figures::Unavailable)),
        policy: policy_name(&one.queue, false),
        operator_policy: policy_name(&one.queue, true),
        policy_definition: arguments::encode(&definition.unwrap_or_default()),
    }
}

/// Merges the policies for display, with the keys that have no effect.
fn policy_definition(queue: &QueueImage) -> Arguments {
    let (policies, mut all) = (
        queue.extras.governance.iter().flat_map(|own| &own.policies),
        Arguments::new(),
    );
    for (key, value) in policies.flat_map(|policy| &policy.definition) {
        // A negative limit means none, and so is the highest.
        let is_higher = matches!((value, all.get(key)), (Value::Integer(new), Some(Value::Integer(old)))
            if new.cast_unsigned() > old.cast_unsigned());
        if !is_higher {
            all.insert(key.clone(), value.clone());
        }
    }
    all
}

fn figures(figures: Figures) -> Option<v1::VhostQueueFigures> {
    let Figures::Known {
        counts,
        total,
        recent,
    } = figures
    else {
        return None;
    };
    let rates = recent.as_ref().map_or_default(rates);
    Some(v1::VhostQueueFigures {
        available: counts.available,
        acquired: counts.acquired,
        delayed: counts.delayed,
        dead: counts.dead,
        incoming: total.incoming,
        delivered: total.deliveries,
        accepted: total.accepted,
        incoming_rate: rates.incoming,
        delivered_rate: rates.delivered,
        accepted_rate: rates.accepted,
    })
}
