use super::*;
use crate::queue::QueueSettings;
use crate::routing::Fault;
use crate::testing::arguments;

fn declare(pairs: &[(&str, Value)]) -> Result<QueueDeclaration, Refusal> {
    QueueDeclaration::new(&Vhost::new("shop"), "jobs", true, false, &arguments(pairs))
}

#[test]
fn extreme_arguments_become_valid_configs() {
    let declaration = declare(&[
        ("x-message-ttl", Value::Integer(0)),
        ("x-max-length", Value::Integer(0)),
        ("x-overflow", "reject-publish".into()),
        ("x-delivery-limit", Value::Integer(999)),
        ("x-dead-letter-exchange", "".into()),
        ("x-dead-letter-routing-key", Value::Text(vec![b','; 255])),
    ])
    .unwrap();
    let settings = QueueSettings::validated(&declaration.configs(FeatureLevel::NEWEST)).unwrap();
    assert_eq!(
        (settings.time_to_live, settings.delivery_limit),
        (Some(INSTANT_TTL), Some(1000))
    );
    assert_eq!(
        (settings.max_length, settings.overflow),
        (Some(0), Overflow::RejectPublish)
    );
    assert_eq!(
        settings.dead_letter_exchange.as_deref(),
        declaration.options.dead_letter_exchange.as_ref()
    );
    assert!(
        !settings.drops_dead
            && QueueSettings::trusted(&declare(&[]).unwrap().configs(FeatureLevel::NEWEST)).drops_dead
    );
}

#[test]
fn invalid_or_unserved_argument_fails_a_precondition() {
    for (name, value) in [
        ("x-expires", Value::Integer(0)),
        ("x-message-ttl", Value::Integer(-1)),
        ("x-message-ttl", "10".into()),
        ("x-max-priority", Value::Integer(256)),
        ("x-dead-letter-exchange", Value::Integer(1)),
        ("x-dead-letter-routing-key", "alone".into()),
        ("x-overflow", "drop-tail".into()),
        ("x-max-length-bytes", Value::Integer(-1)),
        ("x-queue-type", "lazy".into()),
    ] {
        assert_eq!(
            Fault::of(&declare(&[(name, value)]).unwrap_err()),
            Fault::Precondition,
            "{name}"
        );
    }
}

#[test]
fn stream_takes_only_limits_of_its_log() {
    let stream = |name, value| declare(&[("x-queue-type", "stream".into()), (name, value)]);
    let week = stream("x-max-age", "7D".into()).unwrap();
    assert_eq!(
        week.retention().map(|(_, value)| value),
        [Some("604800000".into()), None]
    );
    assert!(
        week.check_equivalent(&declare(&[("x-max-age", "7D".into())]).unwrap())
            .is_err()
    );
    for age in ["7d", "0s", "", "é", "-1h"] {
        assert!(stream("x-max-age", age.into()).is_err(), "{age}");
    }
    assert!(stream("x-message-ttl", Value::Integer(5)).is_err());
}

#[test]
fn quorum_queue_gets_its_defaults_from_level_6_on() {
    let settings = |level, more: &[(&str, Value)]| {
        let own = [
            ("x-queue-type", "quorum".into()),
            ("x-dead-letter-strategy", "at-least-once".into()),
        ];
        let configs = declare(&[&own, more].concat())
            .unwrap()
            .configs(FeatureLevel(level));
        let all = QueueSettings::validated(&configs).unwrap();
        (
            all.ranking.is_quorum,
            all.delivery_limit,
            all.keeps_at_limit,
            all.awaits_route,
        )
    };
    assert_eq!(settings(5, &[]), (false, None, false, false));
    assert_eq!(settings(6, &[]), (true, Some(21), true, false));
    let chosen = [
        ("x-dead-letter-exchange", "failed".into()),
        ("x-delivery-limit", Value::Integer(-1)),
        ("x-overflow", "reject-publish".into()),
    ];
    assert_eq!(settings(6, &chosen), (true, None, false, true));
    assert_eq!(settings(6, &chosen[1..]), (true, None, false, false));
}

#[test]
fn only_arguments_with_an_effect_are_compared() {
    let hinted = declare(&[("x-queue-type", "quorum".into()), ("team", Value::Void)]).unwrap();
    let limited = declare(&[("x-max-length", Value::Integer(5))]).unwrap();
    assert_eq!(declare(&[]).unwrap().check_equivalent(&hinted), Ok(()));
    assert!(hinted.check_equivalent(&limited).is_err());
    assert_eq!(
        limited.check_equivalent(&hinted).unwrap_err().message,
        "inequivalent arg 'x-max-length' for queue 'jobs' in vhost 'shop': \
         received none but current is '5'"
    );
    assert_eq!(hinted.check_met_by(&BTreeMap::new()), Ok(()));
    assert_eq!(
        limited.check_met_by(&limited.configs(FeatureLevel::NEWEST)),
        Ok(())
    );
    assert!(limited.check_met_by(&BTreeMap::new()).is_err());
}

#[test]
fn undefined_type_is_no_type() {
    let undefined = declare(&[("x-queue-type", "undefined".into())]);
    assert_eq!(undefined.unwrap(), declare(&[]).unwrap());
}
