//! Cluster metadata, replicated by Raft.
//!
//! openraft replicates the commands of [`tidelog_cluster`]. This crate provides everything around
//! openraft: the log and the state in a separate RocksDB, the RPCs between nodes, and cluster
//! formation.
//!
//! ```no_run
//! # async fn start(config: tidelog_metadata::MetadataConfig) -> Result<(), Box<dyn std::error::Error>> {
//! use tidelog_metadata::Metadata;
//! use tidelog_metadata::peer::PeerPool;
//!
//! let peers = PeerPool::new(config.broker, config.voters.clone());
//! let metadata = Metadata::start(config, peers, &tidelog_fair::Resources::default()).await?;
//! let peer_services = tonic::transport::Server::builder()
//!     .add_service(metadata.raft_service())
//!     .add_service(metadata.propose_service());
//! // … serve them on the peer listener, then:
//! metadata.formed().await?;
//! let image = metadata.image();
//! # drop((peer_services, image));
//! # Ok(())
//! # }
//! ```
//!
//! - [`handle`]: [`Metadata`], the handle that the rest of the broker holds
//! - [`mod@propose`]: proposing commands to the local or remote leader
//! - [`peer`]: channels between brokers, with an identity on every request
//! - [`forming`]: a cluster's first start, wiped disks and learners
//! - `membership_change`: how the leader admits a joining node
//! - `voters`: how the leader changes the voters, and drops removed brokers
//! - [`service`]: the services of the peer listener
//! - `store`: log, vote, state and snapshots on disk
//! - `codec`: protobuf, on disk and between brokers
//! - `network`, `reach`: Raft's outgoing requests, and which brokers respond to them
//! - `snapshots`: sending and receiving a snapshot in segments
//! - `log_cuts`: cutting the log by its size, and after a schema's removal
//! - `contact`: when this node last received a message from the leader
//! - `raft_election`, `pre_vote`: when this node campaigns, and the pre-vote that comes first
//! - `leader`: the current leader, even on a node that no other node can reach
//! - `security_gate`: the order of security changes and the commands that they send back
//! - `spaces`: metrics of the limits that users divide
//! - `step_down`, `quorum_check`: stepping down, and detecting that the leader is cut off
//! - `quorum`, `sleep`: time since the last quorum acknowledgement, including system suspend

mod codec;
mod config;
mod contact;
mod failover;
pub mod forming;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod handle;
mod leader;
mod log_cuts;
mod membership;
mod membership_change;
mod network;
mod node_id;
pub mod peer;
mod pre_vote;
pub mod propose;
mod quorum;
mod quorum_check;
mod raft;
mod raft_election;
mod raft_types;
mod reach;
mod security_gate;
pub mod service;
mod sleep;
mod snapshots;
mod spaces;
mod step_down;
mod store;
mod voters;

#[cfg(test)]
mod tests;

pub use codec::archives::{decode_record as decode_archive, encode_record as encode_archive};
pub use codec::sickness::{pulse_from, pulse_to};
pub use config::{MetadataConfig, RaftConfig};
pub use forming::{FormError, Formation};
pub use handle::{Metadata, StartError};
pub use node_id::RaftNodeId;
pub use propose::{Authorize, MAX_COMMAND_BYTES, ProposeError};
pub use sleep::since_boot;
pub use store::DbError;
pub use store::saved::{FOLDER, Reach, SAVED_FILE, SavedMetadata};
pub use tidelog_cluster::voting::MetadataLeader;
