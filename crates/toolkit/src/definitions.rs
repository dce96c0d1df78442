//! Vhosts and their contents in RabbitMQ's format, for the export of definitions and for the
//! management API.
//!
//! - `entries`: the JSON of each kind
//! - `names`: finds the vhost of a name, and the name within that
//! - `topology`: reads the lists

mod entries;
mod names;
mod topology;

use std::collections::BTreeSet;

use serde::Serialize;
use tidelog_client::{Admin, Result};

pub use self::entries::{BindingEntry, DestinationKind, ExchangeEntry, PolicyEntry, PolicyRule, QueueEntry};
pub use self::names::{Names, ROOT};
pub use self::topology::{Topology, policies};

/// The version that clients see, because they choose features by it.
pub const RABBITMQ_VERSION: &str = "4.2.0";
pub const PRODUCT: &str = "Tidelog";
/// Begins the names that only brokers give.
const RESERVED: &str = "amq.";

/// An export, which RabbitMQ and `tidelog exchange import` both read. It has no users.
#[derive(Debug, Serialize)]
pub struct Definitions {
    rabbit_version: &'static str,
    rabbitmq_version: &'static str,
    product_name: &'static str,
    #[serde(flatten)]
    extent: Extent,
    queues: Vec<QueueEntry>,
    exchanges: Vec<ExchangeEntry>,
    bindings: Vec<BindingEntry>,
    policies: Vec<PolicyEntry>,
    parameters: Vec<Parameter>,
    /// A sentence for each thing that the format cannot hold, or the caller may not see whole.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub omitted: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "rabbitmq_definition_format", rename_all = "snake_case")]
enum Extent {
    Cluster { vhosts: Vec<VhostEntry> },
    SingleVirtualHost { original_vhost_name: String },
}

/// The form in which an export has an operator's policy.
#[derive(Debug, Serialize)]
struct Parameter {
    #[serde(skip_serializing_if = "String::is_empty")]
    vhost: String,
    component: &'static str,
    name: String,
    value: PolicyRule,
}

#[derive(Debug, Serialize)]
struct VhostEntry {
    name: String,
}

impl Definitions {
    /// Exports what the caller may describe, of one vhost or of all.
    pub async fn export(admin: &Admin, vhost: Option<&str>) -> Result<Self> {
        let topology = Topology::read(admin, vhost).await?;
        let mut exchanges = topology.exchanges();
        exchanges.retain(|one| !one.is_built_in());
        let mut all = Self {
            rabbit_version: RABBITMQ_VERSION,
            rabbitmq_version: RABBITMQ_VERSION,
            product_name: PRODUCT,
            extent: match vhost {
                Some(name) => Extent::SingleVirtualHost {
                    original_vhost_name: name.to_owned(),
                },
                None => Extent::Cluster {
                    vhosts: topology
                        .vhosts()
                        .map(|name| VhostEntry {
                            name: name.to_owned(),
                        })
                        .collect(),
                },
            },
            queues: Vec::new(),
            exchanges,
            bindings: Vec::new(),
            policies: Vec::new(),
            parameters: Vec::new(),
            omitted: Vec::new(),
        };
        let topics = topology.sns_topics.iter();
        all.omitted
            .extend(topics.map(|name| {
                format!("the SNS topic {name:?} is left out, because RabbitMQ has no such type")
            }));
        all.add_queues(&topology);
        all.add_bindings(topology.bindings().await?);
        all.add_policies(topology.policies);
        if vhost.is_some() {
            all.forget_vhost();
        }
        Ok(all)
    }

    /// Returns the number of its entries of all kinds.
    pub fn entry_count(&self) -> usize {
        let policies = self.policies.len() + self.parameters.len();
        self.queues.len() + self.exchanges.len() + self.bindings.len() + policies + self.omitted.len()
    }

    fn add_queues(&mut self, topology: &Topology) {
        for queue in &topology.queues {
            let entry = topology.names.queue(queue);
            if queue.configs_hidden {
                self.omitted.push(format!(
                    "the queue {:?} is left out, because its arguments need the right describe-configs",
                    queue.name
                ));
            } else if !entry.name.starts_with(RESERVED) {
                self.queues.push(entry);
            }
        }
    }

    /// Keeps the bindings whose ends are in the export, because RabbitMQ refuses any other.
    fn add_bindings(&mut self, bindings: Vec<BindingEntry>) {
        let queues = self
            .queues
            .iter()
            .map(|one| (DestinationKind::Queue, &one.vhost, &one.name));
        let exchanges = self
            .exchanges
            .iter()
            .map(|one| (DestinationKind::Exchange, &one.vhost, &one.name));
        let known: BTreeSet<_> = queues.chain(exchanges).collect();
        for one in bindings {
            let has = |kind: DestinationKind, name: &String| {
                name.starts_with(RESERVED) || known.contains(&(kind, &one.vhost, name))
            };
            if one.destination_type == DestinationKind::Queue && one.destination.starts_with(RESERVED) {
                continue;
            }
            if has(DestinationKind::Exchange, &one.source) && has(one.destination_type, &one.destination) {
                self.bindings.push(one);
            } else {
                self.omitted.push(format!(
                    "the binding from {:?} to {:?} is left out, because the export does not have both in \
                     the vhost {:?}",
                    one.source, one.destination, one.vhost
                ));
            }
        }
    }

    fn add_policies(&mut self, policies: Vec<PolicyEntry>) {
        for one in policies {
            if one.is_operator {
                self.parameters.push(Parameter {
                    vhost: one.vhost,
                    component: "operator_policy",
                    name: one.name,
                    value: one.rule,
                });
            } else {
                self.policies.push(one);
            }
        }
    }

    /// The export of one vhost can be imported under another name.
    fn forget_vhost(&mut self) {
        let queues = self.queues.iter_mut().map(|one| &mut one.vhost);
        queues
            .chain(self.exchanges.iter_mut().map(|one| &mut one.vhost))
            .chain(self.bindings.iter_mut().map(|one| &mut one.vhost))
            .chain(self.policies.iter_mut().map(|one| &mut one.vhost))
            .chain(self.parameters.iter_mut().map(|one| &mut one.vhost))
            .for_each(String::clear);
    }
}
