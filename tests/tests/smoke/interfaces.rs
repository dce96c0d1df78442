//! The interfaces of a release still exist. `docs/reference/compatibility.md` lists them.

use anyhow::Result;
use tidelog_tests::checkout;
use tidelog_tests::interfaces::{self, Outputs};

const RELEASE: &str = "d9ce6b04";

#[test]
fn released_flags_keys_codes_and_apis_stay() -> Result<()> {
    interfaces::compare(RELEASE, &interfaces::declared(&checkout::root())?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn released_json_fields_and_metrics_stay() -> Result<()> {
    Outputs::start(RELEASE).await?.compare(RELEASE).await
}
