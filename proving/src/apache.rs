//! A real Apache Kafka cluster, to compare Tidelog with.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kafka_protocol::messages::MetadataRequest;
use tempfile::TempDir;
use tidelog_tests::kafka::KafkaClient;
use tidelog_tests::kafka::java::{ClassPath, QUICK};
use tidelog_tests::ports::{self, ReservedPort};
use tidelog_tests::{launcher, wait};

use crate::quorum_links::QuorumLinks;

/// Time allowed for a node to become ready, even on a busy machine.
const READY: Duration = Duration::from_mins(3);
/// Any 16 bytes in Base64.
const CLUSTER_ID: &str = "dGlkZWxvZy1jb21wYXJlZA";

/// KRaft nodes on loopback, each both broker and controller. Dropping the cluster kills them and
/// removes their data.
pub struct ApacheKafka {
    nodes: Vec<Node>,
    links: QuorumLinks,
    folder: TempDir,
}

/// Options for starting a cluster.
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    /// Number of nodes.
    pub nodes: u32,
    /// More lines for each node's `server.properties`. They override the defaults.
    pub properties: &'a [&'a str],
    /// More listeners of a single node, such as `SSL://127.0.0.1:9093`.
    pub listeners: &'a [&'a str],
    /// Options of each node's JVM. The default, [`QUICK`], is unfit for measurements.
    pub jvm: &'a [&'a str],
    pub launcher: Option<&'a Path>,
    /// True if the nodes reach their controllers through proxies, for [`ApacheKafka::cut_off`].
    pub can_cut: bool,
}

struct Node {
    id: u32,
    client: ReservedPort,
    controller: ReservedPort,
    proxy: Option<ReservedPort>,
    log: PathBuf,
    child: Option<Child>,
    server: Option<Command>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            nodes: 1,
            properties: &[],
            listeners: &[],
            jvm: QUICK,
            launcher: None,
            can_cut: false,
        }
    }
}

impl ApacheKafka {
    /// Starts the nodes on fresh data, and waits until each of them lists all brokers.
    pub async fn start(class_path: &ClassPath, options: Options<'_>) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("apache-kafka-").tempdir()?;
        let mut nodes = Vec::new();
        for id in 1..=options.nodes {
            nodes.push(Node {
                id,
                client: ports::reserve()?,
                controller: ports::reserve()?,
                proxy: options.can_cut.then(ports::reserve).transpose()?,
                log: folder.path().join(format!("node-{id}.log")),
                child: None,
                server: None,
            });
        }
        let mut links = QuorumLinks::default();
        for node in &nodes {
            if let Some(proxy) = &node.proxy {
                links.open(node.id, proxy.get(), node.controller.get()).await?;
            }
        }
        let mut kafka = Self { nodes, links, folder };
        let count = kafka.nodes.len();
        for index in 0..count {
            let properties = kafka.configure(&kafka.nodes[index], options)?;
            let node = &mut kafka.nodes[index];
            let mut format = class_path.java(QUICK);
            format.args(["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c"]);
            let status = node.spawn(format.arg(&properties))?.wait()?;
            ensure!(
                status.success(),
                "formatting Kafka's storage: {}",
                node.log_tail()
            );
            let mut server = launcher::through(options.launcher, &class_path.java(options.jvm));
            node.child = Some(node.spawn(server.arg("kafka.Kafka").arg(&properties))?);
            node.server = Some(server);
        }
        for node in &mut kafka.nodes {
            node.wait_ready(count).await?;
        }
        Ok(kafka)
    }

    /// Kills a node. Its data stays.
    pub fn kill(&mut self, index: usize) -> Result<()> {
        let mut child = self.nodes[index].child.take().context("the node does not run")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Cuts a node off from all controllers, and lets any other return.
    pub fn cut_off(&self, index: Option<usize>) {
        self.links
            .cut
            .send_replace(index.map(|index| self.nodes[index].id));
    }

    /// Starts a killed node again, and waits until it lists all brokers.
    pub async fn restart(&mut self, index: usize) -> Result<()> {
        let (count, node) = (self.nodes.len(), &mut self.nodes[index]);
        ensure!(node.child.is_none(), "the node still runs");
        node.child = Some(node.server.as_mut().context("the node has never run")?.spawn()?);
        node.wait_ready(count).await
    }

    /// Returns the value for `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.nodes.iter().map(Node::address).collect::<Vec<_>>().join(",")
    }

    /// Returns the folder that holds the data and logs.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the process ids of the nodes.
    pub fn pids(&self) -> Vec<u32> {
        let children = self.nodes.iter().filter_map(|node| node.child.as_ref());
        children.map(Child::id).collect()
    }

    /// Writes a node's properties file, and returns its path.
    fn configure(&self, node: &Node, options: Options<'_>) -> Result<PathBuf> {
        let dialled = |node: &Node| node.proxy.as_ref().unwrap_or(&node.controller).get();
        let voter = |node: &Node| format!("{}@127.0.0.1:{}", node.id, dialled(node));
        let advertised = node.proxy.as_ref().map_or_default(|proxy| {
            format!(
                "advertised.listeners=PLAINTEXT://{},CONTROLLER://127.0.0.1:{}",
                node.address(),
                proxy.get()
            )
        });
        let data = self.folder.path().join(format!("node-{}", node.id));
        let properties = format!(
            "process.roles=broker,controller\n\
             node.id={id}\n\
             controller.quorum.voters={voters}\n\
             controller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://{address},CONTROLLER://127.0.0.1:{controller}{listeners}\n\
             {advertised}\n\
             log.dirs={data}\n\
             offsets.topic.replication.factor={replicas}\n\
             transaction.state.log.replication.factor={replicas}\n\
             transaction.state.log.min.isr=1\n\
             share.coordinator.state.topic.replication.factor={replicas}\n\
             share.coordinator.state.topic.min.isr=1\n\
             {more}\n",
            id = node.id,
            voters = self.nodes.iter().map(voter).collect::<Vec<_>>().join(","),
            address = node.address(),
            controller = node.controller.get(),
            data = data.display(),
            replicas = self.nodes.len().min(3),
            listeners = [&[""], options.listeners].concat().join(","),
            more = options.properties.join("\n"),
        );
        let file = data.with_extension("properties");
        std::fs::write(&file, properties)?;
        Ok(file)
    }
}

impl Node {
    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.client.get())
    }

    fn spawn(&self, command: &mut Command) -> Result<Child> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        command.stdout(log.try_clone()?).stderr(log);
        command.spawn().context("starting java")
    }

    async fn wait_ready(&mut self, brokers: usize) -> Result<()> {
        let address = self.address();
        let child = self.child.as_mut().context("the node does not run")?;
        let ended = wait::until("Kafka to serve", READY, async || {
            if let Some(status) = child.try_wait()? {
                return Ok(Some(status));
            }
            let mut client = KafkaClient::connect(&address).await?;
            let listed = client.call(12, &MetadataRequest::default()).await?.brokers.len();
            ensure!(listed == brokers, "it lists {listed} of {brokers} brokers");
            Ok(None)
        })
        .await;
        match ended.with_context(|| self.log_tail())? {
            None => Ok(()),
            Some(status) => bail!(
                "Kafka's node {} ended with {status}: {}",
                self.id,
                self.log_tail()
            ),
        }
    }

    fn log_tail(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // If the process cannot be killed, there is nothing more to do.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
