//! The faults. All of them act in the kernel, so they reach every system alike.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tidelog_tests::stalls::Stalls;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

/// The delay of a sick disk or link.
pub(super) const DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Fault {
    /// No fault, to show the machine's own delays
    Healthy,
    /// The victim is stopped for 200 ms of every 300
    Stutter,
    /// The victim is stopped for the whole time
    Frozen,
    /// Each of the victim's syncs takes 100 ms longer
    Disk,
    /// Each of the victim's packets to other brokers and to clients takes 100 ms longer
    Link,
}

/// A network namespace, and the program `delays.c`.
pub(crate) struct Site {
    folder: TempDir,
    /// The queue that delays all packets, if there is one.
    queue: Option<Child>,
}

pub(super) enum ActiveFault {
    None,
    Process(Stalls),
    /// The file that slows the syncs, and counts them.
    Disk(PathBuf),
    Link {
        queue: Child,
        rules: Vec<String>,
    },
}

impl Fault {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Stutter => "stutter",
            Self::Frozen => "frozen",
            Self::Disk => "disk",
            Self::Link => "link",
        }
    }
}

/// Starts this program again without a network. Install all programs first.
pub(crate) fn enter_namespace(load_program: &Path) -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "this measurement makes a network namespace; run it as root"
    );
    let error = std::process::Command::new("unshare")
        .arg("--net")
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .arg("--load-program")
        .arg(load_program)
        .exec();
    Err(error).context("starting unshare")
}

impl Site {
    /// Prepares a site where a round trip takes 1 ms longer, and a slow sync 2 ms.
    pub(crate) async fn cloud() -> Result<Self> {
        let mut site = Self::prepare(Duration::from_millis(2), Duration::from_micros(500)).await?;
        site.queue = Some(site.start_queue().await?);
        change_rules("--append", &["OUTPUT -p tcp -j NFQUEUE --queue-num 0".to_owned()]).await?;
        Ok(site)
    }

    /// Fails unless this process is in a new network namespace, so the machine's firewall is safe.
    pub(super) async fn prepare(sync_delay: Duration, packet_delay: Duration) -> Result<Self> {
        let links = run("ip", "link show up".split(' ')).await?;
        ensure!(
            links.is_empty(),
            "the network namespace is in use; omit --load-program"
        );
        run("ip", "link set lo up".split(' ')).await?;
        let site = Self {
            folder: tempfile::tempdir()?,
            queue: None,
        };
        let program = site.launcher().display().to_string();
        let source = format!("{program}.c");
        std::fs::write(&source, include_str!("delays.c"))?;
        let sync = format!("-DSYNC_US={}", sync_delay.as_micros());
        let packet = format!("-DPACKET_US={}", packet_delay.as_micros());
        run(
            "cc",
            [
                "-O2", "-Wall", "-Wextra", "-Werror", &sync, &packet, "-o", &program, &source,
            ],
        )
        .await?;
        Ok(site)
    }

    /// Returns the program through which every broker must start.
    pub(crate) fn launcher(&self) -> PathBuf {
        self.folder.path().join("delays")
    }

    pub(super) async fn begin(&self, fault: Fault, pid: u32) -> Result<ActiveFault> {
        Ok(match fault {
            Fault::Healthy => ActiveFault::None,
            Fault::Stutter => ActiveFault::Process(Stalls::stutter(pid)?),
            Fault::Frozen => ActiveFault::Process(Stalls::freeze(pid)?),
            Fault::Disk => ActiveFault::Disk(self.slow_syncs(pid)?),
            Fault::Link => self.slow_link(pid).await?,
        })
    }

    /// Delays a broker's syncs while the returned file exists.
    pub(crate) fn slow_syncs(&self, pid: u32) -> Result<PathBuf> {
        let switch = self.launcher().with_extension(pid.to_string());
        std::fs::write(&switch, "")?;
        Ok(switch)
    }

    async fn start_queue(&self) -> Result<Child> {
        let mut queue = Command::new(self.launcher())
            .args(["--queue", "0"])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let output = queue.stdout.as_mut().context("a piped output")?;
        output.read_u8().await.context("the packet queue did not start")?;
        Ok(queue)
    }

    async fn slow_link(&self, pid: u32) -> Result<ActiveFault> {
        let listeners = run("ss", ["-Hltnp"]).await?;
        let own = listeners
            .lines()
            .filter(|line| line.contains(&format!("pid={pid},")));
        let ports: Vec<_> = own
            .filter_map(|line| line.split_whitespace().nth(3)?.rsplit(':').next())
            .collect();
        let queue = self.start_queue().await?;
        let sent = format!("OUTPUT -p tcp -m owner --gid-owner {pid}");
        let rules = vec![
            // The victim's connections to itself cross no link.
            format!(
                "{sent} -m multiport --dports {} -j CONNMARK --set-mark {pid}",
                ports.join(",")
            ),
            format!("{sent} -m connmark ! --mark {pid} -j NFQUEUE --queue-num 0"),
        ];
        change_rules("--append", &rules).await?;
        Ok(ActiveFault::Link { queue, rules })
    }
}

impl ActiveFault {
    /// For a slow disk, returns the number of syncs that were delayed.
    pub(super) async fn heal(self) -> Result<Option<u64>> {
        match self {
            Self::None => {}
            Self::Process(stalls) => drop(stalls),
            Self::Disk(switch) => {
                let syncs = switch.metadata()?.len();
                std::fs::remove_file(switch)?;
                return Ok(Some(syncs));
            }
            Self::Link { mut queue, rules } => {
                ensure!(
                    queue.try_wait()?.is_none(),
                    "the packet queue failed; its error is above"
                );
                change_rules("--delete", &rules).await?;
                queue.kill().await?;
            }
        }
        Ok(None)
    }
}

async fn change_rules(action: &str, rules: &[String]) -> Result<()> {
    for rule in rules {
        run("iptables", ["--wait", action].into_iter().chain(rule.split(' '))).await?;
    }
    Ok(())
}

async fn run(program: &str, words: impl IntoIterator<Item = &str>) -> Result<String> {
    let output = Command::new(program).args(words).output().await;
    let output = output.with_context(|| format!("starting {program}"))?;
    ensure!(
        output.status.success(),
        "{program} failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
