//! Warns of a new subject that looks mistyped. Any name is valid, so a mistake would check nothing.

use std::time::Duration;

use tidelog_client::Admin;
use tidelog_client::admin::Subject;

use crate::{report, suggest};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn warn_if_mistyped(admin: &Admin, subject: &str) {
    let Ok(listed) = admin.clone().timeout(LOOKUP_TIMEOUT).list_topics(false).await else {
        return;
    };
    let topics: Vec<&str> = listed.topics.iter().map(|topic| topic.name.as_str()).collect();
    if let Some(meant) = meant(subject, &topics) {
        report!("tidelog: warning: no topic uses the subject {subject:?}; did you mean {meant:?}?");
    }
}

fn meant(subject: &str, topics: &[&str]) -> Option<String> {
    match subject.parse::<Subject>().ok()?.topic() {
        Some((topic, _)) if topics.contains(&topic.as_str()) => None,
        Some((topic, part)) => {
            let near = suggest::near(topic.as_str(), topics.iter().copied())?;
            Some(format!("{near}-{}", part.name()))
        }
        None => topics.contains(&subject).then(|| format!("{subject}-value")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_near_a_topic_is_doubted() {
        let subjects = [
            "orders",
            "order-key",
            "orders-value",
            "payments-value",
            "money.proto",
        ];
        assert_eq!(
            subjects.map(|subject| meant(subject, &["orders"]).unwrap_or_default()),
            ["orders-value", "orders-key", "", "", ""]
        );
    }
}
