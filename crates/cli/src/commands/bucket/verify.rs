//! `tidelog bucket verify`.

use std::cell::Cell;
use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use clap::Args;
use serde::Serialize;
use tidelog_broker_server::restore::Query;
use tidelog_toolkit::moment::moment;
use tidelog_types::{ClusterId, plural};
use uuid::Uuid;

use super::{AccessFlags, find_point, reporting};
use crate::output::{self, OutputFlag, OutputFormat};

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The bucket
    #[arg(long, value_name = "URL")]
    from: String,
    /// Read the last restore point up to this time, instead of the newest
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    at: Option<i64>,
    /// The cluster, if the bucket holds several
    #[arg(long, value_name = "ID")]
    cluster_id: Option<Uuid>,
    #[command(flatten)]
    access: AccessFlags,
    #[command(flatten)]
    output: OutputFlag,
}

#[derive(Serialize)]
struct Verification {
    point_ms: i64,
    read_bytes: u64,
    faults: Vec<Fault>,
}

#[derive(Serialize)]
struct Fault {
    partition: String,
    error: String,
}

pub(super) async fn run(flags: &Flags) -> Result<()> {
    let query = Query {
        cluster: flags.cluster_id.map(ClusterId),
        trial: Some(0),
        at_ms: flags.at,
    };
    let (plan, _) = find_point(&flags.access, &flags.from, query, BTreeSet::new()).await?;
    let read_bytes = Cell::new(0);
    let count = |bytes| read_bytes.set(read_bytes.get() + bytes);
    let faults = reporting(plan.verify(&count), || {
        format!("read {}", ByteSize(read_bytes.get()))
    })
    .await?;
    let shown = Verification {
        point_ms: plan.point().cut_ms,
        read_bytes: read_bytes.get(),
        faults: faults
            .into_iter()
            .map(|(partition, error)| Fault { partition, error })
            .collect(),
    };
    for fault in shown
        .faults
        .iter()
        .filter(|_| flags.output.output != OutputFormat::Json)
    {
        output::line(&format!("{}: {}", fault.partition, fault.error))?;
    }
    let (time, size) = (output::exact_moment(shown.point_ms), ByteSize(shown.read_bytes));
    output::done(
        flags.output.output,
        &shown,
        &format!("read {size} of the restore point of {time}"),
    )?;
    ensure!(
        shown.faults.is_empty(),
        "found {}; put the objects back from the store's old versions, or move the damaged ones away, \
         so that the brokers save what their disks have again. If a topic was just erased, verify once more",
        plural(shown.faults.len(), "fault")
    );
    Ok(())
}
