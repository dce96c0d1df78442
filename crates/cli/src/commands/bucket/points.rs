//! `tidelog bucket points`.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tidelog_broker_server::restore::Query;
use tidelog_toolkit::admin::AdminExt as _;
use tidelog_types::{ClusterId, plural};
use uuid::Uuid;

use super::{AccessFlags, find_point};
use crate::args::ConnectFlags;
use crate::output::{self, Columns, OutputFlag};

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// Read this bucket, instead of asking the cluster
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// The cluster, if that bucket holds several
    #[arg(long, value_name = "ID", requires = "from")]
    cluster_id: Option<Uuid>,
    #[command(flatten)]
    access: AccessFlags,
    #[command(flatten)]
    output: OutputFlag,
    #[command(flatten)]
    connect: ConnectFlags,
}

#[derive(Serialize)]
struct ShownPoint {
    point_ms: i64,
    cluster_id: String,
    is_whole: bool,
    erased_topics: u32,
}

pub(super) async fn run(flags: &Flags) -> Result<()> {
    let points = if let Some(url) = &flags.from {
        let query = Query {
            cluster: flags.cluster_id.map(ClusterId),
            trial: Some(0),
            at_ms: None,
        };
        find_point(&flags.access, url, query, BTreeSet::new())
            .await?
            .0
            .history()
            .await?
    } else {
        flags.connect.admin().await?.tools().list_restore_points().await?
    };
    let shown = points.into_iter().map(|point| ShownPoint {
        point_ms: point.time_ms,
        cluster_id: point.cluster_id,
        is_whole: point.is_whole,
        erased_topics: point.erased_topics,
    });
    let shown: Vec<_> = shown.collect();
    output::show(flags.output.output, &shown, |_| {
        let mut columns = Columns::new(&["TIME", "CLUSTER", "STATE"]);
        for point in &shown {
            let state = match (point.is_whole, point.erased_topics) {
                (false, _) => "lacks the newest records of some partitions".to_owned(),
                (true, 0) => "whole".to_owned(),
                (true, count) => format!("lacks {}, erased since", plural(count as usize, "topic")),
            };
            columns.row([
                output::exact_moment(point.point_ms),
                point.cluster_id.clone(),
                state,
            ]);
        }
        columns
    })
}
