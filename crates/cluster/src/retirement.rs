//! Takes a broker out of the cluster for good (R16).
//!
//! 1. An operator marks the broker as *retiring*. It gets no new replica, and leads only what no
//!    other broker can. The mark outlasts restarts, and can be taken back.
//! 2. The operator [moves](crate::moves) its replicas and its [vote](crate::voters) to others.
//! 3. Once no [`Obstacle`] is left, the metadata leader removes the broker. The broker may be dead.
//! 4. Its data directory is refused from then on, because it may hold replicas whose deletion is no
//!    longer listed. A broker with the same id and an empty directory is a new broker.

use std::fmt;

use tidelog_types::advice::HasAdvice;
use tidelog_types::{BrokerId, ErrorCode, PartitionRegistration, Refusal, TopicName, plural};

use crate::broker::BrokerImage;
use crate::image::{ClusterImage, TopicImage};

/// Maximum number of ids of removed brokers. None may be forgotten (rule 4).
pub const MAX_REMOVED_BROKERS: usize = 10_000;

/// A reason why a broker cannot be removed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// No move takes so many of its replicas away.
    Replicas(usize),
    /// So many of its replicas are moving away.
    Moves(usize),
    /// It is alive, and has yet to delete its former replicas.
    Deletions,
    /// A deleted topic could not be restored without it.
    LastCopy(TopicName),
    /// A deleted topic would be restored with fewer replicas than its `min.insync.replicas`.
    MinimumCopy(TopicName),
    /// It votes, and no other voters were chosen.
    Vote,
    /// It votes until the chosen voters have taken over.
    VoterChange,
}

impl Obstacle {
    /// True if it stays until an operator acts.
    pub const fn needs_operator(&self) -> bool {
        matches!(
            self,
            Self::Replicas(_) | Self::LastCopy(_) | Self::MinimumCopy(_) | Self::Vote
        )
    }
}

impl HasAdvice for Obstacle {
    fn advice(&self) -> &str {
        match self {
            Self::Replicas(_) | Self::Vote => "decommission it to change that",
            Self::LastCopy(_) | Self::MinimumCopy(_) => {
                "restore the topic and move it, or delete it permanently"
            }
            Self::Moves(_) | Self::Deletions | Self::VoterChange => "",
        }
    }
}

/// Completes a sentence whose subject is the broker.
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = self.advice();
        match self {
            Self::Replicas(count) => write!(f, "has {} with no move; {advice}", plural(*count, "replica")),
            Self::Moves(count) => write!(f, "waits for {} to move", plural(*count, "replica")),
            Self::Deletions => f.write_str("is deleting its former replicas"),
            Self::LastCopy(name) => write!(f, "has the last copy of the deleted topic {name}; {advice}"),
            Self::MinimumCopy(name) => write!(
                f,
                "has a copy that the deleted topic {name} needs for its min.insync.replicas; {advice}"
            ),
            Self::Vote => write!(f, "is a metadata voter; {advice}"),
            Self::VoterChange => f.write_str("waits for the new metadata voters to take over"),
        }
    }
}

/// Returns the first reason why a broker must stay. `voters` are the brokers that vote now.
pub fn obstacle(image: &ClusterImage, broker: &BrokerImage, voters: &[BrokerId]) -> Option<Obstacle> {
    let id = broker.id;
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    let (staying, moving): (Vec<_>, Vec<_>) = partitions
        .filter(|known| known.replicas.contains(&id))
        .partition(|known| known.target().contains(&id));
    let is_needed = |known: &PartitionRegistration| {
        let mut complete = known.isr.iter().chain(&known.elr).peekable();
        known.replicas == [id] || (complete.peek().is_some() && complete.all(|member| *member == id))
    };
    let falls_short = |topic: &TopicImage| {
        let sets = topic
            .partitions
            .iter()
            .flat_map(|known| [known.origin(), known.target()]);
        let mut left = sets
            .filter(|set| set.contains(&id))
            .map(|set| set.len() as u32 - 1);
        left.any(|count| topic.configs.check_replicas(count).is_err())
    };
    let mut deleted = image.deleted_topics();
    let shall_vote = match &image.voters {
        Some(chosen) => chosen.contains(&id),
        None => voters.contains(&id),
    };
    if !staying.is_empty() {
        Some(Obstacle::Replicas(staying.len()))
    } else if shall_vote {
        Some(Obstacle::Vote)
    } else if !moving.is_empty() {
        Some(Obstacle::Moves(moving.len()))
    } else if let Some(topic) = deleted.find(|topic| topic.partitions.iter().any(is_needed)) {
        Some(Obstacle::LastCopy(topic.name.clone()))
    } else if let Some(topic) = image.deleted_topics().find(|topic| falls_short(topic)) {
        Some(Obstacle::MinimumCopy(topic.name.clone()))
    } else if !broker.fenced && image.moving_partitions().any(|(_, known)| known.has_removed(id)) {
        Some(Obstacle::Deletions)
    } else {
        voters.contains(&id).then_some(Obstacle::VoterChange)
    }
}

/// Returns the response to a registration of a removed broker's directory.
pub fn refusal(broker: BrokerId) -> Refusal {
    let text =
        format!("broker {broker} was removed from the cluster, so its data directory cannot be used again");
    Refusal::new(ErrorCode::BrokerIdNotRegistered, text)
        .with_advice("delete the directory. On an empty one, the broker joins as a new broker")
}
