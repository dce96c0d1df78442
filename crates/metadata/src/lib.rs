//! Cluster metadata, replicated by Raft.
//!
//! openraft carries the commands of [`tidelog_cluster`]; this crate is what stands around it: the
//! log and the state on a RocksDB of their own, the calls between nodes, and how a node finds its
//! cluster.
//!
//! ```no_run
//! # async fn start(config: tidelog_metadata::MetadataConfig) -> Result<(), Box<dyn std::error::Error>> {
//! use tidelog_metadata::Metadata;
//! use tidelog_metadata::peer::PeerPool;
//!
//! let peers = PeerPool::new(config.broker, config.voters.clone());
//! let metadata = Metadata::start(config, peers).await?;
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
//! - [`handle`]: [`Metadata`], which the rest of the broker holds
//! - [`mod@propose`]: commands handed to the leader, wherever it is
//! - [`peer`]: channels between brokers, with an identity on every call
//! - [`forming`]: the first start of a cluster, emptied disks, learners; `taking_in`: the leader's
//!   side of it
//! - [`service`]: what the peer listener serves
//! - `store`: log, vote, state and snapshots on disk
//! - `codec`: protobuf, on disk and between brokers
//! - `network`, `reach`, `contact`: Raft's calls, which brokers answer them, and when a leader made
//!   one
//! - `elect`, `opinion`: when this node stands for election, and what voters think of it
//! - `leader`: who leads, also for a node that no call reaches
//! - `office`, `ears`: a leader that gives its office up, and one that hears nobody
//! - `quorum`, `sleep`: how long ago a leader was answered by a quorum, also if its machine slept

mod codec;
mod config;
mod contact;
mod ears;
mod elect;
mod failover;
pub mod forming;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod handle;
mod leader;
mod membership;
mod network;
mod node_id;
mod office;
mod opinion;
pub mod peer;
pub mod propose;
mod quorum;
mod raft_types;
mod reach;
mod runtime;
pub mod service;
mod sleep;
mod store;
mod taking_in;

#[cfg(test)]
mod tests;

pub use config::{MetadataConfig, RaftConfig};
pub use forming::{FormError, Formation};
pub use handle::{Metadata, StartError};
pub use node_id::RaftNodeId;
pub use propose::ProposeError;
pub use sleep::since_boot;
pub use store::{DbError, read_image};
pub use tidelog_cluster::voting::MetadataLeader;
