//! `tidelog topic`

mod add_partitions;
mod alter;
mod configs;
mod create;
mod delete;
mod describe;
mod list;
mod move_to;
mod readers;
mod restore;
mod retention;
mod trim;

use anyhow::Result;
use clap::Subcommand;
use tidelog_client::admin::{TopicId, TopicKey};
use uuid::Uuid;

use super::{Effect, run_interruptible};
use crate::output::moment;

pub(super) use configs::name_and_value;

/// `tidelog topic …`
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a topic, and wait until every partition has a leader
    Create(create::Flags),
    /// List topics; with `-o wide` also their size and retention
    List(list::Flags),
    /// Show a topic's queues, configs and partitions: leaders, replicas, offsets, sizes
    Describe(describe::Flags),
    /// Change a topic's configs while it is in use
    Alter(alter::Flags),
    /// Add partitions to a topic while it is in use
    AddPartitions(add_partitions::Flags),
    /// Move a partition's replicas to other brokers while it is in use
    Move(move_to::Flags),
    /// Delete the oldest records of a topic, up to an offset or a time; asks for confirmation on a
    /// terminal
    Trim(trim::Flags),
    /// Delete topics; by default they can be restored for one hour. Asks for confirmation on a
    /// terminal
    Delete(delete::Flags),
    /// Restore a deleted topic with all its records
    Restore(restore::Flags),
}

/// Runs the subcommand.
pub(crate) fn run(command: &Command) -> Result<()> {
    if let Command::Delete(flags) = command {
        delete::confirm(flags)?;
    }
    let effect = match command {
        Command::List(_) | Command::Describe(_) => Effect::Reads,
        Command::Create(_)
        | Command::Alter(_)
        | Command::AddPartitions(_)
        | Command::Move(_)
        | Command::Trim(_)
        | Command::Delete(_)
        | Command::Restore(_) => Effect::Changes,
    };
    run_interruptible(effect, async {
        match command {
            Command::Create(flags) => create::run(flags).await,
            Command::List(flags) => list::run(flags).await,
            Command::Describe(flags) => describe::run(flags).await,
            Command::Alter(flags) => alter::run(flags).await,
            Command::AddPartitions(flags) => add_partitions::run(flags).await,
            Command::Move(flags) => move_to::run(flags).await,
            Command::Trim(flags) => trim::run(flags).await,
            Command::Delete(flags) => delete::run(flags).await,
            Command::Restore(flags) => restore::run(flags).await,
        }
    })
}

/// Interprets an argument as a topic id if it is a UUID, and otherwise as a name.
fn key(text: &str) -> TopicKey {
    let id = text.parse::<Uuid>().ok();
    id.map_or_else(|| text.into(), |id| TopicKey::Id(TopicId(id)))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn topic_argument_is_id_or_name() {
        let id = "67e55044-10b1-426f-9247-bb680e5fe0c8";
        assert_matches!(key(id), TopicKey::Id(known) if known.to_string() == id);
        assert_eq!(key("orders"), TopicKey::Name("orders".to_owned()));
        assert_eq!(moment(1_766_170_800_999), "2025-12-19T19:00:00Z");
    }
}
