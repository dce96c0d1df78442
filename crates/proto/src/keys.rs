//! Keys of the gRPC metadata sent with requests and responses.

/// Request metadata: the id of the target cluster, as a UUID string. A broker of another cluster
/// refuses the call with FAILED_PRECONDITION. If the key is absent, nothing is checked.
pub const CLUSTER_ID: &str = "tidelog-cluster-id";

/// Metadata key on an error response: the broker belongs to a different cluster than the request
/// names.
pub const OTHER_CLUSTER: &str = "tidelog-other-cluster";

/// Metadata key on an error response: this listener does not serve clients. The error message names
/// the client listeners.
pub const NOT_FOR_CLIENTS: &str = "tidelog-not-for-clients";

/// Metadata key beside [`OTHER_CLUSTER`]: the advice with which the error message ends.
pub const ADVICE: &str = "tidelog-advice";
