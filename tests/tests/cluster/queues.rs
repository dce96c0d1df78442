//! Queues on real brokers, as their users see them. Stories that need no fault share one cluster,
//! each with a topic and a queue of its own.

mod command_line;
mod faults;
mod following;
mod orders;
mod routing;

use anyhow::{Context, Result, ensure};

#[test]
fn documented_worker_is_the_compiled_one() -> Result<()> {
    let page = include_str!("../../../docs/queues.md");
    let program = page
        .split("```rust\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    let lines = program.context("the page has no Rust program")?.lines();
    let comment = lines.flat_map(|line| ["/// ", line, "\n"]).collect::<String>();
    ensure!(include_str!("../../../crates/client/src/queue/worker.rs").contains(&comment));
    Ok(())
}
