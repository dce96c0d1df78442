//! The state of a replacement, for operators.

use std::time::Duration;

use tidelog_types::advice::Explanation;
use tidelog_types::{BrokerId, plural};

/// The state of the replicas of one broker that is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Report {
    pub broker: BrokerId,
    pub stage: Stage,
    /// Number of its replicas that have no move although their time has come.
    pub overdue_replicas: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The broker has this long to return.
    Waiting(Duration),
    /// Several brokers are down.
    Resting,
    /// So many replicas stay for this reason. Others may be moving.
    Blocked(Obstacle, usize),
    /// All its replicas are moving, and so many are left.
    Moving(usize),
    Empty,
}

/// A reason why a replica stays. A report names the first that applies to any replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    Room,
    Rack,
    Brokers,
    /// The only possible brokers are marked, or have yet to delete a former replica.
    Unfit,
    Leader,
    /// The survey lacks the leader, or all possible brokers.
    Silence,
    Move,
}

impl Obstacle {
    /// Returns the reason, and what an operator can do besides starting the broker.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Room => ("no suitable broker has room", "free disk space"),
            Self::Rack => ("partitions would lose a rack", "add a broker to its rack"),
            Self::Brokers => ("every available broker has one already", "add a broker"),
            Self::Unfit => (
                "the suitable brokers are sick, slow, damaged or still deleting former replicas",
                "add a broker",
            ),
            Self::Leader => (
                "there is no leader to copy from",
                "bring back a broker of the offline partitions, or run `tidelog bucket refill`. Otherwise delete their \
 topics, which loses all their records",
            ),
            Self::Silence => (
                "other brokers did not report their disk usage",
                "check their logs",
            ),
            Self::Move => ("earlier moves must end first", "wait for them"),
        }
    }
}

impl Report {
    /// Returns the state in words, with the next step.
    pub fn explain(&self) -> Explanation {
        let id = self.broker;
        let (fact, advice) = match self.stage {
            Stage::Waiting(left) => {
                let time = match left.as_secs() {
                    seconds @ ..60 => plural(seconds + 1, "second"),
                    seconds => plural(seconds.div_ceil(60), "minute"),
                };
                (
                    format!("other brokers begin to replace the replicas of broker {id} within {time}"),
                    "start it before then".to_owned(),
                )
            }
            Stage::Resting => (
                format!("the replicas of broker {id} are not replaced while several brokers are down"),
                "check the network".to_owned(),
            ),
            Stage::Blocked(obstacle, count) => {
                let ((reason, remedy), replicas) = (obstacle.words(), plural(count, "replica"));
                (
                    format!("{replicas} of broker {id} cannot be replaced, because {reason}"),
                    format!("start broker {id}, or {remedy}"),
                )
            }
            Stage::Moving(count) => (
                format!(
                    "other brokers are replacing {} of broker {id}",
                    plural(count, "replica")
                ),
                "wait for those moves".to_owned(),
            ),
            Stage::Empty => (
                format!("all replicas of broker {id} are replaced"),
                "if it returns, balance the cluster".to_owned(),
            ),
        };
        Explanation::new(fact, advice)
    }
}
