//! Moves a real Kafka to Tidelog with the commands of the page "Moving from Kafka".
//!
//! - `planned`, `lost`, `logins` and `faults`: the parts of these names
//! - `page`: the page's commands
//! - `sides`: a Kafka and a Tidelog, and the programs that run at them
//! - `readers`: four libraries read both sides
//! - `segments`: the batches in Kafka's files

mod faults;
mod logins;
mod lost;
mod page;
mod planned;
mod readers;
mod segments;
mod sides;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use self::page::Page;

const TIMEOUT: Duration = Duration::from_mins(3);
const PARTS: [&str; 4] = ["planned", "lost", "logins", "faults"];

pub(crate) async fn judge(folder: &Path, only: &[String]) -> Result<()> {
    let mut parts = PARTS.to_vec();
    parts.retain(|part| only.is_empty() || only.iter().any(|only| part.starts_with(only)));
    ensure!(!parts.is_empty(), "no part of the judge has such a name");
    let (mut page, mut failed) = (Page::read()?, Vec::new());
    for part in &parts {
        let (logs, began) = (folder.join("mirror").join(part), Instant::now());
        if logs.exists() {
            std::fs::remove_dir_all(&logs)?;
        }
        std::fs::create_dir_all(&logs)?;
        let result = match *part {
            "planned" => planned::judge(&mut page, &logs).await,
            "lost" => lost::judge(&mut page, &logs).await,
            "faults" => faults::judge(&logs).await,
            _ => logins::judge(&logs).await,
        };
        match result {
            Ok(()) => println!("mirror {part}: passed in {} s", began.elapsed().as_secs()),
            Err(error) => {
                println!("mirror {part}: FAILED: {error:#}; see {}", logs.display());
                failed.push(*part);
            }
        }
    }
    ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
    if parts == PARTS {
        page.require_all_run()?;
    }
    Ok(())
}
