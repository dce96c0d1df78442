//! Tests of the checks of one caller.

use tidelog_cluster::change::Change;
use tidelog_cluster::image::MetadataIndex;
use tidelog_cluster::routing::DeadLetterExchange;
use tidelog_cluster::security::{Entry, PatternType, Permission, Resource, Rule};
use tidelog_group::AssignorName;
use tokio::sync::watch;

use super::authorizer::{Authorizer, RefusedCall, SecuritySettings};
use super::*;
use crate::service::Listener;

#[test]
fn internal_topics_are_read_only() {
    let all = [
        Operation::Read,
        Operation::Describe,
        Operation::Write,
        Operation::Create,
        Operation::Delete,
        Operation::AlterConfigs,
        Operation::Alter,
    ];
    let (ours, theirs) = ("orders".parse().unwrap(), TopicName::consumer_offsets());
    let caller = Caller::test();
    let may = |topic| all.map(|operation| caller.authorize(operation, topic).is_ok());
    assert_eq!(may(&ours), [true; 7]);
    assert_eq!(may(&theirs), [true, true, false, false, false, false, false]);
    let refused = caller.authorize(Operation::Write, &theirs).unwrap_err();
    assert_eq!(refused.code, ErrorCode::InvalidTopicException);
    let of_kafka = Caller {
        sees_internal_topics: false,
        ..caller
    };
    let refused = of_kafka.authorize(Operation::Read, &theirs).unwrap_err();
    assert_eq!(refused.code, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(of_kafka.authorize(Operation::Read, &ours), Ok(()));
}

/// An authorizer whose metadata has the user `billing`, and can be changed.
pub(super) struct Rig {
    pub(super) authorizer: Arc<Authorizer>,
    images: watch::Sender<Arc<ClusterImage>>,
}

pub(super) fn user(name: &str) -> UserName {
    name.parse().unwrap()
}

impl Rig {
    pub(super) fn new(mode: SecurityMode) -> Self {
        let (images, receiver) = watch::channel(Arc::default());
        let settings = SecuritySettings {
            mode,
            super_users: vec![user("admin")],
            ..SecuritySettings::default()
        };
        let rig = Self {
            authorizer: Authorizer::new(settings, receiver, Arc::default()),
            images,
        };
        rig.set(Entry::User(user("billing"), Arc::default()));
        rig
    }

    pub(super) fn set(&self, entry: Entry) {
        self.images.send_modify(|image| {
            let index = MetadataIndex(image.index.0 + 1);
            Arc::make_mut(image).replay(index, &[Change::SecuritySet(entry)]);
        });
    }

    fn allow(&self, operation: Operation, resource: Resource<'_>) {
        self.set(Entry::Rule(Rule::allow(&user("billing"), operation, resource)));
    }

    /// Returns the user with this name, or for the empty name an anonymous caller.
    pub(super) fn caller(&self, name: &str) -> Caller {
        Caller {
            listener: Listener::for_clients("default", &self.authorizer),
            principal: name.parse().map_or(Principal::Anonymous, Principal::User),
            ..Caller::test()
        }
    }

    fn refusals(&self) -> Vec<String> {
        let refusals = self.authorizer.refusals().into_iter();
        let line = |call: RefusedCall| {
            let user = call.user.as_ref().map_or("anonymous", UserName::as_str);
            format!("{user} {} {} {}", call.operation, call.resource, call.count)
        };
        refusals.map(line).collect()
    }
}

fn orders() -> TopicName {
    "orders".parse().unwrap()
}

fn may_write(caller: &Caller) -> bool {
    caller.authorize(Operation::Write, &orders()).is_ok()
}

#[test]
fn sec1_secure_broker_allows_only_by_rule_or_to_super_user() {
    let rig = Rig::new(SecurityMode::Secure);
    let writers = || ["", "billing", "deleted", "admin"].map(|name| may_write(&rig.caller(name)));
    assert_eq!(writers(), [false, false, false, true]);
    rig.set(Entry::Rule(Rule {
        user: None,
        ..Rule::allow(&user("billing"), Operation::Write, Resource::Topic("orders"))
    }));
    assert_eq!(writers(), [false, true, false, true]);
    let internal = rig
        .caller("admin")
        .authorize(Operation::Write, &TopicName::consumer_offsets());
    assert_eq!(internal.unwrap_err().code, ErrorCode::InvalidTopicException);
}

#[test]
fn listener_without_authorizer_serves_only_brokers() {
    let at_peer_listener = |principal| Caller {
        listener: Listener::for_brokers(),
        principal,
        ..Caller::test()
    };
    let principals = [
        Principal::Anonymous,
        Principal::User(user("admin")),
        Principal::Broker,
    ];
    let callers = principals.map(at_peer_listener);
    assert_eq!(callers.each_ref().map(may_write), [false, false, true]);
    assert_eq!(
        callers.each_ref().map(Caller::may_describe_cluster),
        [false, false, true]
    );
}

#[test]
fn open_broker_allows_all_and_lists_nothing() {
    let rig = Rig::new(SecurityMode::Open);
    assert!(may_write(&rig.caller("")) && rig.caller("").may_describe_cluster());
    assert_eq!(
        (rig.refusals().len(), rig.authorizer.metrics.denials.get()),
        (0, 0)
    );
}

#[test]
fn migrating_broker_allows_all_and_lists_until_right_is_given() {
    let rig = Rig::new(SecurityMode::Migrating);
    for name in ["", "billing", "billing", "admin"] {
        let caller = rig.caller(name);
        assert!(
            may_write(&caller) && caller.may(Operation::Read, &orders()) && caller.may_describe_cluster()
        );
    }
    assert_eq!(
        rig.refusals(),
        ["billing write topic:orders 2", "anonymous write topic:orders 1"]
    );
    assert_eq!(rig.authorizer.metrics.denials.get(), 3);
    rig.allow(Operation::Write, Resource::Topic("orders"));
    assert_eq!(rig.refusals(), ["anonymous write topic:orders 1"]);
}

#[test]
fn refusal_names_right_and_command() {
    let billing = Rig::new(SecurityMode::Secure).caller("billing");
    let group = |id: &str| billing.authorize_group(Operation::Read, &id.parse().unwrap());
    for (result, code, command) in [
        (
            billing.authorize(Operation::Write, &orders()),
            29,
            "write topic:orders",
        ),
        (group("shipping"), 30, "read group:shipping"),
        (group("a; b"), 30, "read group:NAME"),
        (group("*"), 30, "read group:NAME"),
        (
            billing.authorize_cluster(Operation::AlterConfigs),
            31,
            "alter-configs cluster",
        ),
        (billing.authorize_producer_id(), 31, "write topic:NAME"),
    ] {
        let refused = result.unwrap_err();
        assert_eq!(refused.code.number(), code);
        assert!(
            refused
                .message
                .ends_with(&format!(": tidelog acl add billing {command}")),
            "{refused}"
        );
    }
}

#[test]
fn create_on_cluster_covers_every_topic_that_is_not_denied() {
    let rig = Rig::new(SecurityMode::Secure);
    rig.allow(Operation::Create, Resource::Cluster);
    let billing = rig.caller("billing");
    assert_eq!(billing.authorize(Operation::Create, &orders()), Ok(()));
    assert!(billing.may(Operation::Create, &orders()) && !billing.may(Operation::Describe, &orders()));
    assert_eq!(rig.refusals(), [""; 0]);
    rig.set(Entry::Rule(Rule {
        permission: Permission::Deny,
        ..Rule::allow(&user("billing"), Operation::All, Resource::Topic("orders"))
    }));
    assert!(
        billing.authorize(Operation::Create, &orders()).is_err()
            && !billing.may(Operation::Create, &orders())
    );
}

#[test]
fn pattern_needs_describe_on_its_whole_prefix() {
    let rig = Rig::new(SecurityMode::Secure);
    let rule = |permission, name| Rule {
        pattern_type: PatternType::Prefixed,
        permission,
        ..Rule::allow(&user("billing"), Operation::Describe, Resource::Topic(name))
    };
    rig.allow(Operation::Read, Resource::Group("shipping"));
    rig.set(Entry::Rule(rule(Permission::Allow, "orders-")));
    rig.set(Entry::Rule(rule(Permission::Deny, "orders-eu-secret")));
    let is_taken = |source: &str| {
        let pattern = Subscription::new([].into(), Some(source.to_owned()), AssignorName::default());
        let group = "shipping".parse().unwrap();
        rig.caller("billing")
            .authorize_member(&group, (&pattern.unwrap(), &Topics::default()))
            .is_ok()
    };
    let patterns = ["orders-us.*", "orders-.*", "orders-us.*|x", ".*"];
    assert_eq!(patterns.map(is_taken), [true, false, false, false]);
    assert_eq!(
        rig.refusals(),
        ["billing describe topic:* 2", "billing describe topic:orders-* 1"]
    );
}

#[test]
fn dead_letter_exchange_needs_the_right_to_publish_there() {
    for (config, resource) in [
        ("dlx,vhost=shop,key=jobs", "shop.dlx"),
        ("amq.default,vhost=shop,key=jobs", "shop.jobs"),
        ("amq.default", "amq.default"),
    ] {
        let (rig, target) = (Rig::new(SecurityMode::Secure), DeadLetterExchange::parse(config));
        let is_allowed = || {
            rig.caller("billing")
                .authorize_dead_letters(target.as_ref())
                .is_ok()
        };
        assert!(!is_allowed(), "{config}");
        rig.allow(Operation::Write, Resource::Topic(resource));
        assert!(is_allowed(), "{config}");
    }
}
