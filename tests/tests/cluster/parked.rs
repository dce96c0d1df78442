//! Letters on their way back from a parking queue.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use tidelog_client::admin::v1;
use tidelog_tests::amqp::methods::{Flag, declare};
use tidelog_tests::amqp::parked::park;
use tidelog_tests::cluster::READY;
use tidelog_tests::steps::queues::connect;
use tidelog_tests::{amqp, wait};
use tidelog_toolkit::admin::AdminExt as _;

const LETTERS: usize = 6000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_during_a_redrive_loses_no_letter() -> Result<()> {
    let mut cluster = amqp::start(1, &[]).await?;
    let mut client = amqp::connect(&cluster, 1).await?;
    (client.call_all(["payment", "mail", "parking"].map(|name| declare(name, Flag::Durable)))).await?;
    let owner = |at: usize| ["payment", "mail"][at % 2];
    park(
        &mut client,
        "parking",
        (0..LETTERS).map(|at| (owner(at), at.to_string())),
        0,
    )
    .await?;

    let admin = connect(&cluster).await?.admin();
    let redrive = tokio::spawn(async move {
        let letters = admin.tools().dead_letters("payment").parked_in(Some("parking"));
        letters.redrive(&v1::RedriveRequest::default(), |_| ()).await
    });
    wait::until("the first copies", READY, async || {
        ensure!(client.counts("payment").await?.0 > 0, "none yet");
        Ok(())
    })
    .await?;
    cluster.kill_all()?;
    redrive.abort();
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;

    let client = connect(&cluster).await?;
    let mut found: BTreeSet<_> = amqp::stored_bodies(&client, "payment")
        .await?
        .into_iter()
        .collect();
    let (admin, sent_count) = (client.admin(), found.len());
    for queue in ["payment", "mail"] {
        let (letters, mut token) = (admin.tools().dead_letters(queue).parked_in(Some("parking")), None);
        loop {
            let (page, next) = letters.page(token.as_deref()).await?;
            let values = page.into_iter().filter_map(|one| one.record?.value);
            found.extend(values.map(|value| String::from_utf8_lossy(&value).into_owned()));
            token = next;
            if token.is_none() {
                break;
            }
        }
    }
    assert_eq!(found.len(), LETTERS, "{sent_count} were sent back");
    Ok(())
}
