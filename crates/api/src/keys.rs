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

/// Request metadata: a random text that one client sends with all its calls. If a call brings a new
/// token of an identity provider, for the same user and teams, the streams that were opened on its
/// connection with this text last until the new token expires.
pub const RENEWAL: &str = "tidelog-renewal";

/// Metadata key on UNAUTHENTICATED: a login by single sign-on has ended during the call. The call
/// may have taken effect, and a newer token may succeed.
pub const LOGIN_ENDED: &str = "tidelog-login-ended";
