//! Sixty-four readers, searchers and uploaders at the HTTP API of a broker with 1 GiB, and another
//! user beside them.

use std::io::Write;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::json;
use tidelog_client::producer::Compression;
use tidelog_client::{Client, NewTopic, Record};

use super::Cluster;
use super::api::Api;

/// The memory that the broker may allocate, as in the compose files.
pub(super) const CAP_BYTES: u64 = 1 << 30;
/// Size of the record in the topic `large`. As JSON it is six times as large.
pub const LARGE_BYTES: usize = 15 << 20;
const UPLOAD_BYTES: usize = 8 << 20;
/// The number of callers in a whole crowd.
pub const CALLERS: usize = 64;
/// The users of the crowd, and the other user.
pub const USERS: [&str; 3] = ["ada", "bob", "cy"];

/// One caller's behaviour, which it repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Habit {
    /// Asks for this path, and does not take the response.
    StalledGet(&'static str),
    Get(&'static str),
    /// Sends half of a large body.
    StalledUpload,
    Upload,
}

/// The habits of a mixed crowd.
pub const HABITS: [Habit; 8] = [
    Habit::StalledGet("topics/large/records/0/0"),
    Habit::StalledGet("topics/large/records"),
    Habit::Get("topics/large/records/0/0/value"),
    Habit::Get("topics/large/records?preview=true"),
    Habit::StalledGet("topics/text/records?filter=%5Ba-m%5D.%7B900%7D%5B0-9%5D"),
    Habit::Get("topics/text/records?filter=needle"),
    Habit::StalledUpload,
    Habit::Upload,
];

/// Callers on threads of their own. Dropping it ends them.
pub struct Crowd {
    is_over: Arc<AtomicBool>,
    requests: Arc<AtomicUsize>,
    threads: Vec<JoinHandle<()>>,
}

/// Limits a cluster's first broker to 1 GiB. It leaves no core file if it exceeds that.
pub fn cap_memory(cluster: &Cluster) -> Result<()> {
    cap_memory_at(cluster, CAP_BYTES)
}

pub fn cap_memory_at(cluster: &Cluster, bytes: u64) -> Result<()> {
    let pid = cluster.brokers()[0]
        .pid()
        .and_then(|pid| Pid::from_raw(pid as i32));
    let cap = Rlimit {
        current: Some(bytes),
        maximum: Some(bytes),
    };
    prlimit(Some(pid.context("the broker does not run")?), Resource::Data, cap)?;
    prlimit(
        pid,
        Resource::Core,
        Rlimit {
            current: Some(0),
            maximum: Some(0),
        },
    )?;
    Ok(())
}

/// Caps the memory of a cluster's first broker, and creates the topics `large`, `text`, `uploads`
/// and `orders`.
pub async fn prepare(cluster: &Cluster, client: &Client) -> Result<()> {
    cap_memory(cluster)?;
    for name in ["large", "text", "uploads", "orders"] {
        let topic = NewTopic::new(name)
            .partitions(1)
            .config("max.message.bytes", "16777216");
        let kept = if name == "uploads" { "67108864" } else { "-1" };
        client
            .admin()
            .create_topic(topic.config("retention.bytes", kept))
            .await?;
    }
    let producer = client.producer().compression(Compression::Zstd);
    let producer = producer.max_request_size(16 << 20).build().await?;
    producer
        .send(Record::to("large").value(vec![1; LARGE_BYTES]))
        .await?;
    let text: Vec<u8> = (0..1_000_000).map(|_| rand::random_range(b'a'..=b'z')).collect();
    producer.send(Record::to("text").value(text)).await?;
    Ok(())
}

/// Returns a body of eight megabytes for the topic `uploads`.
pub fn upload() -> String {
    json!({"value": "x".repeat(UPLOAD_BYTES / 16)})
        .to_string()
        .repeat(16)
}

impl Crowd {
    /// Starts the callers, who take the users and the habits in turn. They come from an address of
    /// their own, whose connections they use up.
    pub fn start(callers: usize, users: &[Api], habits: &[Habit]) -> Self {
        let (is_over, requests) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let body = Arc::new(upload());
        let start = |number: usize| {
            let api = users[number % users.len()].at(Ipv4Addr::new(127, 0, 0, 2));
            let habit = habits[number / users.len() % habits.len()];
            let (is_over, requests, body) = (Arc::clone(&is_over), Arc::clone(&requests), Arc::clone(&body));
            std::thread::spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    // The broker may refuse any of these calls, or break it off.
                    let _ = habit.act(&api, body.as_bytes(), &requests, &is_over);
                    std::thread::sleep(Duration::from_millis(20));
                }
            })
        };
        Self {
            threads: (0..callers).map(start).collect(),
            is_over,
            requests,
        }
    }

    /// True once there have been as many requests as there are callers.
    pub fn has_arrived(&self) -> bool {
        self.requests.load(Ordering::Relaxed) >= self.threads.len()
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A caller's panic has been printed already.
            let _ = thread.join();
        }
    }
}

impl Habit {
    /// Makes one request, and gives it up after the time that the broker allows.
    fn act(self, api: &Api, upload: &[u8], requests: &AtomicUsize, is_over: &AtomicBool) -> Result<()> {
        const TICK: Duration = Duration::from_millis(100);
        let (mut stream, mut unsent) = match self {
            Self::StalledGet(path) | Self::Get(path) => (api.begin("GET", path, 0)?, &[][..]),
            Self::StalledUpload | Self::Upload => {
                let part = upload.len() / if self == Self::Upload { 1 } else { 2 };
                (
                    api.begin("POST", "topics/uploads/records", upload.len())?,
                    &upload[..part],
                )
            }
        };
        requests.fetch_add(1, Ordering::Relaxed);
        stream.set_read_timeout(Some(TICK))?;
        stream.set_write_timeout(Some(TICK))?;
        let end = Instant::now() + Duration::from_secs(30);
        while !is_over.load(Ordering::Relaxed) && Instant::now() < end {
            let step = if !unsent.is_empty() {
                stream.write(unsent).map(|sent| unsent = &unsent[sent..])
            } else if let Self::StalledGet(_) = self {
                std::thread::sleep(TICK);
                Ok(())
            } else if let Err(error) = std::io::copy(&mut stream, &mut std::io::sink()) {
                Err(error)
            } else {
                break;
            };
            match step {
                Err(error) if error.kind() != std::io::ErrorKind::WouldBlock => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }
}
