//! The type of this broker's Raft node.

use crate::raft_types::TypeConfig;
use crate::store::state::StateMachine;

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
