//! The groups that a changed topic concerns.

use super::*;

#[test]
fn group_is_found_until_its_last_subscriber_has_left() {
    let mut state = State::default();
    let mut subscribe = |member: u8, subscription: Option<Subscription>| {
        let value = subscription.map(|subscription| MemberValue {
            instance_id: None,
            subscription,
            client_id: String::new(),
            client_host: String::new(),
            max_poll_interval: Duration::ZERO,
            uses_lease: false,
        });
        state.replay(&Record::Member {
            group: group_id(),
            member: member_id(member),
            value: value.map(Arc::new),
        });
        ["t1", "t2", "u"].map(|topic| state.subscribers(&name(topic)).len())
    };
    let pattern = Subscription::new(BTreeSet::new(), Some("t.".to_owned()), AssignorName::Range);
    let names = (2..40).map(|number| name(&format!("t{number}"))).collect();
    let many = Subscription::new(names, None, AssignorName::Range);
    assert_eq!(subscribe(1, Some(subscription(&["t1"]))), [1, 0, 0]);
    assert_eq!(subscribe(2, Some(subscription(&["t1", "u"]))), [1, 0, 1]);
    assert_eq!(subscribe(2, None), [1, 0, 0]);
    assert_eq!(subscribe(1, pattern.ok()), [1, 1, 0]);
    assert_eq!(subscribe(1, many.ok()), [0, 1, 0]);
    assert_eq!(subscribe(1, None), [0, 0, 0]);
    assert_eq!(state, State::default());
}

#[test]
fn group_is_found_only_by_the_topics_of_its_offsets() {
    let found = |bench: &Bench| {
        [1, 2].map(|topic| {
            bench
                .coordinator
                .latest()
                .groups_with_offsets_in(topic_id(topic))
                .count()
        })
    };
    let mut bench = Bench::new(&[1, 2]);
    bench.commit(None, &[("t2", 0, 5), ("t2", 1, 5), ("t2", 1, 6)]);
    bench.fail_over();
    assert_eq!(found(&bench), [0, 1]);
    bench.set_topics(&[1]);
    assert_eq!(found(&bench), [0, 0]);
}
