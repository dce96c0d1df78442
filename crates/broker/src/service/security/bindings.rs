//! Names the bindings that a change of the rules concerns.

use tidelog_cluster::ClusterImage;
use tidelog_cluster::routing::Destination;
use tidelog_cluster::security::SecurityImage;
use tidelog_cluster::subscription::{Status, status};
use tidelog_fair::Pacer;
use tidelog_types::plural;

use crate::service::Caller;

const MAX_WARNINGS: usize = 100;

/// Returns a sentence for each binding whose creator has lost a right.
pub(super) async fn warnings(caller: &Caller, before: &SecurityImage, after: &ClusterImage) -> Vec<String> {
    let (mut warnings, mut others, mut pacer) = (Vec::new(), 0_usize, Pacer::start());
    for (binding, stamp) in after.routing.bindings() {
        pacer.pause().await;
        let Some(user) = stamp
            .creator
            .as_ref()
            .filter(|user| caller.applies_rules_to(user))
        else {
            continue;
        };
        let [old, new] = [before, &after.security].map(|rules| status(after, rules, binding, stamp));
        if old != Status::Allowed || new == Status::Allowed {
            continue;
        }
        let destination = match &binding.destination {
            Destination::Queue(id) => after
                .queues
                .get(id)
                .map(|queue| format!("queue \"{}\"", queue.name)),
            Destination::Exchange(name) => Some(format!("exchange \"{name}\"")),
            Destination::Memory(_) => None,
        };
        match destination {
            Some(to) if warnings.len() < MAX_WARNINGS => warnings.push(format!(
                "user {user}'s binding of exchange \"{}\" to {to} with the key {:?} goes on, although that user \
                 has lost its right. Unbind it if no other user reads there",
                binding.source, binding.key
            )),
            Some(_) => others += 1,
            None => {}
        }
    }
    warnings.extend(
        (others > 0).then(|| format!("the change concerns {} too", plural(others, "further binding"))),
    );
    if let Some(first) = warnings.first() {
        tracing::warn!(%caller, bindings = warnings.len().min(MAX_WARNINGS) + others, "{first}");
    }
    warnings
}
