//! Tests in containers. If a Docker engine answers, `cargo xtask test --all` makes the images and
//! packages of the program under test, and names them in variables.

mod compose;
mod packages;

use anyhow::{Context, Result};

fn variable(name: &str) -> Result<String> {
    std::env::var(name)
        .with_context(|| format!("{name} is not set: run this by `cargo xtask test --test interop`"))
}
