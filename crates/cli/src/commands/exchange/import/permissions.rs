//! Turns permissions into rules.
//!
//! A rule can reach further than its permission: vhosts share one namespace with each other and
//! with topics, and one right covers binding a queue and publishing to it. Such a rule is left out,
//! unless the operator asks for it.

use std::collections::BTreeSet;

use tidelog_cluster::routing::{NamePattern, Vhost, topic_of};
use tidelog_toolkit::admin::{AclNames, AclResource, AclRule};
use tidelog_types::AclOperation;

use super::expression::{Pattern, patterns};
use super::file::{Definitions, Entity, Permission};
use super::plan::{Inventory, Plan, Step, Subject, Work};

/// The name by which permissions mean the default exchange.
const DEFAULT_EXCHANGE: &str = "amq.default";
const MANAGEMENT_TAGS: [&str; 4] = ["management", "policymaker", "monitoring", "administrator"];
const POLICY_TAGS: [&str; 2] = ["policymaker", "administrator"];
/// No queue has this name. A deny for it withholds only policies, which need a right on all names.
const NO_POLICIES: &str = "amq.policies";
const BY_HAND: &str = "use `tidelog acl add`";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Configure,
    Write,
    Read,
}

impl Access {
    const ALL: [Self; 3] = [Self::Configure, Self::Write, Self::Read];

    const fn kind(self) -> &'static str {
        match self {
            Self::Configure => "configure-permission",
            Self::Write => "write-permission",
            Self::Read => "read-permission",
        }
    }

    fn expression(self, permission: &Permission) -> &str {
        match self {
            Self::Configure => &permission.configure,
            Self::Write => &permission.write,
            Self::Read => &permission.read,
        }
    }

    fn patterns(self, permission: &Permission) -> Vec<Pattern> {
        patterns(self.expression(permission)).unwrap_or_default()
    }

    /// Returns the operations on exchanges and topics, and those on queues.
    const fn operations(self) -> (&'static [AclOperation], &'static [AclOperation]) {
        use AclOperation::{AlterConfigs, Create, Delete, Read, Write};
        match self {
            Self::Configure => (&[Create, Delete], &[AlterConfigs, Delete]),
            Self::Write => (&[Write], &[]),
            Self::Read => (&[Read], &[Read]),
        }
    }
}

/// An exchange or a queue of the file, with its names in the cluster.
struct Target<'a> {
    entity: &'a Entity,
    full: String,
    /// `None` for an exchange.
    topic: Option<String>,
}

/// One of a permission's three expressions.
struct Grant<'a> {
    file: &'a Definitions,
    cluster: &'a Inventory,
    targets: &'a [Target<'a>],
    permission: &'a Permission,
    access: Access,
    patterns: Vec<Pattern>,
}

pub(super) fn add(
    plan: &mut Plan,
    file: &Definitions,
    cluster: &Inventory,
    (may_widen, are_same_users): (bool, bool),
) {
    let exchanges = file.exchanges.iter().map(|one| target(one, false));
    let targets: Vec<_> = exchanges
        .chain(file.queues.iter().map(|one| target(one, true)))
        .collect();
    let grant_of = |permission, access: Access| Grant {
        file,
        cluster,
        targets: &targets,
        permission,
        access,
        patterns: access.patterns(permission),
    };
    let imported = (file.permissions.iter()).filter(|permission| {
        Access::ALL
            .iter()
            .any(|access| grant_of(*permission, *access).is_given())
    });
    let imported: BTreeSet<_> = imported.map(|permission| &permission.user).collect();
    for permission in &file.permissions {
        let user = &permission.user;
        let is_defined = file.users.iter().any(|known| known.name == *user);
        if is_defined && cluster.users.contains(user) && !imported.contains(user) && !are_same_users {
            let reason = "the cluster has a user of this name, who may be a namesake; rename the user in the \
                          file, or pass --same-users";
            plan.omit(Subject::new("permission", &permission.vhost, user), reason);
            continue;
        }
        if !cluster.users.contains(user) && !is_defined {
            let subject = Subject::new("permission", &permission.vhost, user);
            plan.omit(subject, "its user is neither in the file nor in the cluster");
            continue;
        }
        for access in Access::ALL {
            let (subject, expression) = (
                Subject::new(access.kind(), &permission.vhost, user),
                access.expression(permission),
            );
            if patterns(expression).is_none() {
                plan.omit(
                    subject,
                    format!("{expression} is not a list of names and prefixes; {BY_HAND}"),
                );
                continue;
            }
            let grant = grant_of(permission, access);
            grant.add(plan, &subject, may_widen);
            if access == Access::Read {
                grant.add_monitoring(plan);
            }
        }
    }
}

fn target(entity: &Entity, is_queue: bool) -> Target<'_> {
    let full = Vhost::new(&entity.vhost).queue(&entity.name);
    Target {
        entity,
        full: full.as_str().to_owned(),
        topic: is_queue.then(|| topic_of(&full).as_str().to_owned()),
    }
}

impl Grant<'_> {
    /// True if the user has one of these rules already, as after an earlier import of this file.
    fn is_given(&self) -> bool {
        self.cluster.rules.get(&self.permission.user).is_some_and(|own| {
            self.patterns.iter().any(|local| {
                let (full, topics) = self.in_cluster(local);
                self.rules(&full, &topics).iter().any(|rule| own.contains(rule))
            })
        })
    }

    fn has_tag(&self, tags: &[&str]) -> bool {
        let user = self
            .file
            .users
            .iter()
            .find(|one| one.name == self.permission.user);
        user.is_some_and(|one| tags.iter().any(|tag| one.tags.to_string().contains(tag)))
    }

    fn add(&self, plan: &mut Plan, subject: &Subject, may_widen: bool) {
        for local in &self.patterns {
            let (full, topics) = self.in_cluster(local);
            let excess = self.foreign_name(&full).or_else(|| self.further_use(local));
            let mut detail = [full.text.as_str(), if full.is_prefix { "*" } else { "" }].concat();
            if let Some(excess) = excess {
                detail = format!("a rule for {detail} also {excess}");
                if !may_widen {
                    plan.omit(
                        subject.clone(),
                        format!("{detail}; pass --widen-rights, or {BY_HAND}"),
                    );
                    continue;
                }
            }
            let mut rules = self.rules(&full, &topics);
            let readable = Access::Read.patterns(self.permission);
            if self.access == Access::Configure && !may_widen && !local.is_within(&readable) {
                rules.retain(|rule| rule.operation != AclOperation::Delete);
                let text =
                    format!("a rule to delete {detail} also allows purging, for which RabbitMQ demands read");
                plan.omit(
                    subject.clone(),
                    format!("{text}; pass --widen-rights, or {BY_HAND}"),
                );
            }
            if self.access == Access::Configure
                && !may_widen
                && local.is_everything()
                && !self.has_tag(&POLICY_TAGS)
            {
                let name = Vhost::new(&self.permission.vhost).queue(NO_POLICIES);
                let resource = AclResource::Group(AclNames::Exact(name.to_string()));
                rules.insert(
                    0,
                    AclRule::deny(&self.permission.user, AclOperation::AlterConfigs, resource),
                );
            }
            let step = Step::new(subject.clone(), "add", detail, Work::Rules(rules));
            plan.push(step.after(Subject::global("user", &self.permission.user)));
        }
        if let Some(shortfall) = self.shortfall() {
            plan.omit(subject.clone(), format!("{shortfall}; {BY_HAND}"));
        }
    }

    /// A user with a management tag sees all queues of its vhosts, whatever it may do with them.
    /// An autoscaler would take a queue that it does not see for an empty one.
    fn add_monitoring(&self, plan: &mut Plan) {
        let Permission { user, vhost, .. } = self.permission;
        if !self.has_tag(&MANAGEMENT_TAGS) || self.patterns.iter().any(Pattern::is_everything) {
            return;
        }
        let all = Pattern {
            text: String::new(),
            is_prefix: true,
        };
        let whole = Grant {
            patterns: vec![all.clone()],
            ..*self
        };
        let (full, _) = whole.in_cluster(&all);
        if whole.foreign_name(&full).is_none() {
            let names = AclNames::Prefix(full.text.clone());
            let rules = [AclResource::Topic(names.clone()), AclResource::Group(names)]
                .map(|resource| AclRule::allow(user, AclOperation::Describe, resource));
            let subject = Subject::new("monitoring", vhost, user);
            let step = Step::new(
                subject,
                "add",
                format!("{}*", full.text),
                Work::Rules(rules.into()),
            );
            plan.push(step.after(Subject::global("user", user)));
        }
    }

    fn own_targets(&self) -> impl Iterator<Item = &Target<'_>> {
        self.targets
            .iter()
            .filter(|one| one.entity.vhost == self.permission.vhost)
    }

    fn covers(&self, name: &str) -> bool {
        self.patterns.iter().any(|pattern| pattern.matches(name))
    }

    /// Returns a pattern in the cluster's names, and the topics of its queues that it misses,
    /// because their names were cleaned.
    fn in_cluster(&self, local: &Pattern) -> (Pattern, BTreeSet<String>) {
        let vhost = Vhost::new(&self.permission.vhost);
        let queues = self.own_targets().filter(|one| local.matches(&one.entity.name));
        let mut topics: BTreeSet<String> = queues.filter_map(|one| one.topic.clone()).collect();
        let full = if local.is_prefix {
            Pattern {
                text: [vhost.prefix(), local.text.as_str()].concat(),
                is_prefix: true,
            }
        } else {
            let name = vhost.queue(&local.text);
            topics.insert(topic_of(&name).as_str().to_owned());
            Pattern::exact(name.as_str())
        };
        topics.retain(|topic| !full.matches(topic));
        (full, topics)
    }

    fn rules(&self, full: &Pattern, topics: &BTreeSet<String>) -> Vec<AclRule> {
        let names = match (full.text.as_str(), full.is_prefix) {
            ("", true) => AclNames::All,
            (prefix, true) => AclNames::Prefix(prefix.to_owned()),
            (name, false) => AclNames::Exact(name.to_owned()),
        };
        let ((on_topics, on_queues), user) = (self.access.operations(), self.permission.user.as_str());
        let topics = topics.iter().cloned().map(AclNames::Exact).chain([names.clone()]);
        let resources = topics
            .map(|names| (AclResource::Topic(names), on_topics))
            .chain([(AclResource::Group(names), on_queues)]);
        let mut rules = Vec::new();
        for (resource, operations) in resources {
            rules.extend(
                operations
                    .iter()
                    .map(|operation| AclRule::allow(user, *operation, resource.clone())),
            );
        }
        rules
    }

    /// Describes a name that a rule covers, and the permission does not.
    fn foreign_name(&self, full: &Pattern) -> Option<String> {
        if full.is_everything() {
            return Some(
                "covers every topic, group and vhost of the cluster, unless you pass --root-vhost".to_owned(),
            );
        }
        for other in self
            .file
            .vhosts
            .iter()
            .filter(|other| other.name != self.permission.vhost)
        {
            let vhost = Vhost::new(&other.name);
            if !vhost.prefix().is_empty()
                && (full.matches(vhost.prefix()) || full.text.starts_with(vhost.prefix()))
            {
                return Some(format!("covers names in vhost '{vhost}'"));
            }
        }
        for one in self.targets {
            let Entity { vhost, name, .. } = one.entity;
            let is_reached =
                full.matches(&one.full) || one.topic.as_deref().is_some_and(|topic| full.matches(topic));
            if is_reached && (*vhost != self.permission.vhost || !self.covers(name)) {
                return Some(format!("covers '{name}' in vhost '{vhost}'"));
            }
        }
        // An earlier file may have brought another vhost.
        let is_in_root = Vhost::new(&self.permission.vhost).prefix().is_empty();
        let is_foreign = |name: &&String| {
            full.matches(name)
                && self.cluster.vhosts.iter().any(|prefix| name.starts_with(prefix))
                && self.targets.iter().all(|one| one.full != **name)
        };
        if let Some(queue) = self
            .cluster
            .queues
            .iter()
            .find(|name| is_in_root && is_foreign(name))
        {
            return Some(format!("covers the existing queue {queue}"));
        }
        let topic = self.cluster.topics.iter().find(|topic| full.matches(topic))?;
        Some(format!("covers the existing topic {topic}"))
    }

    /// Describes a use of the permitted names that only a rule allows.
    fn further_use(&self, local: &Pattern) -> Option<String> {
        if self.access == Access::Configure {
            return None;
        }
        let limit = self.file.topic_permissions.iter().find(|one| {
            one.user == self.permission.user
                && one.vhost == self.permission.vhost
                && local.matches(&one.exchange)
                && !self.access.patterns(one).iter().any(Pattern::is_everything)
        });
        if let Some(limit) = limit {
            return Some(format!(
                "allows the routing keys that a topic permission refuses at '{}'",
                limit.exchange
            ));
        }
        if self.access == Access::Read || self.reaches_queues() {
            return None;
        }
        let queue = self
            .own_targets()
            .find(|one| one.topic.is_some() && local.matches(&one.entity.name))?;
        Some(format!(
            "allows publishing straight to the queue '{}'",
            queue.entity.name
        ))
    }

    /// True if RabbitMQ lets this writer publish to each queue that it may bind: by the default
    /// exchange, or by one that it may read, and that exists or can be declared.
    fn reaches_queues(&self) -> bool {
        let [readable, declarable] =
            [Access::Read, Access::Configure].map(|access| access.patterns(self.permission));
        let mut exchanges = self
            .own_targets()
            .filter(|one| one.topic.is_none() && !one.entity.internal);
        self.covers(DEFAULT_EXCHANGE)
            || exchanges.any(|one| {
                self.covers(&one.entity.name) && Pattern::exact(&one.entity.name).is_within(&readable)
            })
            || self
                .patterns
                .iter()
                .any(|one| one.is_within(&readable) && one.is_within(&declarable))
    }

    /// Describes a part of the permission that no rule gives.
    fn shortfall(&self) -> Option<String> {
        let expression = self.access.expression(self.permission);
        let matcher = NamePattern::stored(expression).filter(|_| !expression.is_empty());
        let is_missed =
            |name: &&str| !self.covers(name) && matcher.as_ref().is_some_and(|it| it.matches(name));
        if let Some(name) = self
            .own_targets()
            .map(|one| one.entity.name.as_str())
            .find(is_missed)
        {
            return Some(format!(
                "{expression} also matches names such as '{name}', which get no rule"
            ));
        }
        let readable = Access::Read.patterns(self.permission);
        let text = match self.access {
            Access::Write
                if self.covers(DEFAULT_EXCHANGE) && !self.patterns.iter().any(Pattern::is_everything) =>
            {
                "publishing by the default exchange needs write on each queue's topic here"
            }
            Access::Configure if !self.patterns.iter().all(|one| one.is_within(&readable)) => {
                "creating a queue also needs read on its topic here, which the file does not give"
            }
            _ => return None,
        };
        Some(text.to_owned())
    }
}
