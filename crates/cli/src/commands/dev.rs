//! `tidelog dev`: runs a whole cluster in one process. The brokers use real loopback listeners and
//! the same data format as `tidelog server`.

mod ports;

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use futures::future::{join_all, select_all};
use serde::Serialize;
use tidelog_broker_server::config::Config;
use tidelog_broker_server::open_files::raise_limit;
use tidelog_broker_server::server::{Addresses, Server, StartError};
use tidelog_types::plural;

use super::bucket::AccessFlags;
use super::runtime;
use crate::args::VERSION;
use crate::exit::Failure;
use crate::output::{OutputFlag, OutputFormat};
use crate::{fail_stop, interrupt, logging, output};
use ports::FreePorts;

/// The default client port of the first broker. Other commands connect to this port by default.
const DEFAULT_PORT: u16 = Config::DEV_PORT;
/// The highest allowed `--port`. With this value, all ports that a nine-broker cluster needs are
/// still below 65,536.
const MAX_PORT: i64 = 65_535 - 803;

/// Flags of `tidelog dev`.
#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Number of brokers
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    brokers: u32,
    /// Data directory, with a subdirectory per broker; by default a temporary directory that is
    /// removed on exit
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The first broker's client port; its peer and HTTP ports are the next two, and each further
    /// broker adds 100. Kafka's port is 9092, SQS's 9324, the schema registry's 8081, AMQP's 5672
    /// and the RabbitMQ API's 15672, or PORT + 3 to PORT + 7 if PORT is not 7171. With 0, free
    /// ports are chosen
    #[arg(long, value_name = "PORT", default_value_t = DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(0..=MAX_PORT))]
    port: u16,
    /// Stop when standard input ends, as it does when the program that holds its pipe dies
    #[arg(long)]
    until_stdin_ends: bool,
    #[command(flatten)]
    output: OutputFlag,
    /// Declare this disk encrypted, so that SQS's queues may have SqsManagedSseEnabled
    #[arg(long, env = "TIDELOG__SQS__DISKS_ARE_ENCRYPTED")]
    disks_are_encrypted: bool,
    /// A directory, or the URL of an object store, for old records and restore points
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    #[command(flatten)]
    bucket_access: AccessFlags,
    /// Log filter, e.g. info,tidelog_broker=debug
    #[arg(
        long,
        value_name = "FILTER",
        default_value = "warn,openraft=off",
        env = "TIDELOG_LOG"
    )]
    log: String,
}

/// Runs the cluster until a signal or a broker's failure ends it.
pub(crate) fn run(flags: &Flags) -> Result<()> {
    fail_stop::on_panic();
    logging::start(&flags.log)?;
    raise_limit();
    if flags.port == 0 && flags.data_dir.is_some() {
        let text = "a cluster in --data-dir needs the same ports at each start; choose a --port other than 0";
        return Err(Failure::usage(text).into());
    }
    let free = (flags.port == 0)
        .then(|| FreePorts::find(flags.brokers))
        .transpose()?;
    let port = free.as_ref().map_or(flags.port, |free| free.first);
    let temporary = match flags.data_dir {
        Some(_) => None,
        None => Some(
            tempfile::Builder::new()
                .prefix("tidelog-dev-")
                .tempdir()
                .context("creating a temporary folder")?,
        ),
    };
    let dir = match (&flags.data_dir, &temporary) {
        (Some(dir), _) => dir.as_path(),
        (None, temporary) => temporary.as_ref().context("a temporary folder")?.path(),
    };
    let configs = (0..flags.brokers)
        .map(|index| config(index, flags, port, dir))
        .collect::<Result<Vec<_>>>()?;
    let banner = Banner {
        default_port: flags.port == DEFAULT_PORT,
        dir,
        is_temporary: temporary.is_some(),
        bucket: flags.bucket.as_deref(),
    };
    runtime()?.block_on(serve(configs, flags, &banner))
}

fn config(index: u32, flags: &Flags, port: u16, dir: &Path) -> Result<Config> {
    let config = Config::for_dev(index, flags.brokers, port, dir);
    let mut config = config.map_err(|error| Failure::usage(error.to_string()))?;
    VERSION.clone_into(&mut config.version);
    config.schema_compiler = super::schema::compiler();
    config.sqs.disks_are_encrypted = flags.disks_are_encrypted;
    if flags.bucket.is_none() && config.bucket.is_some() {
        let text = "a throwaway cluster uses a bucket only with --bucket; add that flag, or unset TIDELOG__BUCKET__URL";
        return Err(Failure::usage(text).into());
    }
    config.bucket = flags.bucket_access.load(flags.bucket.as_deref())?;
    Ok(config)
}

async fn serve(configs: Vec<Config>, flags: &Flags, banner: &Banner<'_>) -> Result<()> {
    let signalled = interrupt::listen()?.child_token();
    if flags.until_stdin_ends {
        let stop = signalled.clone();
        std::thread::spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            stop.cancel();
        });
    }
    // Start the brokers concurrently, because a broker may not become ready until a majority is
    // running.
    let servers = start_all(configs).await?;
    logging::warn_if_unoptimised();
    tokio::select! {
        _ = join_all(servers.iter().map(Server::ready)) => {
            let addresses: Vec<&Addresses> = servers.iter().map(Server::addresses).collect();
            if flags.output.output == OutputFormat::Json {
                output::json_line(&ClusterOutput::of(&addresses))?;
            } else {
                crate::stderr::lines(&banner.text(&addresses, std::process::id()));
                output::line(&bootstrap(&addresses))?;
            }
        }
        () = signalled.cancelled() => {}
    }
    let failure = {
        let failures = select_all(servers.iter().map(|server| Box::pin(server.failed())));
        tokio::select! {
            () = signalled.cancelled() => None,
            (reason, index, _) = failures => Some(format!("broker {} stopped: {reason}", index + 1)),
        }
    };
    if let Some(what) = servers.iter().find_map(Server::hangs_on) {
        fail_stop::end_at_once(&anyhow::anyhow!("the disk hangs: {what}"));
    }
    Server::stop_together(servers).await;
    failure.map_or(Ok(()), |failure| Err(anyhow::Error::msg(failure)))
}

/// Starts all brokers or none. If one fails, the others are closed before this returns: RocksDB
/// crashes if the process ends while a database is still being closed on another thread.
async fn start_all(configs: Vec<Config>) -> Result<Vec<Server>> {
    let mut servers = Vec::new();
    let mut failure = None;
    for started in join_all(configs.into_iter().map(start)).await {
        match started {
            Ok(server) => servers.push(server),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let Some(failure) = failure else {
        return Ok(servers);
    };
    join_all(servers.into_iter().map(Server::abandon)).await;
    Err(failure)
}

async fn start(config: Config) -> Result<Server> {
    let id = config.broker_id;
    let console = super::console::of_broker(&config);
    match Server::start_with(config, console).await {
        Err(StartError::Bind { address, source, .. }) if source.kind() == io::ErrorKind::AddrInUse => {
            Err(anyhow::anyhow!(
                "broker {id} cannot listen on {address}: {source}; stop the other `tidelog dev` if one is \
                 running, or choose other ports with --port"
            ))
        }
        started => started.with_context(|| format!("starting broker {id}")),
    }
}

/// Formats the addresses for `--bootstrap`.
fn bootstrap(addresses: &[&Addresses]) -> String {
    let clients = addresses.iter().flat_map(|addresses| addresses.client.values());
    clients.map(String::as_str).collect::<Vec<_>>().join(",")
}

/// The JSON output. The addresses of single listeners are the first broker's.
#[derive(Debug, Serialize)]
struct ClusterOutput<'a> {
    bootstrap: String,
    kafka_bootstrap: String,
    http: &'a str,
    sqs: Option<&'a str>,
    registry: Option<&'a str>,
    amqp: Option<&'a str>,
}

impl<'a> ClusterOutput<'a> {
    fn of(addresses: &[&'a Addresses]) -> Self {
        let (first, kafka) = (addresses[0], addresses.iter().flat_map(|one| one.kafka.values()));
        Self {
            bootstrap: bootstrap(addresses),
            kafka_bootstrap: kafka.map(String::as_str).collect::<Vec<_>>().join(","),
            http: &first.http,
            sqs: first.sqs.as_deref(),
            registry: first.registry.as_deref(),
            amqp: first.amqp.as_deref(),
        }
    }
}

/// The information printed for the user at startup.
struct Banner<'a> {
    /// True if commands find the cluster without `--bootstrap`.
    default_port: bool,
    dir: &'a Path,
    is_temporary: bool,
    bucket: Option<&'a str>,
}

impl Banner<'_> {
    fn text(&self, addresses: &[&Addresses], process: u32) -> String {
        let mut lines = vec![format!(
            "tidelog dev: a development cluster of {} in this process",
            plural(addresses.len(), "broker")
        )];
        for (addresses, number) in addresses.iter().zip(1..) {
            lines.push(format!(
                "  broker {number}  clients {}  Kafka clients {}  peers {}  HTTP (health, metrics) {}",
                bootstrap(&[*addresses]),
                addresses
                    .kafka
                    .values()
                    .map(String::as_str)
                    .collect::<Vec<_>>()
                    .join(","),
                addresses.peer,
                addresses.http
            ));
        }
        lines.extend(
            addresses
                .first()
                .map(|first| format!("  console   http://{}", first.http)),
        );
        let urls = |scheme: &str, address: fn(&Addresses) -> Option<&String>| -> Vec<_> {
            let addresses = addresses.iter().filter_map(|addresses| address(addresses));
            addresses.map(|address| format!("{scheme}://{address}")).collect()
        };
        for (name, urls) in [
            ("SQS", urls("http", |all| all.sqs.as_ref())),
            ("AMQP", urls("amqp", |all| all.amqp.as_ref())),
            ("AMQP API", urls("http", |all| all.rabbitmq_api.as_ref())),
            ("schemas", urls("http", |all| all.registry.as_ref())),
        ] {
            lines.extend((!urls.is_empty()).then(|| format!("  {name:<9} {}", urls.join(" or "))));
        }
        let dir = self.dir.display();
        lines.push(if self.is_temporary {
            format!("  data      in {dir}, deleted on exit; use --data-dir to keep data")
        } else {
            format!("  data      in {dir}, kept for the next start; delete it with rm -r {dir}")
        });
        lines.extend(
            self.bucket
                .map(|url| format!("  bucket    {url}, kept on exit; see tidelog bucket status")),
        );
        lines.push(if self.default_port {
            "  commands  connect to this cluster by default: tidelog topic list".to_owned()
        } else {
            format!(
                "  commands  connect to this cluster after: export TIDELOG_BOOTSTRAP={}",
                bootstrap(addresses)
            )
        });
        lines.push(format!(
            "  to stop   Ctrl-C, or from another terminal: kill {process}"
        ));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn text(default_port: bool, is_temporary: bool) -> String {
        let one = |port: u16| Addresses {
            client: BTreeMap::from([("default".to_owned(), format!("127.0.0.1:{port}"))]),
            kafka: BTreeMap::from([("kafka".to_owned(), format!("127.0.0.1:{}", port + 1921))]),
            sqs: Some(format!("127.0.0.1:{}", port + 2153)),
            amqp: Some(format!("127.0.0.1:{}", port - 1499)),
            registry: Some(format!("127.0.0.1:{}", port + 910)),
            rabbitmq_api: Some(format!("127.0.0.1:{}", port + 8501)),
            peer: format!("127.0.0.1:{}", port + 1),
            http: format!("127.0.0.1:{}", port + 2),
        };
        let banner = Banner {
            default_port,
            dir: Path::new("/data"),
            is_temporary,
            bucket: (!is_temporary).then_some("s3://logs"),
        };
        banner.text(&[&one(7171), &one(7271)], 42)
    }

    #[test]
    fn banner_lists_addresses_and_how_to_stop() {
        let kept = text(true, false);
        for expected in [
            "broker 2  clients 127.0.0.1:7271  Kafka clients 127.0.0.1:9192  peers 127.0.0.1:7272  HTTP (health, metrics) 127.0.0.1:7273",
            "console   http://127.0.0.1:7173",
            "SQS       http://127.0.0.1:9324 or http://127.0.0.1:9424",
            "AMQP      amqp://127.0.0.1:5672 or amqp://127.0.0.1:5772",
            "AMQP API  http://127.0.0.1:15672 or http://127.0.0.1:15772",
            "schemas   http://127.0.0.1:8081 or http://127.0.0.1:8181",
            "rm -r /data",
            "bucket    s3://logs",
            "connect to this cluster by default",
            "kill 42",
        ] {
            assert!(kept.contains(expected), "{expected}: {kept}");
        }
        let elsewhere = text(false, true);
        assert!(!elsewhere.contains("bucket"), "{elsewhere}");
        assert!(
            elsewhere.contains("export TIDELOG_BOOTSTRAP=127.0.0.1:7171,127.0.0.1:7271"),
            "{elsewhere}"
        );
        assert!(
            elsewhere.contains("deleted on exit") && !elsewhere.contains("rm -r"),
            "{elsewhere}"
        );
    }

    #[test]
    fn last_port_of_ninth_broker_is_valid() {
        assert_eq!(MAX_PORT + 100 * 8 + 3, i64::from(u16::MAX));
    }
}
