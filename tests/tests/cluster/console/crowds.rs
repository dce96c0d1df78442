//! One user's requests to the HTTP API neither end a broker nor shut out another user.

use std::io::Write;

use anyhow::{Result, ensure};
use serde_json::json;
use tidelog_tests::cluster::READY;
use tidelog_tests::cluster::api::{Api, Response};
use tidelog_tests::cluster::crowd::{self, Crowd, HABITS, LARGE_BYTES, USERS};
use tidelog_tests::{secure, wait};

#[tokio::test(flavor = "multi_thread")]
async fn broker_with_a_gibibyte_serves_another_user_beside_a_crowd() -> Result<()> {
    let mut cluster = secure::start(1, &[]).await?;
    crowd::prepare(
        &cluster,
        &secure::client(&cluster, secure::ADMIN).connect().await?,
    )
    .await?;
    let log_in = |user, rules: &[_]| {
        secure::create_user(&cluster, user, rules)?;
        let token = secure::admin(&cluster).ok(&["token", "create", user])?;
        anyhow::Ok(Api::of(&cluster.brokers()[0]).with_token(&token))
    };
    let (ada, other) = (USERS[0], USERS[2]);
    let rights = [("read,write", "topic:*")];
    let (ada, other) = (log_in(ada, &rights)?, log_in(other, &rights)?);

    // A user without rights is refused before its body has come.
    let mut unfinished = log_in("none", &[])?.begin("POST", "topics/orders/records", 16 << 20)?;
    unfinished.write_all(b"{")?;
    let mut status = [0; 12];
    std::io::Read::read_exact(&mut unfinished, &mut status)?;
    assert!(status.ends_with(b"403"));

    let crowd = Crowd::start(crowd::CALLERS, &[ada], &HABITS);
    wait::until("the crowd", READY, async || {
        ensure!(crowd.has_arrived());
        Ok(())
    })
    .await?;
    for offset in 0..3 {
        assert_eq!(
            other.post("topics/orders/records", &json!({"value": "paid"}))?["offset"],
            offset
        );
        assert_eq!(
            other.get("topics/orders/records?filter=paid")?["records"][0]["offset"],
            offset
        );
    }
    // On a busy machine, a large request may get 503 beside such a crowd.
    wait::until("a large upload and download", 4 * READY, async || {
        let published = other.call("POST", "topics/uploads/records", crowd::upload())?;
        ensure!(published.status == 200, "{}", published.text());
        let Response { status, body, .. } = other.call("GET", "topics/large/records/0/0/value", "")?;
        ensure!((status, body.len()) == (200, LARGE_BYTES), "{status}");
        Ok(())
    })
    .await?;
    drop(crowd);

    // A record whose JSON is larger than a page is written while it is sent.
    let value = "\u{1}".repeat(1_500_000);
    other.post("topics/orders/records", &json!({ "value": value }))?;
    let page = other.get("topics/orders/records?limit=2")?;
    assert!(page["records"][0]["value"] == value && page["remaining"] == 3);
    ensure!(
        cluster.broker(1).is_running()?,
        "{}",
        cluster.broker(1).log_tail()
    );
    Ok(())
}
