//! Tests of SNS's topics and subscriptions.

use std::sync::Arc;

use tidelog_filter::{Matcher, Scope};
use tidelog_types::QueueId;

use super::routing::{binding, named, request};
use super::*;
use crate::queue::MAX_NOTES_BYTES;
use crate::route::{self, Envelope, Origin};
use crate::routing::sns::{MAX_FILTERS, TOPIC_POLICY, Terms};
use crate::routing::{
    AlterRouting, Arguments, Destination, Edit, EditRequest, Exchange, ExchangeKind, Fault, Key, Subscriber,
    Value, Vhost,
};
use crate::security::{self, Operation, Permission, Resource, Rule};
use crate::testing::arguments;
use crate::ways::{Stop, barred_source, topics_behind};

fn with_topic() -> Log {
    let mut log = Log::with_brokers(3);
    log.edit(
        1,
        Edit::DeclareExchange(named("placed"), Exchange::of(ExchangeKind::Sns)),
    )
    .unwrap();
    log
}

fn only(store: &str) -> Terms {
    Terms {
        filter: Some(format!(r#"{{"store":["{store}"]}}"#)),
        scope: Scope::Body,
        ..Terms::default()
    }
}

impl Log {
    fn subscription_edit(&self, queue: QueueId, terms: &Terms) -> Edit {
        let routing = &self.image.routing;
        let old = routing.subscription(&named("placed"), queue);
        let seen = old.and_then(|old| routing.stamp(&Key::Binding(old.binding.clone())));
        Edit::Subscribe(
            terms.binding(named("placed"), queue),
            seen.map(|stamp| stamp.index),
        )
    }

    fn subscribe(&mut self, queue: QueueId, terms: &Terms) -> Result<(), Fault> {
        self.edit(1, self.subscription_edit(queue, terms))
    }

    fn takers(&self, store: &str) -> Vec<QueueId> {
        let body = format!(r#"{{"store":"{store}"}}"#);
        let mut message = Matcher::new(&body, Vec::new(), 100_000);
        let all = route::subscribers(&self.image, &named("placed"), &mut message, &|_| Ok(()));
        all.all.iter().map(|one| one.queue).collect()
    }
}

#[test]
fn change_replaces_the_subscription_that_its_sender_saw() {
    let mut log = with_topic();
    let queue = log.declare(1, false, &[]);
    log.subscribe(queue, &only("north")).unwrap();
    assert_eq!([log.takers("north"), log.takers("south")], [vec![queue], vec![]]);
    let [first, late] = ["south", "west"].map(|store| log.subscription_edit(queue, &only(store)));
    log.edit(1, first.clone()).unwrap();
    assert_eq!(
        [log.edit(1, first), log.edit(1, late)],
        [Ok(()), Err(Fault::Locked)]
    );
    assert_eq!([log.takers("north"), log.takers("south")], [vec![], vec![queue]]);
    assert_eq!(log.image.routing.binding_count(&named("placed")), 1);
}

#[test]
fn topic_with_all_its_filters_still_changes_them() {
    let mut log = with_topic();
    let queues: Vec<_> = (1..=MAX_FILTERS as u32 + 1)
        .map(|number| log.declare(number, false, &[]))
        .collect();
    let results: Vec<_> = queues
        .iter()
        .map(|queue| log.subscribe(*queue, &only("north")))
        .collect();
    assert_eq!(results[MAX_FILTERS - 1..], [Ok(()), Err(Fault::Precondition)]);
    log.subscribe(queues[0], &only("south")).unwrap();
    log.subscribe(queues[MAX_FILTERS], &Terms::default()).unwrap();
    assert_eq!(log.takers("south").len(), 2);
}

#[test]
fn costly_filter_pays_for_its_memory_and_takes_no_steps_of_others() {
    let mut log = with_topic();
    let queues = [1, 2, 3].map(|number| log.declare(number, false, &[]));
    let others = vec![r#""*a*b*""#; 900].join(",");
    let costly = Terms {
        filter: Some(format!(
            r#"{{"store":[{{"anything-but":{{"wildcard":[{others}]}}}}]}}"#
        )),
        ..only("")
    };
    assert!(costly.binding(named("placed"), queues[0]).weight() > others.len() / 16);
    for (queue, terms) in queues.iter().zip([costly, only("south"), only("north")]) {
        log.subscribe(*queue, &terms).unwrap();
    }
    let body = format!(r#"{{"store":[{}"north"]}}"#, r#""xaxb","#.repeat(50));
    let mut message = Matcher::new(&body, Vec::new(), 10_000);
    let takers = route::subscribers(&log.image, &named("placed"), &mut message, &|_| Ok(()));
    let all: Vec<_> = takers.all.iter().map(|one| one.queue).collect();
    assert_eq!(
        (all, takers.unfiltered),
        (vec![queues[0], queues[2]], vec![queues[0]])
    );
}

#[test]
fn denied_reader_is_barred_from_the_queue_and_its_redrive_queue() {
    let mut log = with_topic();
    let [queue, dead] = [1, 2].map(|number| log.declare(number, false, &[]));
    let terms = Terms {
        redrive: Some(("q2".parse().unwrap(), dead)),
        ..Terms::default()
    };
    let subscriber = Some(Arc::new(Subscriber {
        teams: Vec::new(),
        address: None,
    }));
    let edits = vec![EditRequest {
        subscriber,
        ..request(log.subscription_edit(queue, &terms))
    }];
    let (sender, sequence) = (log.incarnation(1), log.image.index.0);
    log.apply(Command::AlterRouting(AlterRouting {
        sender,
        sequence,
        edits,
    }))
    .unwrap();
    let eve: tidelog_types::UserName = "eve".parse().unwrap();
    let barred = |image: &ClusterImage| {
        [queue, dead].map(|id| barred_source(image, ((&eve).into(), None), Stop::queue(id)))
    };
    assert_eq!(barred(&log.image), [None, None]);
    let deny = security::Edit::AddRule(Rule {
        permission: Permission::Deny,
        ..Rule::allow(&eve, Operation::Read, Resource::Topic("placed"))
    });
    super::security::alter(&mut log.image, 0, &[deny]).unwrap();
    assert_eq!(barred(&log.image), [Some(named("placed")), Some(named("placed"))]);
    let behind = topics_behind(&log.image, vec![Stop::exchange(named("placed"))]);
    assert_eq!(behind.len(), 2);

    // A broker of 1.1.0 knows no bar, so the queue must get nothing while one may run.
    let creator = request(log.subscription_edit(queue, &terms)).user.unwrap();
    let deny = security::Edit::AddRule(Rule {
        permission: Permission::Deny,
        ..Rule::allow(&creator, Operation::Read, Resource::Topic("placed"))
    });
    super::security::alter(&mut log.image, 0, &[deny]).unwrap();
    let copies = [level::SIXTH, level::SEVENTH].map(|level| {
        log.image.feature_level = level;
        let mut message = Matcher::new("", Vec::new(), 100);
        let denied = |_: route::Need<'_>| Err(Vhost::default().no_queue(""));
        route::subscribers(&log.image, &named("placed"), &mut message, &denied)
            .all
            .len()
    });
    assert_eq!(copies, [0, 1]);
}

#[test]
fn bar_follows_dead_letters() {
    let mut log = with_topic();
    let letters = [("x-dead-letter-exchange", "amq.fanout".into())];
    let [timer, parking] = [log.declare(1, false, &letters), log.declare(2, false, &[])];
    for (exchange, queue) in [("amq.direct", timer), ("amq.fanout", parking)] {
        let new = binding(exchange, "", Destination::Queue(queue));
        log.edit(1, Edit::Bind(new.into())).unwrap();
    }
    let eve: tidelog_types::UserName = "eve".parse().unwrap();
    let deny = security::Edit::AddRule(Rule {
        permission: Permission::Deny,
        ..Rule::allow(&eve, Operation::Read, Resource::Topic("amq.direct"))
    });
    super::security::alter(&mut log.image, 0, &[deny]).unwrap();
    let source = |image: &ClusterImage, stop| barred_source(image, ((&eve).into(), None), stop);
    assert_eq!(
        source(&log.image, Stop::queue(parking)),
        Some(named("amq.direct"))
    );

    // Both topics keep the exchange's messages.
    log.apply(Command::DeleteQueue(timer)).unwrap();
    let mut copy = ClusterImage::default();
    copy.replay(log.image.index, &log.image.to_changes());
    for stop in [Stop::queue(parking), Stop::Topic(topic_id(1))] {
        assert_eq!(source(&copy, stop), Some(named("amq.direct")));
    }
}

#[test]
fn amqp_reaches_no_topic_and_loses_no_letter_there() {
    let mut log = with_topic();
    let queue = Destination::Queue(log.declare(1, false, &[]));
    for wrong in [
        binding("placed", "", queue),
        binding("amq.fanout", "", Destination::Exchange(named("placed"))),
    ] {
        assert_eq!(log.edit(1, Edit::Bind(wrong.into())), Err(Fault::Precondition));
    }
    assert!(Exchange::new(&Vhost::default(), "x", "sns", &Arguments::new()).is_err());
    let envelope = Envelope {
        exchange: "placed",
        keys: &[""],
        headers: &Arguments::new,
    };
    for origin in [Origin::Client, Origin::DeadLetter] {
        assert!(route::route(&log.image, &Vhost::default(), envelope, origin, &|_| Ok(())).is_err());
    }
}

#[test]
fn policy_has_its_room_beside_the_tags() {
    let mut log = with_topic();
    let long = Value::from("a".repeat(MAX_NOTES_BYTES - 10).as_str());
    let mut set = |name, value: &Value| {
        log.edit(
            1,
            Edit::Annotate(named("placed"), arguments(&[(name, value.clone())])),
        )
    };
    let results = [set(TOPIC_POLICY, &long), set("tag.a", &long), set("tag.b", &long)];
    assert_eq!(results, [Ok(()), Ok(()), Err(Fault::Precondition)]);
    assert_eq!(
        [set("tag.a", &Value::Void), set("tag.b", &long)],
        [Ok(()), Ok(())]
    );
    let held = log
        .image
        .holdings(tidelog_types::space::Space::ExchangeTagBytes)
        .total();
    assert_eq!(held / MAX_NOTES_BYTES, 2, "{held}");
}

#[test]
fn subscription_outlasts_its_queue_and_waits_for_the_same_owner() {
    let mut log = with_topic();
    let create = |log: &mut Log, number: u32, user: &str| {
        let mut create = routing::declaration(number, false, &[]);
        create.name = "payment".parse().unwrap();
        create.extras.declaration = None;
        create.extras.owner = Some(Box::new(crate::queue::QueueOwner {
            user: user.parse().unwrap(),
            address: None,
            teams: Arc::default(),
        }));
        let id = create.queue_id;
        log.apply(Command::CreateQueue(create)).unwrap();
        id
    };
    let first = create(&mut log, 1, "bob");
    log.subscribe(first, &only("north")).unwrap();
    log.apply(Command::DeleteQueue(first)).unwrap();
    let foreign = create(&mut log, 2, "eve");
    assert_eq!(log.takers("north"), [first]);
    log.apply(Command::DeleteQueue(foreign)).unwrap();
    let second = create(&mut log, 3, "bob");
    assert_eq!([log.takers("north"), log.takers("south")], [vec![second], vec![]]);
    let own = log.image.routing.subscription(&named("placed"), second).unwrap();
    assert_eq!(own.id(), first, "its ARN stays");

    log.apply(Command::DeleteQueue(second)).unwrap();
    let foreign = create(&mut log, 4, "eve");
    log.subscribe(foreign, &Terms::default()).unwrap();
    assert_eq!(log.takers("north"), [foreign]);
}
