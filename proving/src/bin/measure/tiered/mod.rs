//! Measures tiered storage and restores, each figure against its aim.

mod cold;
mod far;
mod history;
mod large;
mod options;
mod points;
mod produce;
mod row;
mod site;
mod small_disk;

use anyhow::{Result, ensure};
use clap::ValueEnum;

pub(crate) use self::options::Options;
use self::options::Part;

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let parts = if options.only.is_empty() {
        Part::value_variants()
    } else {
        &options.only
    };
    let mut failed = Vec::new();
    println!("{}", row::HEAD);
    for part in parts {
        if let Err(error) = Box::pin(run(*part, options)).await {
            eprintln!("{part:?} failed: {error:#}");
            failed.push(part);
        }
    }
    ensure!(failed.is_empty(), "these parts have no result: {failed:?}");
    Ok(())
}

async fn run(part: Part, options: &Options) -> Result<()> {
    match part {
        Part::Produce => produce::uploading(options).await,
        Part::Hanging => produce::hanging(options).await,
        Part::Cold => cold::measure(options).await,
        Part::Far => far::cold_read(options).await,
        Part::Hot => far::hot_readers(options).await,
        Part::Move => large::moving(options).await,
        Part::Puts => points::puts(options).await,
        Part::Restore => large::restoring(options).await,
        Part::Copy => large::copying(options).await,
        Part::History => history::cost(options).await,
        Part::Loss => points::loss(options).await,
        Part::Commits => points::commits(options).await,
        Part::SmallDisk => small_disk::measure(options).await,
    }
}
