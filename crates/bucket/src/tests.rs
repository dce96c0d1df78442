mod cloud;
mod directory;
mod formats;
mod reading;

use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;
use tidelog_archive::objects::ObjectName;
use tidelog_archive::segment::{Block, Footer, NewSegment};
use tidelog_record::{BatchBuilder, Compression, NewRecord};
use tidelog_types::archive::{Extent, SegmentName};
use tidelog_types::{ClusterId, Offset, PartitionIndex, TopicId, TopicIdPartition};
use uuid::Uuid;

use crate::{Bucket, Settings};

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(1));
const ID: TopicIdPartition = TopicIdPartition {
    topic_id: TopicId(Uuid::from_u128(2)),
    partition: PartitionIndex(3),
};
const POINT: ObjectName = ObjectName::Point {
    cluster: CLUSTER,
    round: 7,
    random: 8,
};
const MEMORY_BYTES: u64 = 16 << 20;

fn open(folder: &TempDir) -> Bucket {
    Bucket::open(&Settings {
        memory_bytes: MEMORY_BYTES,
        ..Settings::new(folder.path().to_str().unwrap())
    })
    .unwrap()
}

fn batch(offset: u64, value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder
        .append(NewRecord::new(5, None, Some(&vec![offset as u8; value_bytes])))
        .unwrap();
    [&offset.to_be_bytes(), &builder.build(None).unwrap().bytes()[8..]]
        .concat()
        .into()
}

/// Builds blocks of four batches of one record.
fn new_segment(start: u64, block_count: u64, value_bytes: usize) -> NewSegment<Bytes> {
    let end = start + 4 * block_count;
    let starts = (start..end).step_by(4);
    let block = |start| Block {
        start: Offset(start),
        last_batch: Offset(start + 3),
        end: Offset(start + 4),
        append_ms: 6,
        max_timestamp_ms: 5,
        extent: Extent::default(),
    };
    NewSegment {
        name: SegmentName {
            cluster: CLUSTER,
            generation: 4,
            end: Offset(end),
            random: 9,
        },
        footer: Footer {
            blocks: starts.clone().map(block).collect(),
            ..Footer::default()
        },
        batches: starts
            .map(|start| {
                (start..start + 4)
                    .map(|offset| batch(offset, value_bytes))
                    .collect()
            })
            .collect(),
        producers: Vec::new(),
    }
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), waiting)
        .await
        .unwrap();
}
