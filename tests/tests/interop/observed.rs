//! The alert rules, the dashboard and the scrape configs, judged by Prometheus.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tidelog_client::admin::v1::MirrorTopic;
use tidelog_client::admin::v1::alter_mirror_request::Edit;
use tidelog_client::{NewQueue, NewTopic, OffsetReset, Record};
use tidelog_tests::cluster::{Cluster, READY, http_get};
use tidelog_tests::issuer::Issuer;
use tidelog_tests::secure::{self, ADMIN};
use tidelog_tests::{checkout, ports, wait};
use tidelog_toolkit::admin::AdminExt as _;

const TIMEOUT: Duration = Duration::from_mins(2);

fn deployed(path: &str) -> PathBuf {
    checkout::path("deploy").join(path)
}

/// Returns a program of Debian's package. It is only unpacked, because installing starts a server.
fn program(name: &str) -> Result<Command> {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("prometheus");
    std::fs::create_dir_all(&folder)?;
    let one_at_a_time = std::fs::File::create(folder.join("lock"))?;
    one_at_a_time.lock()?;
    let script = "test -d unpacked || { { apt-get download prometheus || { apt-get update && apt-get download \
                  prometheus; }; } && dpkg -x prometheus_*.deb partial && mv partial unpacked; }";
    succeeds(Command::new("sh").args(["-c", script]).current_dir(&folder))?;
    Ok(Command::new(folder.join("unpacked/usr/bin").join(name)))
}

fn succeeds(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    let printed = [output.stdout, output.stderr].concat();
    ensure!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&printed)
    );
    Ok(())
}

struct Prometheus(Child, String);

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl Prometheus {
    /// Fails unless the query returns a series.
    fn finds(&self, query: &str) -> Result<()> {
        let escaped: Vec<_> = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let (_, body) = http_get(&self.1, &format!("/api/v1/query?query={}", escaped.concat()))?;
        ensure!(body.contains("\"metric\""), "{query} returns {body}");
        Ok(())
    }
}

fn panel_queries() -> Result<Vec<String>> {
    let dashboard: Value = serde_json::from_slice(&std::fs::read(deployed("grafana/tidelog.json"))?)?;
    let panels = dashboard["panels"].as_array().context("panels")?.iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let query = |target: &Value| {
        let query = target["expr"].as_str().context("a query")?;
        Ok(query.replace("$job", "tidelog").replace("$__rate_interval", "5m"))
    };
    targets.map(query).collect()
}

fn metrics_of_rules() -> Result<BTreeSet<String>> {
    let rules = std::fs::read_to_string(deployed("prometheus/tidelog.rules.yml"))?;
    let words = rules.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    Ok(words
        .filter(|word| word.starts_with("tidelog_"))
        .map(str::to_owned)
        .collect())
}

#[test]
fn each_alert_fires_for_its_fault_and_none_for_a_healthy_cluster() -> Result<()> {
    let promtool = |words: [&str; 3]| {
        succeeds(
            program("promtool")?
                .args(words)
                .current_dir(deployed("prometheus")),
        )
    };
    promtool(["test", "rules", "tidelog.rules_test.yml"])?;
    promtool(["check", "config", "prometheus.yml"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_panel_and_rule_finds_its_metrics_at_a_secure_broker() -> Result<()> {
    let bucket = tempfile::tempdir()?;
    let url = bucket.path().display().to_string();
    let issuer = Issuer::start().await?;
    let mut cluster = Cluster::prepare(1, false, &["--bucket", &url, "--bucket-key-file", "none"])?;
    secure::configure(&mut cluster)?;
    issuer.configure(&mut cluster);
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let client = secure::client(&cluster, ADMIN).connect().await?;
    client
        .admin()
        .create_topic(NewTopic::new("orders").partitions(1))
        .await?;
    client
        .admin()
        .create_queue(NewQueue::new("payment", ["orders"]))
        .await?;
    client
        .admin()
        .create_queue(NewQueue::new("unwanted", ["orders"]))
        .await?;
    client
        .producer()
        .build()
        .await?
        .send(Record::to("orders").value("v"))
        .await?;
    // A mirror has series only while it has a topic.
    let copy = Edit::CreateTopic(MirrorTopic {
        name: "copy".to_owned(),
        source_topic_id: vec![1; 16].into(),
        partitions: 1,
        ..Default::default()
    });
    for change in [Edit::Begin("kafka".to_owned()), copy] {
        client.admin().tools().alter_mirror("old", 1, change).await?;
    }
    // Drops have a series only after the first.
    client.admin().tools().purge_queue("unwanted").await?;
    let member = client.group("billing").topics(["orders"]);
    let mut member = member.auto_offset_reset(OffsetReset::Earliest).build().await?;
    let record = member.recv().await?;
    member.mark(&record);
    member.commit().await?;
    client
        .queue("payment")
        .build()
        .await?
        .recv()
        .await?
        .accept()
        .await?;

    let (folder, admin) = (cluster.folder(), secure::admin(&cluster));
    secure::create_user(&cluster, "prometheus", &[("describe", "cluster")])?;
    admin.ok(&["access-key", "create", "prometheus"])?;
    std::fs::write(
        folder.join("prometheus.token"),
        admin.ok(&["token", "create", "prometheus"])?,
    )?;
    std::fs::copy(secure::certs(&cluster).join("ca.crt"), folder.join("ca.crt"))?;
    std::fs::copy(
        deployed("prometheus/tidelog.rules.yml"),
        folder.join("tidelog.rules.yml"),
    )?;
    let config = std::fs::read_to_string(deployed("prometheus/secure.yml"))?.replace("15s", "3s");
    let (config, _) = config.split_once("targets:").context("the targets")?;
    let config = format!("{config}targets: [{:?}]\n", cluster.brokers()[0].http_address());
    std::fs::write(folder.join("secure.yml"), config)?;
    let port = ports::reserve()?;
    let address = format!("127.0.0.1:{}", port.get());
    let mut server = program("prometheus")?;
    server.args([
        "--config.file=secure.yml",
        "--storage.tsdb.path=series",
        "--web.listen-address",
        &address,
    ]);
    let prometheus = Prometheus(server.current_dir(folder).stderr(Stdio::null()).spawn()?, address);

    let queries: Vec<_> = panel_queries()?.into_iter().chain(metrics_of_rules()?).collect();
    assert!(queries.len() > 50, "{queries:?}");
    // Refusals have no series before the first one.
    let mut bad_handshake = std::net::TcpStream::connect(cluster.brokers()[0].client_address())?;
    bad_handshake.write_all(b"\x16\x03\x01\x00\x04junk")?;
    let mut open = queries;
    wait::until("a series for each query", TIMEOUT, async || {
        open.retain(|query| prometheus.finds(query).is_err());
        ensure!(open.is_empty(), "{open:#?} return nothing");
        Ok(())
    })
    .await?;
    for query in [
        "tidelog_topic_produced_records_total{topic='orders'} == 1",
        "tidelog_topic_end_offset_sum{topic='orders'} == 1",
        // The group has fetched the batch, and the queue has delivered its value of one byte.
        "tidelog_topic_fetched_bytes_total{topic='orders'} == tidelog_topic_produced_bytes_total + 1",
    ] {
        prometheus.finds(query)?;
    }
    assert!(prometheus.finds("tidelog_misspelt").is_err());
    let lines = cluster.brokers()[0].log_lines()?;
    assert!(
        lines
            .iter()
            .any(|line| line["group"] == "billing" && line["message"] == "a member joined a group")
    );
    Ok(())
}
