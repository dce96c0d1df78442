//! Trims, retention, deletion and erasure reach the bucket (R37).

use std::process::Command;

use super::*;

/// Returns the objects that hold a text, one a line.
fn holders(site: &Site, text: &str) -> Result<String> {
    let found = Command::new("grep")
        .args(["-rlsF", text])
        .arg(site.bucket.path())
        .output()?;
    Ok(String::from_utf8(found.stdout)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trim_and_retention_delete_segments() -> Result<()> {
    let site = Site::start_with(1, without_history).await?;
    let is_gone = async |segment: &PathBuf| {
        ensure!(!segment.exists(), "{} is left", segment.display());
        Ok(())
    };
    let segments = site.segments();
    run(&site.cluster, "topic trim orders --to 15")?;
    wait::until("the trim", TIMEOUT, async || is_gone(&segments[0]).await).await?;
    read_back(&site.client, ORDERS, 15..30).await?;
    run(&site.cluster, "topic alter orders --config retention.ms=1000")?;
    for segment in &segments {
        wait::until("retention", TIMEOUT, async || is_gone(segment).await).await?;
    }
    read_back(&site.client, ORDERS, 30..30).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erased_records_leave_segments_and_packs() -> Result<()> {
    let mut site = Site::start(1).await?;
    let compacted = "--config cleanup.policy=compact";
    let producer = site.client.producer().build().await?;
    let topics = [
        (
            "deleted-packed",
            "--config segment.ms=3600000".to_owned(),
            "/packs/",
        ),
        (
            "deleted-archived",
            "--config segment.ms=500".to_owned(),
            "/topics/",
        ),
        ("keyed-packed", compacted.to_owned(), "/packs/"),
        (
            "keyed-archived",
            format!("{compacted} --config segment.ms=500"),
            "/topics/",
        ),
    ];
    for (topic, configs, _) in &topics {
        run(&site.cluster, &format!("topic create {topic} -p 1 {configs}"))?;
        producer
            .send(Record::to(*topic).key("a").value(format!("secret-of-{topic}")))
            .await?;
        producer.send(Record::to(*topic).key("b").value("kept")).await?;
    }
    for (topic, _, folder) in &topics {
        wait::until("a secret's upload", TIMEOUT, async || {
            ensure!(
                holders(&site, &format!("secret-of-{topic}"))?.contains(folder),
                "{topic}"
            );
            Ok(())
        })
        .await?;
    }
    for (topic, ..) in &topics[..2] {
        site.client.admin().delete_topic_at_once(*topic).await?;
    }
    for (topic, ..) in &topics[2..] {
        // With this config from the start, the first pass could upload the secret before any pack.
        run(
            &site.cluster,
            &format!("topic alter {topic} --config max.compaction.lag.ms=1"),
        )?;
        producer.send(Record::to(*topic).key("a").value("new")).await?;
    }
    for (topic, ..) in &topics[2..] {
        transactions::becomes(&site.client, topic, &["kept", "new"]).await?;
    }
    wait::until("the erasure", TIMEOUT, async || {
        let pending = site.cluster.brokers()[0].metric("tidelog_erasure_pending_partitions")?;
        let left = holders(&site, "secret-of")?;
        assert!(
            pending > 0 || left.is_empty(),
            "the metric is 0 before the erasure of {left}"
        );
        ensure!(left.is_empty(), "{left}");
        Ok(())
    })
    .await?;

    site.cluster.destroy()?;
    site.store.recover(&site.cluster, &[])?;
    let client = start(&mut site.cluster).await?;
    for (topic, ..) in &topics[2..] {
        assert_eq!(transactions::read(&client, topic).await?, ["kept", "new"]);
    }
    Ok(())
}
