//! The client of all loads that use SQS.

use std::time::Duration;

use anyhow::Result;
use tidelog_client::Client;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::secure;
use tidelog_tests::sqs::client::SqsClient;
use tidelog_toolkit::admin::AdminExt as _;

use super::security::Security;

const USER: &str = "sqs";
const RULES: [(&str, &str); 4] = [
    ("all", "topic:torture.fifo"),
    ("all", "group:torture.fifo"),
    ("all", "topic:sqs-*"),
    ("all", "group:sqs-*"),
];
/// Timeout of a request. It is shorter than many faults, so that a paused broker later serves
/// requests that were repeated at another.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Creates the client and, if clients log in, its user with an access key.
pub(super) async fn connect(cluster: &Cluster, operator: &Client, security: Security) -> Result<SqsClient> {
    let mut client = SqsClient::of(cluster)?;
    client.timeout = TIMEOUT;
    if security.has_logins() {
        secure::create_user(cluster, USER, &RULES)?;
        let (admin, lifetime) = (operator.admin(), Duration::from_hours(48));
        let created = admin.tools().create_access_key(USER, lifetime, "").await?;
        client.log_in(&created.listing.id, &created.secret);
    }
    Ok(client)
}
