//! Binds a client to the cluster of the first broker that responds. A client never switches
//! clusters.
//!
//! 1. Every call carries the cluster id, so that a broker of a different cluster refuses the call
//!    ([`crate::connection`]). If such a broker is too old to check the id, the client drops its
//!    response.
//! 2. An address that leads to a different cluster is skipped like an unreachable address. It may
//!    have been reassigned while this cluster's brokers still run elsewhere.
//! 3. The client has *lost its cluster* if it has tried every address for a while without reaching
//!    its own cluster, and at least one address led to a different cluster. All calls then fail
//!    with a non-retriable error. The client keeps searching, and recovers once a broker of its own
//!    cluster responds.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tidelog_types::ClusterId;
use tidelog_types::advice::Explanation;
use tokio::time::Instant;

use super::MetadataResponse;
use crate::error::{Error, ErrorKind, Result};

/// The client considers its cluster lost if, for this long, only brokers of a different cluster
/// respond. The delay is usually enough for its own brokers to come back after all of them were
/// restarted at once.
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
    /// Creates the state. The cluster id in `id` is shared with the connections, which send it with
    /// every call once it is known.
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
                let message = "the broker has not joined a cluster yet";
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
    let message = Explanation::new(
        format!("the broker belongs to cluster {theirs}, but this client first connected to cluster {ours}"),
        "check the bootstrap addresses. If the cluster was replaced on purpose, restart the client",
    );
    Error::explained(ErrorKind::ForeignCluster, message)
}
