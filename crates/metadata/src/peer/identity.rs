//! Caller and callee identity, sent as gRPC metadata on every call between brokers.

use std::sync::{Arc, OnceLock};

use tidelog_proto::keys::{CLUSTER_ID, OTHER_CLUSTER};
use tidelog_types::{BrokerId, ClusterId, Mutant, mutant};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};
use uuid::Uuid;

const FROM: &str = "tidelog-from";
const TO: &str = "tidelog-to";

/// True if a call was refused because the called broker belongs to another cluster.
pub(crate) fn is_of_other_cluster(status: &Status) -> bool {
    status.metadata().contains_key(OTHER_CLUSTER)
}

/// Adds this broker's identity to its calls to one peer.
#[derive(Debug, Clone)]
pub struct Identity {
    pub(super) cluster_id: Arc<OnceLock<ClusterId>>,
    pub(super) from: BrokerId,
    pub(super) to: BrokerId,
}

impl Interceptor for Identity {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        metadata.insert(FROM, MetadataValue::from(self.from.get()));
        metadata.insert(TO, MetadataValue::from(self.to.get()));
        // Before the cluster has formed there is no id to carry.
        if let Some(id) = self.cluster_id.get() {
            let text = id.to_string();
            let value = text.parse().map_err(|_| {
                Status::internal(
                    "cannot send this broker's cluster id, because it is not ASCII; this is a bug, \
                     please report it",
                )
            })?;
            metadata.insert(CLUSTER_ID, value);
        }
        Ok(request)
    }
}

/// The caller's identity. `IdentityCheck` adds this as an extension to every request that it
/// accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerRequest {
    /// The calling broker.
    pub from: BrokerId,
}

impl PeerRequest {
    /// Returns the caller of a request that `IdentityCheck` has accepted.
    pub fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let known = request.extensions().get::<Self>().copied();
        known.ok_or_else(|| {
            Status::internal(
                "internal error on the remote broker, which skipped its check of the caller's identity; \
                 please report this bug",
            )
        })
    }
}

/// The broker that the certificate of a connection names. The peer listener adds this as an
/// extension to every request that arrives over TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertifiedBroker(pub BrokerId);

/// Refuses calls that are meant for another broker, come from another cluster, or claim another
/// sender than their certificate names.
#[derive(Debug, Clone)]
pub struct IdentityCheck {
    pub(super) cluster_id: Arc<OnceLock<ClusterId>>,
    pub(super) me: BrokerId,
    /// True if a request without a cluster id is refused once this broker knows its own cluster id.
    /// False for Raft requests, because the caller does not know the id yet while it searches for
    /// its cluster or takes part in the first election.
    pub(super) for_members: bool,
}

impl Interceptor for IdentityCheck {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata();
        let from = broker(metadata, FROM)?;
        if let Some(CertifiedBroker(holder)) = request.extensions().get()
            && *holder != from
            && !mutant::is_on(Mutant::TrustUncertifiedPeer)
        {
            return Err(Status::permission_denied(format!(
                "this broker is broker {from}, but its certificate names broker {holder}; give broker \
                 {from} its own certificate"
            )));
        }
        let to = broker(metadata, TO)?;
        if to != self.me {
            return Err(Status::failed_precondition(format!(
                "this broker (id {from}) tried to reach broker {to}, but broker {} answered at that \
                 address; check the addresses in --cluster",
                self.me
            )));
        }
        let theirs = cluster(metadata)?;
        if let (None, Some(ours), true) = (theirs, self.cluster_id.get(), self.for_members) {
            return Err(Status::failed_precondition(format!(
                "broker {} of cluster {ours} rejected a request, because this broker (id {from}) has not \
                 finished joining; no action is needed",
                self.me
            )));
        }
        if let (Some(theirs), Some(ours)) = (theirs, self.cluster_id.get())
            && theirs != *ours
        {
            let mut refusal = Status::failed_precondition(format!(
                "this broker (id {from}) belongs to a different cluster ({theirs}) than broker {} \
                 ({ours}); check the addresses in --cluster and both brokers' data directories",
                self.me
            ));
            refusal
                .metadata_mut()
                .insert(OTHER_CLUSTER, MetadataValue::from_static("true"));
            return Err(refusal);
        }
        request.extensions_mut().insert(PeerRequest { from });
        Ok(request)
    }
}

/// True if the call claims to come from a broker. Client calls do not.
pub fn is_from_broker<T>(request: &Request<T>) -> bool {
    request.metadata().contains_key(FROM)
}

fn broker(metadata: &MetadataMap, key: &'static str) -> Result<BrokerId, Status> {
    let text = metadata.get(key).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok())
        .and_then(BrokerId::new)
        .ok_or_else(|| {
            Status::failed_precondition(format!(
                "this port is only for brokers, and the request has no valid {key} header; clients must \
                 use a client listener"
            ))
        })
}

fn cluster(metadata: &MetadataMap) -> Result<Option<ClusterId>, Status> {
    let Some(value) = metadata.get(CLUSTER_ID) else {
        return Ok(None);
    };
    let id = value.to_str().ok().and_then(|text| Uuid::parse_str(text).ok());
    id.map(|id| Some(ClusterId(id))).ok_or_else(|| {
        Status::failed_precondition(format!(
            "this port is only for brokers, and the request has no valid {CLUSTER_ID} header; clients \
             must use a client listener"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(id: Option<u8>) -> Arc<OnceLock<ClusterId>> {
        let lock = OnceLock::new();
        if let Some(id) = id {
            lock.get_or_init(|| ClusterId::from_slice(&[id; 16]).unwrap());
        }
        Arc::new(lock)
    }

    fn call(to: u32, theirs: Option<u8>, me: u32, ours: Option<u8>) -> Result<Request<()>, Status> {
        let id = |id| BrokerId::new(id).unwrap();
        let mut sender = Identity {
            cluster_id: lock(theirs),
            from: id(1),
            to: id(to),
        };
        let mut check = IdentityCheck {
            cluster_id: lock(ours),
            me: id(me),
            for_members: false,
        };
        check.call(sender.call(Request::new(())).unwrap())
    }

    #[test]
    fn call_to_wrong_broker_or_cluster_is_refused() {
        for (theirs, ours) in [(None, None), (Some(1), None), (None, Some(1)), (Some(1), Some(1))] {
            let passed = call(2, theirs, 2, ours).unwrap();
            assert_eq!(PeerRequest::of(&passed).unwrap().from.get(), 1);
        }
        let wrong_broker = call(2, None, 3, None).unwrap_err();
        assert_eq!(wrong_broker.code(), tonic::Code::FailedPrecondition);
        assert!(
            wrong_broker.message().contains("broker 3 answered"),
            "{wrong_broker}"
        );
        let wrong_cluster = call(2, Some(1), 2, Some(2)).unwrap_err();
        assert_eq!(wrong_cluster.code(), tonic::Code::FailedPrecondition);
        assert!(wrong_cluster.message().contains("cluster"), "{wrong_cluster}");
        assert!(is_of_other_cluster(&wrong_cluster) && !is_of_other_cluster(&wrong_broker));
    }

    #[test]
    fn member_calls_require_cluster_id() {
        let id = |id| BrokerId::new(id).unwrap();
        let call = |theirs, ours| {
            let mut sender = Identity {
                cluster_id: lock(theirs),
                from: id(1),
                to: id(2),
            };
            let mut check = IdentityCheck {
                cluster_id: lock(ours),
                me: id(2),
                for_members: true,
            };
            check.call(sender.call(Request::new(())).unwrap())
        };
        let stranger = call(None, Some(1)).unwrap_err();
        assert!(
            stranger.message().contains("has not finished joining"),
            "{stranger}"
        );
        assert!(!is_of_other_cluster(&stranger), "it may only have to ask again");
        for (theirs, ours) in [(Some(1), Some(1)), (None, None), (Some(1), None)] {
            call(theirs, ours).unwrap();
        }
    }

    #[test]
    fn client_on_peer_listener_gets_clear_error() {
        let mut check = IdentityCheck {
            cluster_id: lock(None),
            me: BrokerId::new(1).unwrap(),
            for_members: false,
        };
        let stray = check.call(Request::new(())).unwrap_err();
        assert!(stray.message().contains("for brokers"), "{stray}");
    }
}
