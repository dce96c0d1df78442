//! The registry while brokers die, and after a recovery (S1, S2, S3).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use serde_json::json;
use tidelog_client::Client;
use tidelog_tests::cluster::READY;
use tidelog_tests::cluster::api::Api;
use tidelog_tests::program::Program;
use tidelog_tests::steps::schemas::{produce, register, start, words};
use tidelog_tests::{stored, wait};
use tidelog_toolkit::admin::AdminExt as _;

const TIMEOUT: Duration = Duration::from_mins(2);

fn schema(size: usize) -> String {
    json!({"type": "fixed", "name": "F", "size": size}).to_string()
}

/// Registers new schemas, each through one broker, and looks for it at all brokers at once.
fn register_until(
    stop: &AtomicBool,
    writer: usize,
    apis: &Mutex<Vec<Api>>,
    known: &Mutex<BTreeMap<u64, String>>,
) -> Result<()> {
    let began = Instant::now();
    for count in (0..).take_while(|_| !stop.load(Ordering::Relaxed) && began.elapsed() < 3 * TIMEOUT) {
        let (size, apis) = (3 * count + writer, apis.lock().clone());
        let body = json!({"schema": schema(size)}).to_string();
        let Ok(response) =
            apis[(writer + count) % 3].call("POST", &format!("subjects/s{size}/versions"), body)
        else {
            continue;
        };
        if response.status == 503 {
            continue;
        }
        let id = response.ok()?["id"].as_u64().expect("an id");
        ensure!(
            known.lock().insert(id, schema(size)).is_none(),
            "id {id} was handed out twice"
        );
        for response in apis
            .iter()
            .filter_map(|api| api.call("GET", &format!("schemas/ids/{id}"), "").ok())
        {
            ensure!(response.status == 503 || response.ok()?["schema"] == schema(size));
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_schemas_keep_their_ids_while_each_broker_dies() -> Result<()> {
    let mut cluster = start(3, &[]).await?;
    let apis = cluster
        .brokers()
        .iter()
        .map(Api::of_registry)
        .collect::<Result<_>>()?;
    let shared = std::sync::Arc::new((AtomicBool::new(false), Mutex::new(apis), Mutex::default()));
    let writers = [0, 1, 2].map(|writer| {
        let shared = std::sync::Arc::clone(&shared);
        std::thread::spawn(move || register_until(&shared.0, writer, &shared.1, &shared.2))
    });
    let (stop, apis, known) = &*shared;
    let progress = async || {
        let wanted = known.lock().len() + 6;
        wait::until("more registrations", TIMEOUT, async || {
            ensure!(known.lock().len() >= wanted || writers.iter().any(std::thread::JoinHandle::is_finished));
            Ok(())
        })
        .await
    };
    for id in 1..=3 {
        progress().await?;
        cluster.broker(id).kill()?;
        // Another test's broker may get the port.
        let other = Api::of_registry(cluster.broker(id % 3 + 1))?;
        apis.lock()[id as usize - 1] = other;
        progress().await?;
        cluster.broker(id).start()?;
        cluster.broker(id).wait_ready(TIMEOUT).await?;
        let restarted = Api::of_registry(cluster.broker(id))?;
        apis.lock()[id as usize - 1] = restarted;
    }
    stop.store(true, Ordering::Relaxed);
    writers
        .into_iter()
        .try_for_each(|writer| writer.join().unwrap())?;
    for api in &*apis.lock() {
        for (id, text) in &*known.lock() {
            assert_eq!(api.get(&format!("schemas/ids/{id}"))?["schema"], *text);
        }
    }

    // Without a quorum, a broker serves what it has, and denies nothing.
    cluster.broker(1).kill()?;
    cluster.broker(2).kill()?;
    let (last, id) = (
        Api::of_registry(cluster.broker(3))?,
        *known.lock().keys().next().unwrap(),
    );
    last.get(&format!("schemas/ids/{id}"))?;
    assert_eq!(last.call("GET", "schemas/ids/999999", "")?.status, 503);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_from_an_old_backup_reuses_no_id() -> Result<()> {
    let mut cluster = start(1, &[]).await?;
    let tidelog = &Program::of(&cluster);
    let (data, backup) = (
        cluster.broker(1).data_dir().to_owned(),
        cluster.folder().join("backup"),
    );
    register(tidelog, "kept", "order.avsc")?;
    tidelog.ok(&words(&format!("backup {} {}", data.display(), backup.display())))?;
    register(tidelog, "lost", "order.json")?;
    let export = tidelog.ok(&words("schema export"))?;
    cluster.kill_all()?;
    std::fs::remove_dir_all(&data)?;
    let mut copy = std::process::Command::new("cp");
    ensure!(
        copy.arg("-a")
            .arg(backup.join("latest/."))
            .arg(&data)
            .status()?
            .success()
    );
    tidelog.ok(&words(&format!("recover {} --yes", data.display())))?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    register(tidelog, "new", "order.proto")?;
    let id = |subject| anyhow::Ok(tidelog.json(&["schema", "show", subject, "-o", "json"])?["id"].as_u64());
    assert_eq!(id("kept")?, Some(1));
    assert!(id("new")? > Some(2));
    register(tidelog, "lost", "order.json")?;
    let again = id("lost")?.unwrap_or_default();
    ensure!(
        tidelog
            .run_with_input(&words("schema import"), &export)?
            .status
            .success()
    );
    assert_eq!(id("lost")?, Some(2));
    let text = |id| tidelog.ok(&words(&format!("schema show --id {id}")));
    assert!(again > 2 && text(again)? == text(2)?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_at_feature_level_3_refuses_schemas_in_words() -> Result<()> {
    let (mut cluster, _) = stored::unpack("6babdd0")?;
    cluster.start_all()?;
    cluster.wait_ready(READY).await?;
    let tidelog = &Program::of(&cluster);
    let checking = "topic alter orders -c value.schema.validation=id";
    for refused in [
        register(tidelog, "orders-value", "order.avsc"),
        tidelog.ok(&words(checking)).map(drop),
    ] {
        let error = format!("{:#}", refused.unwrap_err());
        assert!(error.contains("feature level 4"), "{error}");
    }
    produce(tidelog, "orders", "\0\0\0\0\x01plain")?;

    let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    wait::until("a registration", READY, async || {
        admin.tools().update_features().await?;
        register(tidelog, "orders-value", "order.avsc")
    })
    .await
}
