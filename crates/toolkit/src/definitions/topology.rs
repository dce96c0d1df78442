//! Reads the queues, exchanges, bindings and policies of one vhost, or of all.

use std::collections::BTreeSet;

use tidelog_client::admin::Exchanges;
use tidelog_client::admin::v1::{ExchangeDescription, VhostQueue};
use tidelog_client::{Admin, Result};

use super::entries::{BindingEntry, ExchangeEntry, PolicyEntry};
use super::names::{Names, ROOT};
use crate::admin::ExchangesExt as _;

/// The things that the caller may describe. A list of `/` leaves out those of other vhosts.
pub struct Topology {
    pub names: Names,
    /// Sorted by the cluster's names.
    pub queues: Vec<VhostQueue>,
    pub policies: Vec<PolicyEntry>,
    /// RabbitMQ has no such type, so the other lists leave these out.
    pub sns_topics: BTreeSet<String>,
    exchanges: Vec<ExchangeDescription>,
    vhost: Option<String>,
    routing: Exchanges,
}

impl Topology {
    pub async fn read(admin: &Admin, vhost: Option<&str>) -> Result<Self> {
        let scope = vhost.unwrap_or(ROOT);
        let (routing, mut names) = (admin.exchanges(scope), Names::within(scope));
        let (mut queues, mut exchanges, policies) = tokio::try_join!(
            routing.tools().list_queues(),
            routing.tools().list_exchanges(),
            policies(admin, vhost)
        )?;
        let sns_topics = exchanges.extract_if(.., |one| one.exchange().kind == "sns");
        let sns_topics = sns_topics.map(|one| one.exchange().name.clone()).collect();
        for queue in &queues {
            names.note_vhost(&queue.vhost, &queue.name);
        }
        for one in &exchanges {
            names.note_exchange(one);
        }
        for queue in &queues {
            names.note_queue(queue);
        }
        queues.retain(|queue| is_shown(vhost, names.place_of(queue).0));
        Ok(Self {
            names,
            queues,
            policies,
            exchanges,
            sns_topics,
            vhost: vhost.map(str::to_owned),
            routing,
        })
    }

    /// Returns the chosen vhost, or else `/` and the others that are in use.
    pub fn vhosts(&self) -> impl Iterator<Item = &str> {
        let governed = self.policies.iter().map(|one| one.vhost.as_str());
        let in_use = self
            .names
            .vhosts()
            .chain(governed)
            .filter(|_| self.vhost.is_none());
        let all: BTreeSet<_> = in_use.chain([self.vhost.as_deref().unwrap_or(ROOT)]).collect();
        all.into_iter()
    }

    /// Returns the exchanges by vhost and name, with the built-in ones.
    pub fn exchanges(&self) -> Vec<ExchangeEntry> {
        let listed = self.exchanges.iter().map(|one| self.names.exchange(one));
        let mut all: Vec<_> = listed
            .filter(|one| is_shown(self.vhost.as_deref(), &one.vhost))
            .chain(self.vhosts().flat_map(ExchangeEntry::built_in))
            .collect();
        // Brokers list a built-in one while it has bindings. That entry has its policy, and stays.
        all.sort_by(|a, b| (&a.vhost, &a.name).cmp(&(&b.vhost, &b.name)));
        all.dedup_by(|a, b| (&a.vhost, &a.name) == (&b.vhost, &b.name));
        all
    }

    /// Reads the bindings, without those of the default exchange.
    pub async fn bindings(&self) -> Result<Vec<BindingEntry>> {
        let all = self.routing.tools().all_bindings().await?.into_iter();
        Ok(all
            .filter(|one| !self.sns_topics.contains(&one.source))
            .filter_map(|one| self.names.binding(&one))
            .filter(|one| is_shown(self.vhost.as_deref(), &one.vhost))
            .collect())
    }
}

/// Reads the policies of both kinds, of one vhost or of all.
pub async fn policies(admin: &Admin, vhost: Option<&str>) -> Result<Vec<PolicyEntry>> {
    let all = admin.exchanges(vhost.unwrap_or(ROOT)).tools().policies().await?;
    let own = all.iter().filter(|one| vhost != Some(ROOT) || one.vhost == ROOT);
    Ok(own
        .map(|one| PolicyEntry::new(vhost.unwrap_or(&one.vhost), one))
        .collect())
}

fn is_shown(chosen: Option<&str>, vhost: &str) -> bool {
    chosen.is_none_or(|chosen| chosen == vhost)
}
