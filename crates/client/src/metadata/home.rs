//! Binds a client to the cluster of the first broker that responds. A client never switches
//! clusters.
//!
//! 1. Every call carries the cluster id, so that a broker of another cluster refuses it
//!    ([`crate::connection`]). If a broker is too old to refuse, the client drops its response.
//! 2. An address at which another cluster responds is skipped like an unreachable one. The address
//!    may have been reassigned while this cluster's brokers still run elsewhere.
//! 3. The client has *lost its cluster* when it has tried every address for a while, another
//!    cluster responded at one of them, and its own cluster at none. All calls then fail with a
//!    non-retriable error. The client keeps searching, and recovers once a broker of its own
//!    cluster responds.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_types::ClusterId;
use tokio::time::Instant;

use super::MetadataResponse;
use crate::error::{Error, ErrorKind, Result};

/// Time without a response from the client's own cluster, while another cluster responds, before
/// the client has lost its cluster. Brokers that were all restarted at once are usually back by
/// then.
const CLUSTER_LOST_AFTER: Duration = Duration::from_secs(2);

/// The id of the client's cluster, and the state of the search for its brokers.
#[derive(Debug, Default)]
pub(crate) struct HomeCluster {
    id: Arc<OnceLock<ClusterId>>,
    search: Mutex<Search>,
}

/// The failures since a broker of the client's cluster last responded.
#[derive(Debug, Default)]
struct Search {
    failures: usize,
    since: Option<Instant>,
    foreign: Option<Error>,
}

impl HomeCluster {
    /// Creates the state. `id` is shared with the connections, which send it once it is known.
    pub(crate) fn new(id: Arc<OnceLock<ClusterId>>) -> Self {
        Self {
            id,
            search: Mutex::default(),
        }
    }

    /// Accepts a response only if it comes from the client's cluster. The first response determines
    /// that cluster.
    pub(super) fn check_response(&self, answer: MetadataResponse) -> Result<MetadataResponse> {
        match (self.id.get(), answer.cluster_id) {
            (None, None) => Ok(answer),
            (_, Some(theirs)) => {
                let ours = *self.id.get_or_init(|| theirs);
                if theirs == ours {
                    Ok(answer)
                } else {
                    Err(foreign(theirs, ours))
                }
            }
            (Some(_), None) => {
                let message = "the broker belongs to no cluster yet";
                Err(Error::new(ErrorKind::Unreachable, message))
            }
        }
    }

    /// Records that a broker of the client's cluster responded.
    pub(super) fn answered(&self) {
        *self.search.lock() = Search::default();
    }

    /// Records a failure at one address; `addresses` is the number of known addresses. Returns an
    /// error if the client has now lost its cluster.
    pub(super) fn failed(&self, error: &Error, addresses: usize, now: Instant) -> Option<Error> {
        let mut search = self.search.lock();
        search.failures += 1;
        let since = *search.since.get_or_insert(now);
        if error.kind() == ErrorKind::ForeignCluster {
            search.foreign = Some(error.clone());
        }
        let tried_all = search.failures >= addresses && now - since >= CLUSTER_LOST_AFTER;
        search.foreign.clone().filter(|_| tried_all)
    }
}

fn foreign(theirs: ClusterId, ours: ClusterId) -> Error {
    let message = format!(
        "the broker belongs to cluster {theirs}, this client to cluster {ours}: check the addresses; if the cluster was replaced on \
         purpose, make another client"
    );
    Error::new(ErrorKind::ForeignCluster, message)
}
