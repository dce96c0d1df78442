//! The example `shop` while its instances come, go, die and freeze, and its brokers restart.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rusqlite::Connection;
use rustix::process::{Pid, Signal, kill_process};
use tidelog_client::Client;
use tidelog_tests::cluster::Cluster;
use tidelog_tests::program::examples;
use tidelog_tests::steps::backup::{dir, run};
use tidelog_tests::steps::transactions::{TIMEOUT, read};
use tidelog_tests::wait;
use tidelog_toolkit::admin::AdminExt as _;
use tokio::process::{Child, Command};

const ORDERS: u32 = 20_000;
/// The number of orders that arrive before each event.
const STEP: u32 = 2000;
const GROUPS: [&str; 3] = ["payment", "inventory", "billing"];

struct Shop {
    cluster: Cluster,
    client: Client,
    instances: BTreeMap<u32, Child>,
    ordered: u32,
}

impl Shop {
    fn command(&self, words: &[&str]) -> Result<Command> {
        let mut command = Command::new(examples()?.join("shop"));
        let log = self.cluster.folder().join("shop.log");
        command.arg(self.cluster.bootstrap().join(",")).args(words);
        command.stderr(File::options().append(true).create(true).open(log)?);
        command.kill_on_drop(true);
        Ok(command)
    }

    fn start(&mut self, number: u32) -> Result<()> {
        let folder = self.cluster.folder().to_string_lossy();
        let child = self
            .command(&["serve", &format!("shop-{number}"), &folder])?
            .spawn()?;
        self.instances.insert(number, child);
        Ok(())
    }

    fn signal(&self, number: u32, signal: Signal) -> Result<()> {
        let pid = self.instances[&number]
            .id()
            .and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(kill_process(pid.context("the instance has ended")?, signal)?)
    }

    async fn stop(&mut self, number: u32) -> Result<()> {
        self.signal(number, Signal::TERM)?;
        let mut child = self.instances.remove(&number).context("no such instance")?;
        let status = tokio::time::timeout(TIMEOUT, child.wait()).await??;
        let log = std::fs::read_to_string(self.cluster.folder().join("shop.log"))?;
        ensure!(status.success(), "instance {number} ended with {status}:\n{log}");
        Ok(())
    }

    /// Publishes further orders, and returns while the services work on them.
    async fn order(&mut self, count: u32) -> Result<()> {
        let [first, last] = [1, count].map(|more| (self.ordered + more).to_string());
        self.ordered += count;
        ensure!(self.command(&["order", &first, &last])?.status().await?.success());
        Ok(())
    }

    async fn members(&self, count: usize) -> Result<()> {
        wait::until("the members", TIMEOUT, async || {
            for group in GROUPS {
                let members = self.client.admin().tools().describe_group(group).await?.members;
                let owners = members.iter().filter(|member| !member.assigned.is_empty());
                ensure!(
                    members.len() == count && owners.count() == count,
                    "{group}: {members:?}"
                );
            }
            Ok(())
        })
        .await
    }

    /// Runs an instance until each order has a reservation, and returns those.
    async fn reserve_all(&mut self) -> Result<Vec<(u32, String)>> {
        self.start(1)?;
        let database = self.cluster.folder().join("inventory.db");
        wait::until("the reservations", TIMEOUT, async || {
            let count = rows(&database, "reservations")?.len();
            ensure!(count >= self.ordered as usize, "{count} of {}", self.ordered);
            Ok(())
        })
        .await?;
        self.members(1).await?;
        self.stop(1).await?;
        rows(&database, "reservations")
    }

    /// Returns the charges, the reservations and the invoices, each in the order of their making.
    async fn effects(&self) -> Result<[Vec<(u32, String)>; 3]> {
        let invoice = |text: String| {
            let order: serde_json::Value = serde_json::from_str(&text)?;
            Ok(serde_json::from_value(serde_json::json!([
                order["id"],
                order["customer"]
            ]))?)
        };
        let invoices = read(&self.client, "invoices").await?.into_iter().map(invoice);
        let folder = self.cluster.folder();
        Ok([
            rows(&folder.join("bank.db"), "charges")?,
            rows(&folder.join("inventory.db"), "reservations")?,
            invoices.collect::<Result<_>>()?,
        ])
    }
}

fn rows(database: &Path, table: &str) -> Result<Vec<(u32, String)>> {
    let connection = Connection::open(database)?;
    let mut query = connection.prepare(&format!("SELECT order_id, customer FROM {table} ORDER BY rowid"))?;
    let rows = query.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
    Ok(rows.collect::<rusqlite::Result<_>>()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_order_takes_effect_once_and_in_order_for_its_customer() -> Result<()> {
    let mut cluster = Cluster::prepare(3, false, &[])?;
    for id in 1..=3 {
        cluster.broker(id).set_env("TIDELOG__GROUPS__SESSION_MS", "10000");
    }
    let cluster = cluster.started().await?;
    let mut shop = Shop {
        client: Client::builder(cluster.bootstrap()).connect().await?,
        cluster,
        instances: BTreeMap::new(),
        ordered: 0,
    };
    shop.order(STEP).await?;
    shop.start(1)?;
    shop.members(1).await?;
    shop.order(STEP).await?;
    (2..=5).try_for_each(|number| shop.start(number))?;
    shop.members(5).await?;

    shop.order(STEP).await?;
    shop.signal(1, Signal::KILL)?;
    shop.signal(2, Signal::KILL)?;
    shop.start(2)?;
    shop.members(4).await?;
    shop.order(STEP).await?;
    shop.signal(3, Signal::STOP)?;
    wait::until("the frozen member's removal", TIMEOUT, async || {
        ensure!(
            shop.client
                .admin()
                .tools()
                .describe_group("billing")
                .await?
                .members
                .len()
                == 3
        );
        Ok(())
    })
    .await?;
    shop.order(STEP).await?;
    shop.signal(3, Signal::CONT)?;
    shop.members(4).await?;

    for id in 1..=3 {
        shop.order(STEP).await?;
        shop.cluster.broker(id).stop().await?;
        shop.cluster.broker(id).start()?;
        shop.cluster.wait_ready(Duration::from_mins(1)).await?;
    }
    shop.order(STEP).await?;
    shop.stop(5).await?;
    shop.stop(4).await?;
    shop.order(STEP).await?;
    shop.stop(3).await?;
    shop.members(1).await?;

    assert_eq!(shop.ordered, ORDERS);
    wait::until("all orders", TIMEOUT, async || {
        let counts = shop.effects().await?.map(|effects| effects.len());
        ensure!(counts.iter().all(|count| *count >= ORDERS as usize), "{counts:?}");
        Ok(())
    })
    .await?;
    shop.stop(2).await?;
    for (group, effects) in GROUPS.into_iter().zip(shop.effects().await?) {
        let mut last = BTreeMap::new();
        for (id, customer) in &effects {
            let before = last.insert(customer, id);
            ensure!(before < Some(id), "{group} has order {id} after {before:?}");
        }
        ensure!(
            effects.len() == ORDERS as usize,
            "{group} has {} orders",
            effects.len()
        );
        let offsets = shop.client.admin().group_offsets(group).await?;
        assert_eq!(
            offsets.iter().map(|one| one.offset).sum::<u64>(),
            u64::from(ORDERS),
            "{group}"
        );
    }
    assert!(read(&shop.client, "orders-dead").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inventory_takes_the_orders_that_reuse_offsets_after_a_restore() -> Result<()> {
    // The log ends below the stored offsets, or has grown past them.
    for new in [30, 300] {
        let cluster = Cluster::start(1).await?;
        let mut shop = Shop {
            client: Client::builder(cluster.bootstrap()).connect().await?,
            cluster,
            instances: BTreeMap::new(),
            ordered: 0,
        };
        shop.order(60).await?;
        let backup = shop.cluster.folder().join("backup");
        run(
            &shop.cluster,
            &format!("backup {} {}", dir(&shop.cluster, 1), backup.display()),
        )?;
        shop.order(120).await?;
        shop.reserve_all().await?;

        shop.cluster.kill_all()?;
        let data = dir(&shop.cluster, 1);
        std::fs::remove_dir_all(&data)?;
        let copied = Command::new("cp")
            .arg("-a")
            .arg(backup.join("latest/."))
            .arg(&data)
            .status();
        ensure!(copied.await?.success());
        run(&shop.cluster, &format!("recover {data} --yes"))?;
        shop.cluster.start_all()?;
        shop.cluster.wait_ready(TIMEOUT).await?;
        shop.client = Client::builder(shop.cluster.bootstrap()).connect().await?;
        shop.order(new).await?;
        let mut ids: Vec<_> = shop.reserve_all().await?.into_iter().map(|(id, _)| id).collect();
        ids.sort_unstable();
        assert!(ids.iter().copied().eq(1..=shop.ordered), "{ids:?}");
    }
    Ok(())
}
