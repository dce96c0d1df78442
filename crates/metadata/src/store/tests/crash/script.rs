//! The test script, and a model of the node's expected state after each step.

use std::collections::BTreeMap;

use openraft::BasicNode;
use tidelog_cluster::command::RegisterBroker;
use tidelog_cluster::{ClusterImage, FeatureLevel, decide};

use super::*;
use crate::raft_types::StoredMembership;
use crate::store::snapshot::SnapshotState;

/// Node id of the node under test. `FIRST` and `SECOND` are its two leaders, as (term, node id).
pub(super) const ME: u64 = 9;
pub(super) const FIRST: (u64, u64) = (1, 7);
pub(super) const SECOND: (u64, u64) = (2, 8);
/// Index of the last entry of the history.
pub(super) const LAST: u64 = 14;
/// Number of log entries that are kept although a snapshot covers them.
pub(super) const KEEP: u64 = 1;

pub(super) fn id_of(leader: (u64, u64), index: u64) -> LogId {
    crate::raft_types::log_id(leader.0, leader.1, index)
}

/// Returns the committed entry at `index`. Entries up to 3 are from the first leader, and later
/// entries from the second.
pub(super) fn committed_entry(index: u64) -> Entry {
    entry_of(if index <= 3 { FIRST } else { SECOND }, index)
}

pub(super) fn entry_of(leader: (u64, u64), index: u64) -> Entry {
    let payload = if index == 0 {
        let nodes: BTreeMap<u64, BasicNode> = [ME, FIRST.1, SECOND.1]
            .map(|node| (node, BasicNode::new("nowhere:1")))
            .into();
        EntryPayload::Membership(nodes.into())
    } else {
        let register = RegisterBroker {
            broker: BrokerId::new((leader.0 * 100 + index) as u32).unwrap(),
            directory: DirectoryId::from_slice(&[index as u8; 16]).unwrap(),
            peer_address: "nowhere:1".to_owned(),
            listeners: Vec::new(),
            supported_level: FeatureLevel::NEWEST,
            rack: None,
        };
        EntryPayload::Normal(EncodedCommand(command::to_bytes(&Command::RegisterBroker(
            register,
        ))))
    };
    Entry {
        log_id: id_of(leader, index),
        payload,
    }
}

/// The state after the committed history up to an index.
pub(super) fn state_at(index: Option<u64>) -> SnapshotState {
    let mut state = SnapshotState {
        last_applied: None,
        membership: StoredMembership::default(),
        image: Arc::new(ClusterImage::default()),
    };
    for entry in (0..=LAST)
        .take_while(|at| Some(*at) <= index)
        .map(committed_entry)
    {
        state.last_applied = Some(entry.log_id);
        let at = MetadataIndex(entry.log_id.index);
        match entry.payload {
            EntryPayload::Membership(membership) => {
                state.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            EntryPayload::Normal(bytes) => {
                let (changes, _) = decide(&state.image, at, &command::from_bytes(&bytes.0).unwrap());
                Arc::make_mut(&mut state.image).replay(at, &changes);
            }
            EntryPayload::Blank => {}
        }
    }
    state
}

/// A request that the script sends to the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The candidate, and the last index of its log.
    Vote((u64, u64), Option<u64>),
    /// The leader, the previous index, the number of new entries, and the commit index.
    Append((u64, u64), Option<u64>, u64, u64),
    Build(u64),
    Install(u64),
}

pub(super) const SCRIPT: [Step; 11] = [
    Step::Vote(FIRST, None),
    Step::Append(FIRST, None, 4, 1),
    // Entries 4 and 5 never reach a majority.
    Step::Append(FIRST, Some(3), 2, 3),
    // The second leader replaces entries 4 and 5.
    Step::Append(SECOND, Some(3), 3, 3),
    Step::Append(SECOND, Some(6), 0, 6),
    Step::Build(6),
    Step::Append(SECOND, Some(6), 2, 7),
    Step::Install(12),
    Step::Append(SECOND, Some(12), 2, LAST),
    Step::Build(LAST),
    Step::Vote((3, 7), Some(LAST)),
];

/// The expected state of a node after the first `answered` steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Model {
    pub(super) vote: Vote,
    pub(super) log: BTreeMap<u64, LogId>,
    pub(super) committed: Option<u64>,
}

impl Model {
    pub(super) fn after(answered: usize) -> Self {
        let mut model = Self {
            vote: Vote::new(0, 0),
            log: BTreeMap::new(),
            committed: None,
        };
        for step in &SCRIPT[..answered] {
            match *step {
                Step::Vote((term, node), _) => model.vote = Vote::new(term, node),
                Step::Append(leader, prev, count, committed) => {
                    model.vote = Vote::new_committed(leader.0, leader.1);
                    let first = prev.map_or(0, |prev| prev + 1);
                    if count > 0 {
                        model.log.split_off(&first);
                    }
                    model
                        .log
                        .extend((first..first + count).map(|index| (index, id_of(leader, index))));
                    model.committed = Some(committed);
                }
                Step::Build(_) => {}
                Step::Install(last) => {
                    model.log = (0..=last)
                        .map(|index| (index, committed_entry(index).log_id))
                        .collect();
                    model.committed = Some(last);
                }
            }
        }
        model
    }
}
