//! Suggests similar names if a topic, group, queue or config does not exist.

use std::time::Duration;

use tidelog_client::{Admin, Error, ErrorCode};
use tidelog_toolkit::admin::AdminExt as _;
pub(crate) use tidelog_toolkit::suggest::near;
use tidelog_types::advice::without_advice;

use crate::exit::{self, Exit, Failure};
use crate::staleness::stale;

/// Timeout of a call that only improves a message, which is delayed meanwhile.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a hint for an error about the unknown name `wanted`. The hint suggests a similar name,
/// or else the command that lists all names.
pub(crate) fn hint<'a>(wanted: &str, names: impl IntoIterator<Item = &'a str>, listed_by: &str) -> String {
    near(wanted, names).map_or_else(
        || format!("see `{listed_by}`"),
        |name| format!("did you mean {name:?}?"),
    )
}

/// Converts a topic error into a failure. Suggests a similar name if the topic does not exist.
pub(crate) async fn topic_error(admin: &Admin, name: &str, error: Error) -> anyhow::Error {
    if !matches!(
        error.code(),
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)
    ) {
        return error.into();
    }
    no_topic(admin, name).await.into()
}

/// Builds the failure for a topic that does not exist.
pub(crate) async fn no_topic(admin: &Admin, name: &str) -> Failure {
    let admin = admin.clone().timeout(LOOKUP_TIMEOUT);
    let listed = admin.list_topics(true).await;
    if let Some(why) = listed
        .as_ref()
        .ok()
        .and_then(|listed| stale(listed.answered_by.as_ref()))
    {
        let text =
            format!("topic {name:?} was not found, but it may exist: {why}; check `tidelog cluster health`");
        return Failure::new(Exit::Unhealthy, text);
    }
    if let Some(failure) = queue_for_topic(&admin, name).await {
        return failure;
    }
    let names: Vec<String> = listed.map_or_else(
        |_| Vec::new(),
        |listed| listed.topics.into_iter().map(|topic| topic.name).collect(),
    );
    let hint = hint(name, names.iter().map(String::as_str), "tidelog topic list");
    Failure::new(Exit::NotFound, format!("topic {name:?} does not exist; {hint}"))
}

/// Builds the failure for a missing topic whose name belongs to a queue on other topics.
pub(crate) async fn queue_for_topic(admin: &Admin, name: &str) -> Option<Failure> {
    let admin = admin.clone().timeout(LOOKUP_TIMEOUT);
    // The list comes first, because brokers would note a refused description as a missing right.
    let queues = admin.tools().list_queue_names(None).await.ok()?;
    let queue = queues.iter().find(|queue| *queue == name)?;
    let topics = admin.tools().queue_summary(queue).await.ok()?.topics;
    let advice = match topics.as_slice() {
        [] => return None,
        all if all.contains(queue) => return None,
        [topic] => {
            format!("use `tidelog queue send`, `queue peek` or `queue work`, or name its topic {topic}")
        }
        all => format!(
            "use `tidelog queue peek` or `queue work`, or name one of its topics: {}",
            all.join(", ")
        ),
    };
    Some(Failure::new(
        Exit::NotFound,
        format!("{name:?} is a queue, not a topic; {advice}"),
    ))
}

/// Converts a config error into a failure. Suggests a similar name if a config does not exist.
pub(crate) fn config_error<'a>(names: impl IntoIterator<Item = &'a str>, error: Error) -> anyhow::Error {
    if error.code() != Some(ErrorCode::InvalidConfig) {
        return error.into();
    }
    let known = tidelog_broker_server::TOPIC_CONFIGS;
    let unknown = names.into_iter().find(|name| !known.contains(name));
    let Some((name, suggestion)) = unknown.and_then(|name| Some((name, near(name, known.iter().copied())?)))
    else {
        return error.into();
    };
    let advice = error.advice().unwrap_or_default().to_owned();
    let (exit, text) = exit::describe(&error.into());
    // An error about another config keeps its advice.
    let is_about_name = text.contains(&format!("{name:?}"));
    let text = if is_about_name {
        without_advice(&text, &advice)
    } else {
        &text
    };
    Failure::new(exit, format!("{text}; did you mean {suggestion:?}?")).into()
}

/// Converts a group error into a failure. Suggests a similar name if the group does not exist.
pub(crate) async fn group_error(admin: &Admin, name: &str, error: Error) -> anyhow::Error {
    if error.code() != Some(ErrorCode::GroupIdNotFound) {
        return error.into();
    }
    let listing = tokio::time::timeout(
        LOOKUP_TIMEOUT,
        admin.clone().timeout(LOOKUP_TIMEOUT).list_groups(),
    )
    .await;
    let names: Vec<String> = match listing {
        Ok(Ok(listed)) => listed.groups.into_iter().map(|group| group.group_id).collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    };
    let hint = hint(name, names.iter().map(String::as_str), "tidelog group list");
    Failure::new(Exit::NotFound, format!("group {name:?} does not exist; {hint}")).into()
}

/// Passes on the result of a call for a queue. Suggests a similar name if the queue does not exist.
pub(crate) async fn for_queue<T>(admin: &Admin, name: &str, result: Result<T, Error>) -> anyhow::Result<T> {
    if !result
        .as_ref()
        .is_err_and(|error| error.code() == Some(ErrorCode::GroupIdNotFound))
    {
        return Ok(result?);
    }
    let queues = admin
        .clone()
        .timeout(LOOKUP_TIMEOUT)
        .tools()
        .list_queue_names(None)
        .await
        .unwrap_or_default();
    if queues.iter().any(|queue| queue == name) {
        // The error is about another queue, such as that of the dead letters.
        return Ok(result?);
    }
    let hint = hint(name, queues.iter().map(String::as_str), "tidelog queue list");
    Err(Failure::new(Exit::NotFound, format!("queue {name:?} does not exist; {hint}")).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 5] = ["orders", "order-events", "payments", "Flights", "x"];

    #[test]
    fn unknown_config_error_suggests_similar_name() {
        let message_for = |name, code| {
            let error = Error::new(tidelog_client::ErrorKind::Refused(code), "no such config");
            exit::describe(&config_error([name], error)).1
        };
        let message = message_for("min.insync.replica", ErrorCode::InvalidConfig);
        assert!(
            message.ends_with("no such config; did you mean \"min.insync.replicas\"?"),
            "{message}"
        );
        for (name, code) in [
            ("segment.bytes", ErrorCode::InvalidConfig),
            ("min.insync.replicas", ErrorCode::InvalidConfig),
            ("min.insync.replica", ErrorCode::TopicAlreadyExists),
        ] {
            let message = message_for(name, code);
            assert!(message.ends_with("no such config"), "{message}");
        }
    }

    #[test]
    fn hint_suggests_name_or_list_command() {
        let of = |wanted| hint(wanted, NAMES, "tidelog topic list");
        assert_eq!(of("ordrs"), "did you mean \"orders\"?");
        assert_eq!(of("inventory"), "see `tidelog topic list`");
    }

    #[test]
    fn suggestion_replaces_only_the_advice() {
        let fact = "\"retention; ms\" is not a topic config";
        let refusal = tidelog_types::Refusal::new(ErrorCode::InvalidConfig, fact).with_advice("omit it");
        let (_, message) = exit::describe(&config_error(["retention; ms"], refusal.into()));
        assert_eq!(
            message,
            format!("INVALID_CONFIG: {fact}; did you mean \"retention.ms\"?")
        );
    }
}
