//! A request's reference to a topic, by name or id.

use std::fmt;
use std::sync::Arc;

use tidelog_cluster::image::{ClusterImage, TopicImage};
use tidelog_types::advice::Explanation;
use tidelog_types::{ErrorCode, Refusal, TopicId, TopicName, check_topic_id};

use super::Operation;
use crate::service::Caller;

/// A request's reference to a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TopicRef {
    /// By name. If an id is given too, the named topic must have that id; see [`check_topic_id`]
    /// for the reason.
    Named { name: Arc<str>, id: Option<TopicId> },
    /// By id alone.
    Id(TopicId),
}

impl TopicRef {
    /// Refers to the topic that currently has this name.
    pub fn named(name: impl Into<Arc<str>>) -> Self {
        Self::Named {
            name: name.into(),
            id: None,
        }
    }

    /// Finds the topic in an image, for a caller that may describe it.
    pub fn describe(&self, image: &ClusterImage, caller: &Caller) -> Result<Arc<TopicImage>, Refusal> {
        self.find_authorized(image, caller, Operation::Describe)
    }

    /// Finds the topic in an image, and authorizes the operation on it.
    pub(in crate::service) fn find_authorized(
        &self,
        image: &ClusterImage,
        caller: &Caller,
        operation: Operation,
    ) -> Result<Arc<TopicImage>, Refusal> {
        self.find(
            image,
            |name| caller.authorize(operation, name),
            |found| caller.authorize_by_id(operation, found),
        )
    }

    /// Finds the topic for a caller whose right on the cluster covers all topics.
    pub fn find_for_operator(
        &self,
        image: &ClusterImage,
        caller: &Caller,
    ) -> Result<Arc<TopicImage>, Refusal> {
        let check = |name: &TopicName| caller.check_internal(Operation::Describe, name);
        self.find(image, check, |found| check(&found.name))
    }

    /// Finds the topic if it exists and the caller may describe it. Records no refusal.
    pub fn find_visible(&self, image: &ClusterImage, caller: &Caller) -> Option<Arc<TopicImage>> {
        let found = self.find_for_operator(image, caller).ok();
        found.filter(|found| caller.may_know(&found.name))
    }

    /// Authorizes the operation on `found`, the topic that this reference resolved to earlier.
    pub(in crate::service) fn authorize_again(
        &self,
        found: &TopicImage,
        caller: &Caller,
        operation: Operation,
    ) -> Result<(), Refusal> {
        match self {
            Self::Named { .. } => caller.authorize_found(operation, found),
            Self::Id(_) => caller.authorize_by_id(operation, found),
        }
    }

    /// Finds the topic. Calls `check_name` before a lookup by name, and `check_found` after a
    /// lookup by id.
    fn find(
        &self,
        image: &ClusterImage,
        check_name: impl FnOnce(&TopicName) -> Result<(), Refusal>,
        check_found: impl FnOnce(&TopicImage) -> Result<(), Refusal>,
    ) -> Result<Arc<TopicImage>, Refusal> {
        match self {
            Self::Named { name, id } => {
                let parsed = name.parse::<TopicName>().ok();
                if let Some(parsed) = &parsed {
                    check_name(parsed)?;
                }
                let found = parsed.and_then(|parsed| image.topic_by_name(&parsed));
                check_topic_id(self, *id, found.map(|topic| topic.id))?;
                found.cloned().ok_or_else(|| unknown_topic(name))
            }
            Self::Id(id) => {
                let found = image.topic(*id).ok_or_else(|| {
                    let text = format!("topic id {id} is unknown to this broker");
                    Refusal::new(ErrorCode::UnknownTopicId, text)
                        .with_advice("the topic was deleted, or the broker's metadata is behind")
                })?;
                check_found(found)?;
                Ok(Arc::clone(found))
            }
        }
    }

    /// Finds a deleted but still restorable topic in an image, and authorizes the operation on it.
    /// If several deleted topics have the requested name, fails with an error that lists their ids.
    pub(in crate::service) fn find_deleted(
        &self,
        image: &ClusterImage,
        caller: &Caller,
        operation: Operation,
    ) -> Result<Arc<TopicImage>, Refusal> {
        // No internal topic is ever deleted, so the lookup fails for such a name.
        if let Self::Named { name, id: None } = self
            && let Ok(name) = name.parse::<TopicName>()
            && !caller.is_internal(&name)
        {
            caller.authorize(operation, &name)?;
        }
        let found = match self {
            Self::Id(id) | Self::Named { id: Some(id), .. } => image.deleted_topic(*id),
            Self::Named { name, id: None } => {
                let parsed = name.parse::<TopicName>().into_iter();
                let mut named = parsed.flat_map(|parsed| image.deleted_topics_named(parsed));
                let found = named.next();
                let others: Vec<_> = found.into_iter().chain(named.take(MAX_NAMED)).collect();
                if others.len() > 1 {
                    return Err(several(name, &others));
                }
                found
            }
        };
        let Some(topic) = found else {
            let text = format!(
                "cannot restore topic {self}: its restore period has expired, it was deleted permanently, \
                 or it never existed"
            );
            return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, text));
        };
        if !matches!(self, Self::Named { id: None, .. }) {
            caller.authorize_by_id(operation, topic)?;
        }
        Ok(Arc::clone(topic))
    }
}

/// If several deleted topics have the same name, the error lists the first one and at most this
/// many others.
const MAX_NAMED: usize = 4;

fn several(name: &str, topics: &[&Arc<TopicImage>]) -> Refusal {
    let ids: Vec<_> = topics.iter().map(|topic| topic.id.to_string()).collect();
    let text = format!("several deleted topics have the name {name}");
    Refusal::new(ErrorCode::InvalidRequest, text)
        .with_advice(format!("specify one by its id, e.g. {}", ids.join(", ")))
}

/// Displays the topic name or id from the request. The name is truncated, because an invalid name
/// may have any length.
impl fmt::Display for TopicRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named { name, .. } => write!(f, "{name:.*}", TopicName::MAX_LEN),
            Self::Id(id) => id.fmt(f),
        }
    }
}

/// Builds the refusal for an unknown topic name.
fn unknown_topic(name: &str) -> Refusal {
    // An invalid name may have any length, so its error quotes only a part.
    let text = match name.parse::<TopicName>() {
        Ok(name) => Explanation::new(
            format!("topic \"{name}\" does not exist"),
            "create it, or check its name",
        ),
        Err(invalid) => invalid.to_string().into(),
    };
    Refusal::explained(ErrorCode::UnknownTopicOrPartition, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_name_is_truncated_in_errors() {
        let long = TopicRef::named("x".repeat(3_000_000));
        assert_eq!(long.to_string().len(), TopicName::MAX_LEN);
        let refused = long
            .find_authorized(&ClusterImage::default(), &Caller::test(), Operation::Read)
            .unwrap_err();
        assert_eq!(refused.code, ErrorCode::UnknownTopicOrPartition);
        assert!(refused.message.len() < 1000, "{refused}");
        let id = TopicRef::Id(TopicId::from_slice(&[7; 16]).unwrap());
        let refused = id
            .find_authorized(&ClusterImage::default(), &Caller::test(), Operation::Read)
            .unwrap_err();
        assert_eq!(refused.code, ErrorCode::UnknownTopicId);
    }
}
