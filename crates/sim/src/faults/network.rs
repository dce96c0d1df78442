//! Network faults: cuts between brokers or clients, and broken connections.

use tidelog_types::{BrokerId, TopicIdPartition};

use super::FaultStep;
use crate::broker::partition_of;
use crate::config::MEMBERS_GROUP;
use crate::context::SimEvent;
use crate::message::Site;
use crate::network::NetworkCut;
use crate::world::World;

impl World {
    fn cut_for_a_while(&mut self, cuts: Vec<NetworkCut>) {
        for cut in &cuts {
            self.context.network.cut(*cut, self.context.now);
        }
        let after = self.context.random.millis(200, 9000);
        self.context
            .later(after, SimEvent::FaultStep(FaultStep::Heal(cuts)));
    }

    /// Picks a random broker, with a bias towards leaders.
    pub(super) fn some_important_broker(&mut self) -> Option<BrokerId> {
        match self.context.random.below(3) {
            0 => self.some_broker(),
            1 => self.some_leader(),
            _ => self.metadata_leader(),
        }
    }

    fn others(&self, broker: BrokerId) -> impl Iterator<Item = BrokerId> + use<> {
        let brokers = self.context.config.broker_ids();
        brokers.filter(move |other| *other != broker)
    }

    /// Permanently prevents all other brokers from connecting to one broker. That broker can still
    /// connect to them.
    pub(crate) fn make_one_unreachable(&mut self) -> Option<BrokerId> {
        let broker = self.some_important_broker()?;
        for other in self.others(broker) {
            let now = self.context.now;
            self.context.network.cut(NetworkCut::Dials(other, broker), now);
        }
        Some(broker)
    }

    /// Temporarily prevents one or all of the other brokers from connecting to one broker. That
    /// broker can still connect to them.
    pub(super) fn cut_dials(&mut self) -> bool {
        let Some(broker) = self.some_important_broker() else {
            return false;
        };
        let mut others: Vec<_> = self.others(broker).collect();
        if self.context.random.per_mille(300) {
            others = self.context.random.pick(&others).into_iter().collect();
        }
        let cuts = others.into_iter().map(|other| NetworkCut::Dials(other, broker));
        self.cut_for_a_while(cuts.collect());
        true
    }

    pub(super) fn isolate(&mut self) -> bool {
        let Some(broker) = self.some_important_broker() else {
            return false;
        };
        let site = Site::Broker(broker);
        let mut others: Vec<_> = self.others(broker).map(Site::Broker).collect();
        if self.context.random.per_mille(400) {
            others.extend(self.clients.sites());
        }
        let one_way = self.context.random.below(5);
        let mut paths = Vec::new();
        for other in others {
            if one_way != 0 {
                paths.push(NetworkCut::Path(site, other));
            }
            if one_way != 1 {
                paths.push(NetworkCut::Path(other, site));
            }
        }
        self.cut_for_a_while(paths);
        true
    }

    fn two_brokers(&mut self) -> (Site, Site) {
        let count = u64::from(self.context.config.brokers);
        let one = self.context.random.below(count);
        let other = (one + 1 + self.context.random.below(count - 1)) % count;
        let site = |number: u64| Site::Broker(self.hosts[number as usize].broker);
        (site(one), site(other))
    }

    pub(super) fn cut(&mut self, both_ways: bool) -> bool {
        let (one, other) = self.two_brokers();
        let mut paths = vec![NetworkCut::Path(one, other)];
        if both_ways {
            paths.push(NetworkCut::Path(other, one));
        }
        self.cut_for_a_while(paths);
        true
    }

    pub(super) fn cut_client(&mut self) -> bool {
        let clients = self.clients.sites();
        let (Some(client), Some(broker)) = (self.context.random.pick(&clients), self.some_broker()) else {
            return false;
        };
        let broker = Site::Broker(broker);
        self.cut_for_a_while(vec![
            NetworkCut::Path(client, broker),
            NetworkCut::Path(broker, client),
        ]);
        true
    }

    /// Cuts only the link between a member and its coordinator.
    pub(super) fn cut_some_member(&mut self) -> Option<()> {
        let topic = self.context.config.offsets_topic;
        let id = TopicIdPartition {
            topic_id: topic.id,
            partition: partition_of(&MEMBERS_GROUP.parse().ok()?, topic.partitions),
        };
        let coordinator = self.newest_image()?.partition(id)?.leader?;
        let mut owners = self.clients.members();
        owners.retain(|member| !self.clients.owned_by(*member).is_empty());
        let member = self.context.random.pick(&owners)?;
        let (member, broker) = (Site::Client(member), Site::Broker(coordinator));
        let events = self.context.sever_between(broker, member);
        self.deliver_all(events);
        self.cut_for_a_while(vec![
            NetworkCut::Path(member, broker),
            NetworkCut::Path(broker, member),
        ]);
        Some(())
    }

    pub(super) fn sever(&mut self) -> bool {
        let (one, other) = self.two_brokers();
        let clients = self.clients.sites();
        let events = if self.context.random.per_mille(400) {
            self.context
                .random
                .pick(&clients)
                .map(|client| self.context.sever_between(one, client))
        } else {
            Some(self.context.sever_between(one, other))
        };
        let events = events.unwrap_or_default();
        let is_severed = !events.is_empty();
        self.deliver_all(events);
        is_severed
    }
}
