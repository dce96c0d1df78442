//! The steps of an import.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::Result;
use serde::Serialize;
use tidelog_client::admin::v1::Policy;
use tidelog_client::{Admin, Exchange, ExchangeBinding, QueueDeclaration};
use tidelog_cluster::level::SIXTH;
use tidelog_cluster::routing::Vhost;
use tidelog_toolkit::admin::{AclRule, AdminExt as _, ExchangesExt as _, non_empty};

use super::file::Definitions;
use crate::output::{Columns, or_dash, unless_empty};

/// The action for an entry that the cluster has already.
pub(super) const KEEP: &str = "keep";

/// The cluster's contents, as far as the caller may see them.
#[derive(Default)]
pub(super) struct Inventory {
    pub(super) exchanges: BTreeMap<String, Exchange>,
    pub(super) queues: BTreeSet<String>,
    /// The topics that were not created for a queue.
    pub(super) topics: BTreeSet<String>,
    /// The prefixes of the vhosts in use, apart from `/`.
    pub(super) vhosts: BTreeSet<String>,
    pub(super) policies: Vec<Policy>,
    pub(super) users: BTreeSet<String>,
    pub(super) root_vhosts: BTreeMap<String, String>,
    /// The rules by their users.
    pub(super) rules: BTreeMap<String, Vec<AclRule>>,
    /// True if the feature level allows policies, RabbitMQ's hashes and root vhosts.
    pub(super) is_level_six: bool,
}

impl Inventory {
    pub(super) async fn fetch(admin: &Admin, file: &Definitions) -> Result<Self> {
        let mut cluster = Self::default();
        for one in admin.exchanges("/").tools().list_exchanges().await? {
            let exchange = Exchange::from(one.exchange());
            cluster.exchanges.insert(exchange.name.clone(), exchange);
        }
        let topics = admin.list_topics(true).await?.topics;
        cluster.topics.extend(topics.into_iter().map(|topic| topic.name));
        for queue in admin.tools().list_queues(None).await? {
            if let Some(own) = queue.topics.first().filter(|_| queue.has_own_topic) {
                cluster.topics.remove(own);
            }
            let prefix = non_empty(queue.vhost).map(|name| Vhost::new(&name).prefix().to_owned());
            cluster.vhosts.extend(prefix.filter(|prefix| !prefix.is_empty()));
            cluster.queues.insert(queue.name);
        }
        cluster.is_level_six = admin.tools().describe_cluster().await?.feature_level >= SIXTH.0;
        // The users' root vhosts also concern a file without users.
        if cluster.is_level_six || !file.users.is_empty() || !file.permissions.is_empty() {
            match admin.tools().list_users().await {
                // Each user's own step reports the missing right.
                Err(error) if error.is_denied() => {}
                users => {
                    for user in users? {
                        cluster
                            .root_vhosts
                            .extend(non_empty(user.root_vhost).map(|root| (user.user.clone(), root)));
                        cluster.users.insert(user.user);
                    }
                    for rule in admin.tools().list_acls(None).await? {
                        cluster.rules.entry(rule.user.clone()).or_default().push(rule);
                    }
                }
            }
        }
        if cluster.is_level_six {
            cluster.policies = admin.exchanges("/").tools().policies().await?;
        }
        Ok(cluster)
    }
}

/// Names an entry as the file does.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Subject {
    pub(super) kind: &'static str,
    pub(super) vhost: Option<String>,
    pub(super) name: String,
}

impl Subject {
    pub(super) fn new(kind: &'static str, vhost: &str, name: &str) -> Self {
        Self {
            vhost: Some(vhost.to_owned()),
            ..Self::global(kind, name)
        }
    }

    pub(super) fn global(kind: &'static str, name: &str) -> Self {
        Self {
            kind,
            vhost: None,
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} '{}'", self.kind, self.name)?;
        self.vhost
            .iter()
            .try_for_each(|vhost| write!(f, " in vhost '{vhost}'"))
    }
}

#[derive(Clone)]
pub(super) enum Work {
    Nothing,
    Exchange(Exchange),
    Queue(QueueDeclaration),
    Policy(Policy),
    Bind(ExchangeBinding),
    User(Secret),
    /// Makes the subject's vhost the root vhost of the user that it names.
    RootVhost,
    Rules(Vec<AclRule>),
}

#[derive(Clone)]
pub(super) enum Secret {
    Random,
    Chosen(String),
    /// RabbitMQ's salt and hash.
    Hash(Vec<u8>),
    None,
}

#[derive(Clone, Serialize)]
pub(super) struct Step {
    #[serde(flatten)]
    pub(super) subject: Subject,
    /// A verb for the reader.
    pub(super) action: &'static str,
    /// The settings, or the reason for leaving the entry out.
    pub(super) detail: String,
    /// The password that the brokers made for a user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) password: Option<String>,
    /// `None` if the entry is left out.
    #[serde(skip)]
    pub(super) work: Option<Work>,
    /// Earlier steps without which this one is left out.
    #[serde(skip)]
    needs: Vec<Subject>,
}

impl Step {
    pub(super) fn new(subject: Subject, action: &'static str, detail: String, work: Work) -> Self {
        Self {
            subject,
            action,
            detail,
            password: None,
            work: Some(work),
            needs: Vec::new(),
        }
    }

    pub(super) fn omission(subject: Subject, reason: impl Into<String>) -> Self {
        Self {
            work: None,
            ..Self::new(subject, "leave-out", reason.into(), Work::Nothing)
        }
    }

    pub(super) fn after(mut self, need: Subject) -> Self {
        self.needs.push(need);
        self
    }
}

pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    left_out: BTreeSet<Subject>,
    /// If set, the steps of other vhosts are dropped.
    only: Option<String>,
}

impl Plan {
    pub(super) fn new(only: Option<String>) -> Self {
        Self {
            steps: Vec::new(),
            left_out: BTreeSet::new(),
            only,
        }
    }

    /// Turns a step into an omission if one that it needs is left out.
    pub(super) fn checked(&self, step: Step) -> Step {
        match step.needs.iter().find(|need| self.left_out.contains(*need)) {
            Some(need) => Step::omission(step.subject.clone(), format!("the {need} is left out")),
            None => step,
        }
    }

    pub(super) fn push(&mut self, step: Step) {
        if self.only.is_some() && step.subject.vhost.is_some() && self.only != step.subject.vhost {
            return;
        }
        let step = self.checked(step);
        if step.work.is_none() {
            self.left_out.insert(step.subject.clone());
        }
        self.steps.push(step);
    }

    pub(super) fn omit(&mut self, subject: Subject, reason: impl Into<String>) {
        self.push(Step::omission(subject, reason));
    }

    pub(super) fn omissions(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(|step| step.work.is_none())
    }

    /// Returns the number of steps that change the cluster.
    pub(super) fn change_count(&self) -> usize {
        self.steps
            .iter()
            .filter(|step| step.work.is_some() && step.action != KEEP)
            .count()
    }

    pub(super) fn table(&self) -> Columns {
        let mut columns = Columns::new(&["ACTION", "KIND", "VHOST", "NAME", "DETAIL"]);
        for step in &self.steps {
            let Subject { kind, vhost, name } = step.subject.clone();
            columns.row([
                step.action.to_owned(),
                kind.to_owned(),
                or_dash(vhost),
                name,
                unless_empty(&step.detail),
            ]);
        }
        columns
    }
}
