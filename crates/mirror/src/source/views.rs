//! Finds the cluster's present state among its brokers' answers. A Kafka broker that has lost its
//! controller goes on answering, with old metadata and without an error. This module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidelog_types::{TopicId, TopicName};

use super::connection::{Result, SourceError};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) address: Arc<str>,
    pub(crate) epoch: i32,
}

pub(crate) struct SourceTopic {
    pub(crate) id: TopicId,
    pub(crate) is_internal: bool,
    /// The leader of each partition, in their order.
    pub(crate) leaders: Vec<Option<Leader>>,
    /// Their leader epochs, also where there is no leader. An unknown one is negative.
    pub(super) epochs: Vec<i32>,
}

impl SourceTopic {
    /// False if the topic was created again since it had the id `known`. Some sources have no ids.
    pub(crate) fn is(&self, known: TopicId) -> bool {
        self.id == known || known.0.is_nil()
    }
}

pub(crate) struct Metadata {
    pub(crate) cluster_id: String,
    /// False if the source lists only the groups that the login may describe.
    pub(crate) shows_all_groups: bool,
    /// Those that the login may describe. A topic that the source cannot describe now is an error.
    pub(crate) topics: BTreeMap<TopicName, Result<SourceTopic>>,
}

impl Metadata {
    pub(crate) fn is_redpanda(&self) -> bool {
        self.cluster_id.starts_with("redpanda.")
    }
}

/// The metadata of one broker.
pub(super) struct View {
    pub(super) address: String,
    pub(super) brokers: BTreeMap<i32, Arc<str>>,
    pub(super) metadata: Metadata,
}

/// The highest leader epoch that any broker has shown for each partition.
#[derive(Default)]
pub(super) struct Epochs(BTreeMap<(TopicName, TopicId), Vec<i32>>);

impl View {
    fn topics(&self) -> impl Iterator<Item = ((TopicName, TopicId), &SourceTopic)> {
        let all = self.metadata.topics.iter();
        all.filter_map(|(name, topic)| topic.as_ref().ok().map(|topic| ((name.clone(), topic.id), topic)))
    }

    /// True if this view lacks the broker of `other`, which is then fenced.
    fn leaves_out(&self, other: &Self) -> bool {
        let lists = |view: &Self| view.brokers.values().any(|known| **known == *other.address);
        lists(other) && !lists(self)
    }
}

impl Epochs {
    /// True if the view lacks a partition, or a change of its leader, that is known already.
    pub(super) fn is_behind(&self, view: &View) -> bool {
        view.topics().any(|(key, topic)| {
            self.0.get(&key).is_some_and(|known| {
                let mut pairs = topic.epochs.iter().zip(known);
                topic.epochs.len() < known.len() || pairs.any(|(own, known)| (0..*known).contains(own))
            })
        })
    }

    /// Joins the views that are not behind. A topic counts as soon as one of them has it.
    pub(super) fn newest(&mut self, mut views: Vec<View>) -> Result<View> {
        let disagreement = |what: String| {
            SourceError::Connection(format!(
                "{what}; if that lasts, check the source's brokers and its controller"
            ))
        };
        if views
            .iter()
            .any(|view| view.metadata.cluster_id != views[0].metadata.cluster_id)
        {
            return Err(disagreement(
                "the source's addresses lead to different clusters".to_owned(),
            ));
        }
        // Without an id, a topic that was created again has the same key, and lower epochs.
        self.0.retain(|(_, id), _| !id.0.is_nil());
        for (key, topic) in views.iter().flat_map(View::topics) {
            let known = self.0.entry(key).or_default();
            known.resize(known.len().max(topic.epochs.len()), -1);
            known
                .iter_mut()
                .zip(&topic.epochs)
                .for_each(|(known, own)| *known = *own.max(known));
        }
        views.retain(|view| !self.is_behind(view));
        let fenced: Vec<_> = views
            .iter()
            .map(|one| views.iter().any(|other| other.leaves_out(one)))
            .collect();
        let current = views
            .into_iter()
            .zip(&fenced)
            .filter(|(_, is_fenced)| !**is_fenced || !fenced.contains(&false));
        let mut current = current.map(|(view, _)| view);
        let behind = || disagreement("the source's brokers that respond have old metadata".to_owned());
        let mut joined = current.next().ok_or_else(behind)?;
        for other in current {
            joined.brokers.extend(other.brokers);
            joined.metadata.shows_all_groups &= other.metadata.shows_all_groups;
            for (name, topic) in other.metadata.topics {
                if let (Some(Ok(one)), Ok(other)) = (joined.metadata.topics.get(&name), &topic)
                    && one.id != other.id
                {
                    return Err(disagreement(format!(
                        "the source's brokers disagree about topic {name}"
                    )));
                }
                joined.metadata.topics.entry(name).or_insert(topic);
            }
        }
        self.0.retain(|(name, id), _| {
            joined
                .metadata
                .topics
                .get(name)
                .is_some_and(|now| now.as_ref().map_or(true, |now| now.id == *id))
        });
        Ok(joined)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the view of broker `own`. Each topic has its name, its id and its leader epochs.
    fn view(own: i32, brokers: &[i32], topics: &[(&str, u8, &[i32])]) -> View {
        let topic = |(name, id, epochs): &(&str, u8, &[i32])| {
            let topic = SourceTopic {
                id: TopicId::from_slice(&[*id; 16]).unwrap(),
                is_internal: false,
                leaders: vec![None; epochs.len()],
                epochs: epochs.to_vec(),
            };
            (name.parse().unwrap(), Ok(topic))
        };
        View {
            address: own.to_string(),
            brokers: brokers.iter().map(|id| (*id, id.to_string().into())).collect(),
            metadata: Metadata {
                cluster_id: "old".to_owned(),
                shows_all_groups: true,
                topics: topics.iter().map(topic).collect(),
            },
        }
    }

    #[test]
    fn broker_that_is_cut_off_does_not_count_even_if_it_alone_responds() {
        let mut epochs = Epochs::default();
        let cut_off = || view(1, &[1, 2], &[("orders", 1, &[0, 4])]);
        let newest = epochs.newest(vec![cut_off(), view(2, &[1, 2], &[("orders", 1, &[1, 4])])]);
        assert_eq!(newest.unwrap().address, "2");
        let error = epochs.newest(vec![cut_off()]).err().unwrap();
        assert!(error.to_string().contains("old metadata"), "{error}");
        assert!(
            epochs.is_behind(&view(1, &[1], &[("orders", 1, &[1])])),
            "it lacks a partition"
        );
        assert!(
            !epochs.is_behind(&view(1, &[1], &[("orders", 2, &[0])])),
            "it was created again"
        );
    }

    #[test]
    fn topics_of_all_brokers_count_except_those_of_a_fenced_one() {
        let views = vec![
            view(1, &[1, 2, 3], &[("deleted", 1, &[0])]),
            view(2, &[2, 3], &[]),
            view(3, &[2, 3], &[("new", 2, &[0])]),
        ];
        let newest = Epochs::default().newest(views).unwrap();
        assert!(newest.metadata.topics.keys().map(TopicName::as_str).eq(["new"]));
        assert!(newest.brokers.keys().eq(&[2, 3]));
        let views = [1, 2].map(|id| view(id.into(), &[1, 2], &[("orders", id, &[0])]));
        assert!(Epochs::default().newest(views.into()).is_err());
    }
}
