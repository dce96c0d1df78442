//! AMQP on real brokers. Each test runs several stories at one cluster.

mod across;
mod clocks;
mod ends;
mod failures;
mod listener;
mod neighbours;
mod seams;

use anyhow::{Context, Result};
use futures::FutureExt as _;
use tidelog_tests::amqp;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::steps::queues::run_all;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_brokers_act_as_one_through_kills_and_stops() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &amqp::LISTEN)?;
    cluster.disable_sick_marks();
    let mut cluster = cluster.started().await?;
    across::concurrent_declares(&cluster)
        .await
        .context("concurrent declares")?;
    across::bindings(&cluster).await.context("bindings")?;
    across::reply_queues(&cluster).await.context("reply queues")?;
    failures::kill(&mut cluster).await.context("a killed broker")?;
    failures::stop(&mut cluster).await.context("an orderly stop")?;
    failures::restart(&mut cluster)
        .await
        .context("a restart of all brokers")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_frames_deletions_and_redrives_reach_only_their_targets() -> Result<()> {
    let cluster = amqp::start(1, &[]).await?;
    run_all([
        (
            "malformed frames",
            listener::malformed_frames(&cluster).boxed_local(),
        ),
        (
            "a recreated queue",
            seams::recreated_queue(&cluster).boxed_local(),
        ),
        (
            "a recreated topic",
            seams::recreated_topic(&cluster).boxed_local(),
        ),
        (
            "a consumer's own deletion",
            seams::own_deletion(&cluster).boxed_local(),
        ),
        ("filtered queues", seams::filtered_queues(&cluster).boxed_local()),
        (
            "a circle by a topic",
            seams::circle_by_a_topic(&cluster).boxed_local(),
        ),
        (
            "a circle by dead-letter topics",
            seams::circle_by_letter_topics(&cluster).boxed_local(),
        ),
        (
            "an oversized letter",
            seams::oversized_letter(&cluster).boxed_local(),
        ),
        (
            "a costly connection",
            listener::costly_connection(&cluster).boxed_local(),
        ),
        ("a deleted topic", seams::deleted_topic(&cluster).boxed_local()),
        ("a claimed name", seams::claimed_name(&cluster).boxed_local()),
        ("a redrive", seams::redrive(&cluster).boxed_local()),
    ])
    .await
}
