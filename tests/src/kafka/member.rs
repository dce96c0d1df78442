//! A group member process that prints the records it reads. It uses one of Kafka's client libraries
//! (`clients/kafka/member.py`) or the `tidelog` program.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::Sender;

use anyhow::{Context, Result, ensure};

use crate::python;

/// A member process that reads until it is stopped. Dropping this kills it.
pub struct Member {
    name: String,
    child: Child,
}

/// A consumed record: the member's name, and the value.
pub type Read = (String, String);

/// Returns the command for a member that uses `library`, named as in `member.py` and installed for
/// `python`. `topics` may be followed by settings.
pub fn command(python: &Path, library: &str, address: &str, group: &str, topics: &[&str]) -> Command {
    let mut command = Command::new(python);
    command
        .arg(python::kafka_programs().join("member.py"))
        .args([library, address, group])
        .args(topics);
    command
}

impl Member {
    /// Starts a member, and sends each record that it reads to `read`.
    pub fn start(name: &str, mut command: Command, read: &Sender<Read>) -> Result<Self> {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("starting a member")?;
        let lines = BufReader::new(child.stdout.take().context("its output")?).lines();
        let (reader, read) = (name.to_owned(), read.clone());
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let _ = read.send((reader.clone(), line));
            }
        });
        Ok(Self {
            name: name.to_owned(),
            child,
        })
    }

    /// Signals the member to commit and leave, without waiting.
    pub fn request_stop(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Makes the member commit and leave, and waits for its exit.
    pub fn stop(&mut self) -> Result<()> {
        self.request_stop();
        let ended = self.child.wait()?;
        ensure!(ended.success(), "{} ended with {ended}", self.name);
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
