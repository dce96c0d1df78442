//! Decides when a client may learn that its change of the routing is done (A3).
//!
//! Every unfenced broker must have applied the change, so that the client's next publish follows it
//! anywhere. A fenced broker serves again only once it has applied its unfencing, which comes
//! later. One that is cut off routes by old bindings until its session ends.
//!
//! A sick broker need not answer. Each broker routes only under a [`Lease`], for which it compares
//! its metadata with that of others. So once all others have a change, the sick one either gets it
//! too, or stops routing.

use std::collections::BTreeMap;
use std::time::Duration;

use tidelog_types::BrokerId;
use tidelog_types::mutant::{self, Mutant};

use crate::image::{ClusterImage, MetadataIndex};
use crate::level::SIXTH;

/// Time for which a comparison with other brokers allows routing, from its request on.
pub const LEASE: Duration = Duration::from_millis(500);
/// Time after which another broker's lease has ended, even if its clock is slow.
pub const LEASE_WAIT: Duration = Duration::from_millis(550);

/// Smaller clusters mark no broker as sick.
fn has_leases(image: &ClusterImage) -> bool {
    image.feature_level >= SIXTH && image.brokers.len() >= 3
}

/// For each other broker, a time at which it had no metadata that this one lacks.
#[derive(Debug, Clone, Default)]
pub struct Lease(BTreeMap<BrokerId, Duration>);

impl Lease {
    /// Returns the brokers to ask for their applied index.
    pub fn sources(image: &ClusterImage, local: BrokerId) -> impl Iterator<Item = BrokerId> {
        let all = image.brokers.values().take_while(|_| has_leases(image));
        all.filter(move |other| !other.fenced && other.id != local)
            .map(|other| other.id)
    }

    /// Records that this broker has applied the index with which `source` answered.
    pub fn note(&mut self, source: BrokerId, asked_at: Duration) {
        let known = self.0.entry(source).or_default();
        *known = asked_at.max(*known);
    }

    /// True if a message that had arrived by this time may be routed. Half of the sources must
    /// agree, because some may be cut off together with this broker.
    pub fn covers(&self, image: &ClusterImage, local: BrokerId, arrival: Duration) -> bool {
        let votes = Self::sources(image, local).map(|source| match self.0.get(&source) {
            Some(asked_at) if arrival < *asked_at + LEASE => 1,
            _ => -1,
        });
        votes.sum::<i32>() >= 0 || mutant::is_on(Mutant::RouteWithoutLease)
    }
}

/// For each broker, an index without which it routes nothing.
#[derive(Debug, Clone, Default)]
pub struct Spread(BTreeMap<BrokerId, MetadataIndex>);

impl Spread {
    pub fn note(&mut self, broker: BrokerId, applied: MetadataIndex) {
        let known = self.0.entry(broker).or_default();
        *known = applied.max(*known);
    }

    /// Returns the unfenced brokers that may lack the change at `index`.
    pub fn lagging(&self, image: &ClusterImage, index: MetadataIndex) -> Vec<BrokerId> {
        let unfenced = image.brokers.keys().copied().filter(|id| image.is_unfenced(*id));
        unfenced
            .filter(|id| self.0.get(id).copied().unwrap_or_default() < index)
            .collect()
    }

    /// Returns the sick broker, if no other may lack the change at `index`. After [`LEASE_WAIT`],
    /// it can be noted as having that.
    pub fn straggler(&self, image: &ClusterImage, index: MetadataIndex) -> Option<BrokerId> {
        let (sick, _) = image
            .sick_broker()
            .filter(|_| has_leases(image) && image.index >= index)?;
        (self.lagging(image, index) == [sick]).then_some(sick)
    }

    /// True if the broker with this image may confirm the change at `index`.
    pub fn may_confirm(&self, image: &ClusterImage, index: MetadataIndex) -> bool {
        image.index >= index && (self.lagging(image, index).is_empty() || mutant::is_on(Mutant::BindOkEarly))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{image, incarnation};

    #[test]
    fn lease_needs_half_of_the_others_and_counts_from_the_request() {
        let all = [1, 2, 3, 4, 5].map(|id| (incarnation(id, 1), false));
        let covers = |lease: &Lease, brokers: usize, arrival| {
            let mut image = ClusterImage::clone(&image(9, &all[..brokers]));
            image.feature_level = SIXTH;
            lease.covers(&image, all[0].0.broker, arrival)
        };
        let mut lease = Lease::default();
        assert!(covers(&lease, 2, LEASE) && !covers(&lease, 3, LEASE));
        lease.note(all[1].0.broker, LEASE);
        assert!(covers(&lease, 3, LEASE) && !covers(&lease, 5, LEASE) && !covers(&lease, 3, 2 * LEASE));
    }

    #[test]
    fn confirmation_waits_until_each_broker_applies_or_is_fenced() {
        let (one, two, index) = (incarnation(1, 1), incarnation(2, 2), MetadataIndex(9));
        let at = |index: u64, is_fenced: bool| image(index, &[(one, false), (two, is_fenced)]);
        let mut spread = Spread::default();
        spread.note(one.broker, index);
        assert!(!spread.may_confirm(&at(9, false), index));
        assert!(spread.may_confirm(&at(10, true), index));
        assert!(
            !spread.may_confirm(&at(8, true), index),
            "an older image may lack an unfencing"
        );
        spread.note(two.broker, index);
        spread.note(two.broker, MetadataIndex(3));
        assert!(spread.may_confirm(&at(9, false), index));
    }
}
