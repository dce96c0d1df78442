//! Keys of the gRPC metadata sent with requests and responses.

/// Request metadata: the id of the target cluster, as a UUID string. A broker of another cluster
/// refuses the call with FAILED_PRECONDITION. If the key is absent, nothing is checked.
pub const CLUSTER_ID: &str = "tidelog-cluster-id";

/// Error metadata: the broker does not belong to the call's target cluster.
pub const OTHER_CLUSTER: &str = "tidelog-other-cluster";

/// Error metadata: this listener is not for clients. The error message names the listeners that
/// are.
pub const NOT_FOR_CLIENTS: &str = "tidelog-not-for-clients";
