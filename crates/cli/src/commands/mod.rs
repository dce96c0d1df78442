//! The commands, one per file.

mod backup;
mod bench;
mod bucket;
mod cert;
mod cluster;
mod completions;
mod confirm;
mod connection;
mod console;
mod consume;
mod delete;
mod dev;
mod durable;
mod each;
mod exchange;
mod group;
mod log;
mod log_outcomes;
mod log_rebuild;
mod mirror;
mod policy;
mod produce;
mod queue;
mod recover;
mod schema;
mod security;
mod server;
mod topic;
mod transaction;

use anyhow::{Context, Result};
use clap::Subcommand;
use tidelog_toolkit::schemas::Decoder;
use tokio_util::sync::CancellationToken;

use crate::exit::{Exit, Failure};
use crate::{interrupt, logging, waiting};

pub(crate) use completions::try_complete;
pub(crate) use queue::{REAPER_ARGUMENT, reap};
pub(crate) use schema::COMPILER_ARGUMENT;

/// The top-level subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a broker
    Server(server::Flags),
    /// Create, list and revoke the certificates of brokers and users
    Cert(cert::Flags),
    /// Run a development cluster in this process
    Dev(dev::Flags),
    /// Serve the web console locally, for a cluster whose HTTP ports you cannot reach
    Console(console::Flags),
    /// Create, list, describe and delete topics
    #[command(subcommand)]
    Topic(topic::Command),
    /// Produce lines as records
    Produce(produce::Flags),
    /// Read records, alone or as a member of a group
    Consume(consume::Flags),
    /// Manage consumer groups and their offsets
    #[command(subcommand)]
    Group(group::Command),
    /// Send jobs to queues and process them, with retries and dead letters
    #[command(subcommand)]
    Queue(queue::Command),
    /// Manage the exchanges and bindings of AMQP clients, and import RabbitMQ's definitions
    #[command(subcommand)]
    Exchange(exchange::Command),
    /// Manage policies, which give limits and dead letters to AMQP's queues by their names
    #[command(subcommand)]
    Policy(policy::Command),
    /// Check a running Kafka, and copy its topics and groups with their offsets
    #[command(subcommand)]
    Mirror(mirror::Command),
    /// List, describe and abort transactions
    #[command(subcommand)]
    Transaction(transaction::Command),
    /// Register, check and list the schemas of records
    #[command(subcommand)]
    Schema(schema::Command),
    /// Check, grow, shrink and balance the cluster, and finalize upgrades
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// List and close clients' connections
    #[command(subcommand)]
    Connection(connection::Command),
    /// Log in at your company's identity provider; later commands for this cluster use that login
    Login(security::login::LoginFlags),
    /// End the login of `tidelog login`
    Logout(security::login::LogoutFlags),
    /// Create, list and delete users, and set their passwords
    #[command(subcommand)]
    User(security::user::Command),
    /// Create, list and revoke tokens
    #[command(subcommand)]
    Token(security::credentials::TokenCommand),
    /// Create, list and revoke the access keys of SQS clients
    #[command(subcommand)]
    AccessKey(security::credentials::AccessKeyCommand),
    /// Allow and deny operations, and list refused requests
    #[command(subcommand)]
    Acl(security::acl::Command),
    /// Limit the byte rates and the stored bytes of users
    #[command(subcommand)]
    Quota(security::quota::Command),
    /// Inspect a data directory without connecting to a broker
    #[command(subcommand)]
    Log(log::Command),
    /// Check the object store, and show the newest restore point
    #[command(subcommand)]
    Bucket(bucket::Command),
    /// Copy a data directory, also while its broker runs
    Backup(backup::Flags),
    /// Create a new cluster from a bucket, a backup, or the data directories that are left
    Recover(recover::Flags),
    /// Benchmark a cluster from a client
    #[command(subcommand)]
    Bench(bench::Command),
    /// Print a completion script for a shell
    Completions(completions::Flags),
}

/// Runs the command.
pub(crate) fn run(command: &Command) -> Result<()> {
    match command {
        Command::Server(flags) => server::run(flags),
        Command::Cert(flags) => cert::run(flags),
        Command::Dev(flags) => dev::run(flags),
        Command::Console(flags) => console::run(flags),
        Command::Topic(command) => topic::run(command),
        Command::Produce(flags) => produce::run(flags),
        Command::Consume(flags) => consume::run(flags),
        Command::Group(command) => group::run(command),
        Command::Queue(command) => queue::run(command),
        Command::Exchange(command) => exchange::run(command),
        Command::Mirror(command) => mirror::run(command),
        Command::Policy(command) => policy::run(command),
        Command::Transaction(command) => transaction::run(command),
        Command::Schema(command) => schema::run(command),
        Command::Cluster(command) => cluster::run(command),
        Command::Connection(command) => connection::run(command),
        Command::Login(flags) => security::login::run_login(flags),
        Command::Logout(flags) => security::login::run_logout(flags),
        Command::User(command) => security::user::run(command),
        Command::Token(command) => security::credentials::run_token(command),
        Command::AccessKey(command) => security::credentials::run_access_key(command),
        Command::Acl(command) => security::acl::run(command),
        Command::Quota(command) => security::quota::run(command),
        Command::Log(command) => log::run(command),
        Command::Bucket(command) => bucket::run(command),
        Command::Backup(flags) => backup::run(flags),
        Command::Recover(flags) => recover::run(flags),
        Command::Bench(command) => bench::run(command),
        Command::Completions(flags) => completions::run(flags),
    }
}

/// Returns the decoder of a command that shows records.
fn decoder(admin: tidelog_client::Admin) -> Decoder {
    const MAX_JSON_BYTES: usize = 128 * 1024 * 1024;
    Decoder::new(admin, std::sync::Arc::default(), MAX_JSON_BYTES)
}

/// Sets the umask so that other users cannot read this process's files: records and metadata.
pub(crate) fn keep_files_private() {
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}

/// Builds the runtime, with one thread per core.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("starting the runtime")
}

/// Whether a command reads or changes the cluster. This selects the message that is shown if a
/// signal interrupts the command before the response arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The command only reads.
    Reads,
    /// The command changes the cluster.
    Changes,
}

/// Runs a request-response command until it completes or a signal arrives.
pub(crate) fn run_interruptible(effect: Effect, work: impl Future<Output = Result<()>>) -> Result<()> {
    let interrupted = match effect {
        Effect::Reads => "interrupted before the cluster responded",
        Effect::Changes => "interrupted before the cluster responded; the change may still have been applied",
    };
    with_cluster(|signalled| async move {
        let signalled = async {
            signalled.cancelled().await;
            // The work may know better what was interrupted, so it sees the signal first.
            tokio::task::yield_now().await;
        };
        tokio::select! {
            biased;
            done = work => done,
            () = signalled => Err(Failure::new(Exit::Interrupted, interrupted).into()),
            _ = waiting::report_when_late() => unreachable!("report_when_late never returns"),
        }
    })
}

/// Runs a command that handles signals itself.
pub(crate) fn with_cluster<W>(work: impl FnOnce(CancellationToken) -> W) -> Result<()>
where
    W: Future<Output = Result<()>>,
{
    with_signals(interrupt::listen_for_command, work)
}

/// Like [`with_cluster`], with the signal handlers that `listen` installs.
pub(crate) fn with_signals<S, W>(listen: fn() -> Result<S>, work: impl FnOnce(S) -> W) -> Result<()>
where
    W: Future<Output = Result<()>>,
{
    logging::start_command()?;
    let runtime = runtime()?;
    let result = runtime.block_on(async { work(listen()?).await });
    // Do not wait for blocking threads. Those that read standard input or write standard output may
    // block forever.
    runtime.shutdown_background();
    result
}
