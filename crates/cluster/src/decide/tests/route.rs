//! Tests of the routes that decided bindings give.

use std::sync::Arc;

use proptest::prelude::*;

use super::routing::{binding, declaration, named};
use super::{Command, ErrorCode, Log, Refusal, delete};
use crate::queue::DELAY_NOTE;
use crate::queue::filter::{fits, words};
use crate::route::{Envelope, MAX_STEPS, MAX_STORED_TARGETS, Need, Origin, Route, route};
use crate::routing::{Binding, Destination, Edit, Exchange, ExchangeKind, Fault, Value, Vhost};
use crate::testing::arguments;

impl Log {
    /// Routes for a client that may write to every name but `q2`.
    pub(super) fn publish(
        &self,
        exchange: &str,
        keys: &[&str],
        headers: &[(&str, Value)],
    ) -> Result<Route, Fault> {
        let headers = || arguments(headers);
        let envelope = Envelope {
            exchange,
            keys,
            headers: &headers,
        };
        let found = route(
            &self.image,
            &Vhost::default(),
            envelope,
            Origin::Client,
            &|need| match need {
                Need::Name("q2") => Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, "denied")),
                _ => Ok(()),
            },
        );
        found.map_err(|refusal| Fault::of(&refusal))
    }

    fn direct_with_alternate(&mut self, name: &str, alternate: &str) {
        let exchange = Exchange {
            alternate: Some(named(alternate)),
            ..Exchange::of(ExchangeKind::Direct)
        };
        self.edit(1, Edit::DeclareExchange(named(name), exchange))
            .unwrap();
    }
}

fn tokens(found: Result<Route, Fault>) -> Vec<u128> {
    found.unwrap().memory.iter().map(|id| id.token).collect()
}

proptest! {
    #[test]
    fn index_of_patterns_misses_no_binding(
        patterns in prop::collection::vec("[ab*#]?(\\.[ab*#]?){0,3}", 1..8),
        key in "[ab]?(\\.[ab]?){0,3}",
    ) {
        let (mut log, mut expected) = (Log::with_brokers(1), Vec::new());
        for (token, pattern) in (0_u128..).zip(&patterns) {
            log.bind(binding("amq.topic", pattern, Destination::Memory(log.memory(token))));
            if *pattern == key || fits(pattern, words(Some(key.as_bytes()))) {
                expected.push(token);
            }
        }
        prop_assert_eq!(tokens(log.publish("amq.topic", &[key.as_str()], &[])), expected);
    }
}

#[test]
fn headers_match_by_type_and_void_by_presence() {
    let mut log = Log::with_brokers(1);
    for (token, mode) in [(0, "all"), (1, "any"), (2, "all-with-x"), (3, "any-with-x")] {
        let wanted = [
            ("x-match", Value::from(mode)),
            ("n", Value::Integer(1)),
            ("v", Value::Void),
            ("x-a", Value::Void),
        ];
        log.bind(Binding {
            arguments: arguments(&wanted),
            ..binding("amq.match", "", Destination::Memory(log.memory(token)))
        });
    }
    let reached = |headers: &[(&str, Value)]| tokens(log.publish("amq.match", &[""], headers));
    assert_eq!(
        reached(&[("n", Value::Integer(1)), ("v", "any".into())]),
        [0, 1, 3]
    );
    assert_eq!(reached(&[("n", "1".into()), ("x-a", Value::Void)]), [3]);
    log.bind(Binding {
        arguments: arguments(&[("kind", "paid".into())]),
        ..binding("amq.match", "", Destination::Memory(log.memory(4)))
    });
    let bytes = [("kind", Value::Bytes(b"paid".to_vec()))];
    assert_eq!(tokens(log.publish("amq.match", &[""], &bytes)), [4]);
}

#[test]
fn cycles_and_several_keys_give_one_copy() {
    let mut log = Log::with_brokers(3);
    let queue = Destination::Queue(log.declare(1, false, &[]));
    log.bind(binding(
        "amq.fanout",
        "",
        Destination::Exchange(named("amq.direct")),
    ));
    log.bind(binding(
        "amq.direct",
        "a",
        Destination::Exchange(named("amq.fanout")),
    ));
    log.bind(binding("amq.direct", "a", queue.clone()));
    log.bind(binding("amq.direct", "b", queue));
    assert_eq!(
        log.publish("amq.fanout", &["a", "b"], &[]).unwrap().stored.len(),
        1
    );
    log.apply(delete(1)).unwrap();
    let route = log.publish("amq.fanout", &["a"], &[]).unwrap();
    assert_eq!((route.stored.len(), route.suspended.len()), (0, 1));
    assert_eq!(log.publish("", &["q1"], &[]), Err(Fault::Precondition));
}

#[test]
fn alternate_exchange_takes_only_unmatched_messages() {
    let mut log = Log::with_brokers(1);
    log.direct_with_alternate("x", "y");
    log.direct_with_alternate("y", "x");
    for (token, source, key) in [(0, "x", "a"), (1, "y", "a"), (2, "y", "b")] {
        log.bind(binding(source, key, Destination::Memory(log.memory(token))));
    }
    assert_eq!(
        ["a", "b", "c"].map(|key| tokens(log.publish("x", &[key], &[]))),
        [vec![0], vec![2], vec![]]
    );
    assert_eq!(log.publish("z", &["a"], &[]), Err(Fault::NotFound));
}

#[test]
fn no_way_to_the_default_exchange_avoids_a_queues_right() {
    let mut log = Log::with_brokers(3);
    log.declare(1, false, &[]);
    log.edit(1, Edit::Claim(log.memory(1), "q2".parse().unwrap()))
        .unwrap();
    log.direct_with_alternate("x", "");
    let names = [1, 2].map(|token| log.memory(token).name());
    for exchange in ["", "amq.default", "x"] {
        assert_eq!(log.publish(exchange, &["q1"], &[]).unwrap().stored.len(), 1);
        assert_eq!(
            log.publish(exchange, &["q1", "q2"], &[]),
            Err(Fault::AccessRefused)
        );
        assert_eq!(
            tokens(log.publish(exchange, &[names[0].as_str(), names[1].as_str()], &[])),
            [2]
        );
    }
}

#[test]
fn message_with_too_much_work_is_refused() {
    let mut log = Log::with_brokers(1);
    log.bind(binding("amq.direct", "a", Destination::Memory(log.memory(0))));
    assert_eq!(
        log.publish("amq.direct", &vec!["a"; MAX_STEPS], &[]),
        Err(Fault::Precondition)
    );
}

#[test]
fn binding_is_refused_before_messages_take_too_many_steps() {
    for source in ["amq.topic", "amq.match"] {
        let mut log = Log::with_brokers(1);
        let (queue, text) = (log.memory(0), "x".repeat(3900));
        let heavy = |number: usize| {
            Arc::new(Binding {
                arguments: arguments(&[("a", text.as_str().into())]),
                ..binding(source, &format!("#.{number:0250}"), Destination::Memory(queue))
            })
        };
        let refused = (0..1000)
            .find(|number| log.edit(1, Edit::Bind(heavy(*number))).is_err())
            .unwrap();
        let key = ["a"; 16].join(".");
        assert!(log.publish(source, &[key.as_str()], &[]).unwrap().steps > MAX_STEPS * 9 / 10);
        log.edit(1, Edit::Unbind(heavy(0))).unwrap();
        log.edit(1, Edit::Bind(heavy(refused))).unwrap();
    }
}

#[test]
fn binding_is_refused_before_a_message_has_too_many_queues() {
    let mut log = Log::with_brokers(3);
    let last = Destination::Queue(log.declare(1, false, &[]));
    for number in (2_u32..).take(MAX_STORED_TARGETS) {
        let queue = Destination::Queue(log.declare(number, false, &[]));
        for source in ["amq.fanout", "amq.direct", "amq.topic"] {
            log.bind(binding(source, "a.*", queue.clone()));
        }
    }
    for (source, key, is_taken) in [
        ("amq.fanout", "b", false),
        ("amq.direct", "a.*", false),
        ("amq.direct", "b", true),
        ("amq.topic", "#", false),
        ("amq.topic", "a.b", false),
        ("amq.topic", "b.*", true),
    ] {
        let result = log.edit(1, Edit::Bind(Arc::new(binding(source, key, last.clone()))));
        assert_eq!(result.is_ok(), is_taken, "{source} {key}");
        assert_eq!(
            log.publish(source, &["a.*"], &[]).unwrap().stored.len(),
            MAX_STORED_TARGETS
        );
    }
}

#[test]
fn hash_divides_by_weight_and_moves_keys_only_to_a_new_binding() {
    let mut log = Log::with_brokers(3);
    let exchange = Exchange::of(ExchangeKind::ConsistentHash);
    log.edit(1, Edit::DeclareExchange(named("h"), exchange)).unwrap();
    let mut choices = [(1, "1"), (2, "3"), (3, "4")].map(|(token, weight)| {
        log.bind(binding("h", weight, Destination::Memory(log.memory(token))));
        let all = (0..4000).flat_map(|key| tokens(log.publish("h", &[&key.to_string()], &[])));
        all.collect::<Vec<_>>()
    });
    let [_, before, after] = &mut choices;
    assert!(
        before
            .iter()
            .zip(&*after)
            .all(|(old, new)| old == new || *new == 3)
    );
    for (token, expected) in [(1, 500), (2, 1500), (3, 2000)] {
        let count = after.iter().filter(|own| **own == token).count();
        assert!(count.abs_diff(expected) < 100, "{token}: {count}");
    }
    // Stored keys must keep their queues in every version.
    assert_eq!(after[..8], [2, 3, 2, 1, 2, 2, 3, 3]);
    let unweighed = binding("h", "a", Destination::Memory(log.memory(1)));
    assert_eq!(
        log.edit(1, Edit::Bind(Arc::new(unweighed))),
        Err(Fault::Precondition)
    );
}

#[test]
fn delayed_message_counts_its_later_copies_and_needs_a_way_on() {
    let mut log = Log::with_brokers(3);
    let pairs = [
        ("x-delayed-type", "direct".into()),
        ("alternate-exchange", "".into()),
    ];
    let exchange = Exchange::new(
        &Vhost::default(),
        "later",
        "x-delayed-message",
        &arguments(&pairs),
    );
    let mut waiting = declaration(1, false, &[]);
    (waiting.name, waiting.extras.declaration) = (named("later").delay_queue(), None);
    waiting
        .extras
        .notes
        .insert(DELAY_NOTE.to_owned(), "true".to_owned());
    log.apply(Command::CreateQueue(waiting)).unwrap();
    log.edit(1, Edit::DeclareExchange(named("later"), exchange.unwrap()))
        .unwrap();
    for token in 1..=3 {
        log.bind(binding("later", "k", Destination::Memory(log.memory(token))));
    }
    let delay = [("x-delay", Value::Integer(5))];
    let route = log.publish("later", &["k"], &delay).unwrap();
    assert_eq!((route.copy_count(), route.delay.unwrap().copies), (1, 3));
    assert!(log.publish("later", &["unbound"], &delay).is_err());
}
