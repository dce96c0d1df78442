//! Feeds one program with orders, and accounts for every message in its queues.

use std::collections::{BTreeMap, VecDeque};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tidelog_client::Admin;
use tidelog_tests::wait;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStdout, Command};
use tokio::time::timeout;

use crate::process_group::Group;
use crate::sqs_clients::run::{first_error, stored_if_empty};

/// Number of orders for each topic.
const ORDERS: usize = 120;
/// Number of consecutive lines of input that have the same topic.
const BATCH: usize = 10;
const CUSTOMERS: usize = 3;
/// Number of consecutive orders of one customer. Their sequence matters within a batch too.
const STREAK: usize = 4;
/// Prices on both sides of the filter's limit. As texts they would compare differently.
const CENTS: [u32; 4] = [999, 1000, 25, 10_000];
const MIN_CENTS_TO_SHIP: u32 = 1000;
/// Time allowed for each message, and for each queue to end empty.
const TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shipment {
    /// Its subscriptions take only parcels from [`MIN_CENTS_TO_SHIP`] on.
    Filters,
    GetsAll,
}

#[derive(Default)]
struct Script {
    input: Vec<String>,
    /// The number of messages for each queue.
    counts: BTreeMap<String, u64>,
    /// The lines that are still to come. Those of one sequence must come in their order.
    sequences: Vec<VecDeque<String>>,
}

/// Returns a summary of a run without fault.
pub(super) async fn run(mut program: Command, admin: &Admin, shipping: Shipment) -> Result<String> {
    let (began, mut script) = (Instant::now(), Script::new(shipping));
    program.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut group = Group::spawn(program.stderr(Stdio::piped()))?;
    let mut input = group.0.stdin.take().context("no input")?;
    let output = group.0.stdout.take().context("no output")?;
    let errors = group.0.stderr.take().context("no output")?;
    let text = script.input.concat();
    // The input stays open, because a program ends with it.
    let feed = async {
        // This fails only if the program has ended, and its own error says more.
        let _ = input.write_all(text.as_bytes()).await;
        std::future::pending::<()>().await;
    };
    let story = async {
        script.read(output).await?;
        script.check_queues(admin).await
    };
    tokio::select! {
        biased;
        text = first_error(errors) => bail!("the program failed: {}", text?),
        result = story => result?,
        () = feed => {}
    }
    Ok(format!(
        "{} publishes, {} messages from {} queues, {} s",
        script.input.len(),
        script.counts.values().sum::<u64>(),
        script.counts.len(),
        began.elapsed().as_secs()
    ))
}

impl Script {
    fn new(shipping: Shipment) -> Self {
        let (mut script, mut sequences) = (Self::default(), BTreeMap::<_, VecDeque<_>>::new());
        for suffix in ["", ".fifo"] {
            let (is_fifo, mut lines) = (!suffix.is_empty(), Vec::new());
            for id in 0..ORDERS {
                let (customer, cents) = (id / STREAK % CUSTOMERS, CENTS[id % CENTS.len()]);
                let delivery = if id % 3 == 1 { "download" } else { "parcel" };
                // Forms, XML and JSON each escape some of the note's characters.
                let order =
                    format!(r#"{delivery} {cents} {{"id": {id}, "note": "\"Größe\" <1+1 & 5%> 📦"}}"#);
                lines.push(format!("order-placed{suffix} c{customer} o{id} {order}\n"));
                let ships =
                    shipping == Shipment::GetsAll || (delivery == "parcel" && cents >= MIN_CENTS_TO_SHIP);
                for service in ["inventory", "payment"]
                    .into_iter()
                    .chain(ships.then_some("shipping"))
                {
                    let queue = format!("shop-{service}{suffix}");
                    let key = (queue.clone(), if is_fifo { customer } else { id });
                    sequences
                        .entry(key)
                        .or_default()
                        .push_back(format!("{queue} {order}"));
                    *script.counts.entry(queue).or_default() += 1;
                }
            }
            for (index, batch) in lines.chunks(BATCH).enumerate() {
                // A FIFO topic gets each batch again, before the next. The last one comes once,
                // so its messages show that all repetitions are over.
                if is_fifo && index > 0 {
                    script
                        .input
                        .extend_from_slice(&lines[(index - 1) * BATCH..][..BATCH]);
                }
                script.input.extend_from_slice(batch);
            }
        }
        script.sequences = sequences.into_values().collect();
        script
    }

    async fn read(&mut self, output: ChildStdout) -> Result<()> {
        let mut lines = BufReader::new(output).lines();
        while let Some(missing) = self.sequences.iter().find_map(VecDeque::front) {
            let line = timeout(TIMEOUT, lines.next_line()).await;
            let Some(line) = line.with_context(|| format!("waiting for {missing:?}"))?? else {
                // The program has ended, and its own error says more.
                return std::future::pending().await;
            };
            let sequence = self.sequences.iter_mut().find(|it| it.front() == Some(&line));
            sequence.and_then(VecDeque::pop_front).with_context(|| {
                format!("{line:?} is no order for that queue, is repeated, or comes early")
            })?;
        }
        Ok(())
    }

    /// Checks that the queues have stored no further message, and end empty.
    async fn check_queues(&self, admin: &Admin) -> Result<()> {
        for (queue, wanted) in &self.counts {
            let stored = wait::until("an empty queue", TIMEOUT, async || {
                stored_if_empty(admin, queue).await
            })
            .await?;
            ensure!(
                stored == *wanted,
                "{queue} has stored {stored} messages, not {wanted}"
            );
        }
        Ok(())
    }
}
