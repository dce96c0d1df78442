//! Names the bindings that a change of the rules concerns.

use tidelog_cluster::ClusterImage;
use tidelog_cluster::routing::Destination;
use tidelog_cluster::security::SecurityImage;
use tidelog_cluster::subscription::{Status, status};
use tidelog_fair::Pacer;
use tidelog_types::plural;

use crate::service::Caller;

const MAX_WARNINGS: usize = 100;

/// Returns a sentence for each binding whose creator has lost a right, or is no longer denied.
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
        let can_stop = stamp.subscriber.is_some();
        let effect = match [before, &after.security].map(|rules| status(after, rules, binding, stamp)) {
            [old, new] if old == new => continue,
            [_, Status::Denied] if can_stop => {
                "is stopped, and gets no messages. It goes on if the deny is removed, or another user binds it"
            }
            [Status::Denied, _] if can_stop => "gets messages again",
            [_, Status::Denied] => "goes on, because it is older than feature level 6. Unbind it to end it",
            [Status::Allowed, Status::Lapsed] => {
                "goes on, although that user has lost its right. Unbind it to end it"
            }
            _ => continue,
        };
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
                "user {user}'s binding of exchange \"{}\" to {to} with the key {:?} {effect}",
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
