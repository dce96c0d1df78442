//! The fixture has three commands, and then seven stored records.

use tidelog_cluster::queue::{QueueExtras, QueueImage, QueueSettings};
use tidelog_cluster::routing::Value;
use tidelog_cluster::routing::sns::Terms;
use tidelog_cluster::{ClusterImage, Command, CommandOutput, Outcome};
use tidelog_types::space::Space;
use tidelog_types::{ErrorCode, Refusal};

use super::*;
use crate::codec::record::StoredRecord;
use crate::codec::{self, command, outcome, record};

fn fixture() -> Vec<Vec<u8>> {
    let lines = include_str!("../../../fixtures/routing-v1.hex").lines();
    lines.map(|line| hex::decode(line).unwrap()).collect()
}

#[test]
fn stored_commands_are_written_back_unchanged_or_refused() {
    for bytes in &fixture()[..3] {
        assert_eq!(command::to_bytes(&command::from_bytes(bytes).unwrap()), *bytes);
        assert!(command::from_bytes(&bytes[..bytes.len() - 1]).is_err());
    }
    let Ok(Command::AlterRouting(alter)) = command::from_bytes(&fixture()[0]) else {
        panic!("the first command changes the routing");
    };
    assert_eq!(
        (alter.sender.epoch.0, alter.sequence, alter.edits.len()),
        (5, 9, 11)
    );
}

#[test]
fn stored_records_rebuild_the_routing_and_its_indexes() {
    let mut image = ClusterImage::default();
    for bytes in &fixture()[3..] {
        let Ok(codec::Value::Record(message)) = codec::decode(bytes) else {
            panic!("the line is a record");
        };
        let Ok(StoredRecord::Change(change)) = record::from_message(message.clone()) else {
            panic!("the record is a change");
        };
        assert_eq!(record::to_message(&change), message);
        image.replay(MetadataIndex(8), &[change]);
    }
    let (routing, shop) = (&image.routing, Vhost::new("shop"));
    let queue = image.queue_by_name(&shop.queue("jobs")).unwrap();
    assert_eq!(queue.expires().map(|time| time.as_secs()), Some(1));
    assert_eq!(routing.consumer_count(queue.id), 1);
    assert!(routing.claimant(&shop.queue("mine")).is_some());
    let binding = routing
        .bindings_to(&Destination::Queue(queue.id))
        .next()
        .cloned()
        .unwrap();
    assert!(routing.exchange(&binding.source).unwrap().auto_delete);
    assert_eq!(
        Value::Table(binding.arguments.clone()).to_string(),
        "{a: [null, true, -2, 1.5, 314e-2, 7, t, b, {n: 1}]}"
    );
}

#[test]
fn each_edits_shortage_reaches_the_proposer() {
    let full = Refusal {
        shortage: Some(Space::Bindings),
        ..Refusal::new(ErrorCode::InvalidRequest, "full")
    };
    let sent = Outcome {
        index: MetadataIndex(1),
        result: Ok(CommandOutput::RoutingAltered(vec![Ok(()), Err(full)])),
    };
    assert_eq!(outcome::from_bytes(&outcome::to_bytes(sent.clone())), Ok(sent));
}

#[test]
fn stored_policy_and_plugin_exchange_keep_their_meaning() {
    let shop = Vhost::new("shop");
    let table = |name: &str, value: Value| [(name.to_owned(), value)].into();
    let policy = Arc::new(Policy {
        vhost: shop.clone(),
        name: "cap".into(),
        is_operator: true,
        pattern: Policy::pattern("^j").unwrap(),
        apply_to: "queues".parse().unwrap(),
        priority: -2,
        definition: table("max-length", Value::Integer(7)),
    });
    let mut exchange = Exchange::new(
        &shop,
        "x",
        "x-delayed-message",
        &table("x-delayed-type", "topic".into()),
    )
    .unwrap();
    exchange.vhost = Some(shop.clone());
    let edits = [
        Edit::SetPolicy(Arc::clone(&policy)),
        Edit::DeletePolicy(policy.id()),
        Edit::DeclareExchange(shop.exchange("x"), exchange),
    ];
    let requests = edits.map(|edit| EditRequest {
        vhost: shop.clone(),
        user: None,
        subscriber: None,
        edit,
    });
    let command = Command::AlterRouting(AlterRouting {
        sender: owner_from(1, 5).unwrap(),
        sequence: 9,
        edits: requests.into(),
    });
    let stored = include_str!("../../../fixtures/policies-v1.hex").trim();
    assert_eq!(hex::encode(command::to_bytes(&command)), stored);
    let bytes = hex::decode(stored).unwrap();
    assert_eq!(command::from_bytes(&bytes).unwrap(), command);
    assert!(command::from_bytes(&bytes[..bytes.len() - 1]).is_err());

    let Ok(Command::CreateQueue(create)) = command::from_bytes(&fixture()[2]) else {
        panic!("the third command declares a queue");
    };
    let mut queue = QueueImage {
        id: create.queue_id,
        name: create.name,
        topics: Vec::new(),
        follows_members: false,
        settings: QueueSettings::default(),
        configs: create.configs,
        extras: QueueExtras {
            declaration: create.extras.declaration,
            ..QueueExtras::default()
        },
    };
    queue.set_policies(vec![(&*policy).into()]);
    let read = codec::queue::image_from(codec::queue::image_to(&queue)).unwrap();
    assert_eq!((read.settings.max_length, &read), (Some(7), &queue));
}

#[test]
fn stored_sns_edits_keep_their_meaning() {
    let (topic, queue) = (
        Vhost::default().exchange("t"),
        QueueId::from_slice(&[1; 16]).unwrap(),
    );
    let terms = Terms {
        is_raw: true,
        filter: Some("{}".to_owned()),
        redrive: Some(("spare".parse().unwrap(), queue)),
        ..Terms::default()
    };
    let edits = [
        Edit::DeclareExchange(topic.clone(), Exchange::of(ExchangeKind::Sns)),
        Edit::Annotate(topic.clone(), [("tag.a".to_owned(), Value::Void)].into()),
        Edit::Subscribe(terms.binding(topic, queue), Some(MetadataIndex(7))),
    ];
    let requests = edits.map(|edit| EditRequest {
        vhost: Vhost::default(),
        user: None,
        subscriber: None,
        edit,
    });
    let command = Command::AlterRouting(AlterRouting {
        sender: owner_from(1, 5).unwrap(),
        sequence: 9,
        edits: requests.into(),
    });
    let stored = include_str!("../../../fixtures/sns-v1.hex").trim();
    assert_eq!(hex::encode(command::to_bytes(&command)), stored);
    let bytes = hex::decode(stored).unwrap();
    assert_eq!(command::from_bytes(&bytes).unwrap(), command);
    assert!(command::from_bytes(&bytes[..bytes.len() - 1]).is_err());
}
