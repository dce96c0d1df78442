use std::assert_matches;
use std::fs;
use std::time::Instant;

use tidelog_archive::list;
use tidelog_archive::objects::{BucketError, FailureKind};
use tidelog_archive::segment::Segments as _;
use tidelog_fair::Party;
use tidelog_types::archive::Archive;

use super::*;
use crate::blocks::RESERVED_FOR;
use crate::{ColdRead, Lookup};

const VALUE_BYTES: usize = 64 * 1024;

/// Writes segments of 4 MiB and 64 offsets. Returns a bucket whose cache is empty.
async fn archived(count: usize) -> (TempDir, Bucket, Archive) {
    let (folder, mut archive) = (TempDir::new().unwrap(), Archive::default());
    let writer = open(&folder);
    for _ in 0..count {
        let mut new = new_segment(archive.end.0, 16, VALUE_BYTES);
        new.footer.levels = list::next_levels(&writer, ID, &archive, 2).await.unwrap();
        let (at, _, encoded) = writer.encode(ID, new).await.unwrap();
        writer.upload(encoded).await.unwrap();
        (archive.end, archive.newest) = (at.name.end, Some(at));
    }
    let bucket = open(&folder);
    (folder, bucket, archive)
}

fn at(archive: Archive, from: u64, max_bytes: usize) -> ColdRead {
    ColdRead {
        party: Party::Brokers,
        partition: ID,
        archive,
        from: Offset(from),
        until: Offset::MAX,
        cold_end: archive.end,
        max_bytes,
    }
}

async fn read(bucket: &Bucket, read: ColdRead) -> Result<Vec<Bytes>, BucketError> {
    loop {
        match bucket.read(&read)? {
            Lookup::Hit(found) => return Ok(found.batches),
            Lookup::Miss(download) => drop(download.await),
        }
    }
}

/// Returns the number and the size of all requests.
fn requests(bucket: &Bucket) -> (u64, u64) {
    bucket
        .status()
        .requests
        .iter()
        .fold((0, 0), |sum, one| (sum.0 + one.count, sum.1 + one.bytes))
}

#[tokio::test]
async fn long_read_downloads_each_block_once_within_memory() {
    let (_folder, bucket, archive) = archived(8).await;
    let mut next = 0;
    while next < archive.end.0 {
        for found in read(&bucket, at(archive, next, 400_000)).await.unwrap() {
            assert!(found == batch(next, VALUE_BYTES), "at {next}");
            next += 1;
        }
        assert!(bucket.status().cache_bytes <= MEMORY_BYTES / 4 * 3);
    }
    let (count, bytes) = requests(&bucket);
    assert!(count < 80 && bytes < 33 << 20, "{count} requests, {bytes} bytes");
}

#[tokio::test]
async fn download_is_shared_and_outlives_its_readers() {
    let (_folder, bucket, archive) = archived(1).await;
    (8..12).for_each(|from| drop(bucket.read(&at(archive, from, 1))));
    until(async || requests(&bucket).0 == 2).await;
    let found = read(
        &bucket,
        ColdRead {
            until: Offset(10),
            ..at(archive, 9, usize::MAX)
        },
    )
    .await
    .unwrap();
    assert!(found == [batch(9, VALUE_BYTES)] && found[0].is_unique());
    assert_matches!(requests(&bucket), (2, ..300_000));
}

#[tokio::test]
async fn unread_blocks_give_way_when_their_reservations_end() {
    let (_folder, bucket, archive) = archived(3).await;
    for block in 0..39 {
        if block == 20 {
            bucket.reader.expire(Instant::now() + RESERVED_FOR);
        }
        read(&bucket, at(archive, block * 4, 0)).await.unwrap();
    }
    assert_matches!(bucket.read(&at(archive, 0, 0)), Ok(Lookup::Hit(_)));
    bucket.reader.expire(Instant::now() + RESERVED_FOR);
    read(&bucket, at(archive, 160, 1)).await.unwrap();
    assert_matches!(bucket.read(&at(archive, 0, 0)), Ok(Lookup::Miss(_)));
}

#[tokio::test]
async fn sealed_object_is_reported_until_it_is_read() {
    let (_folder, bucket, archive) = archived(1).await;
    bucket.note_loss(ID, Offset(8), &BucketError::new(FailureKind::Sealed, "403"));
    assert_eq!(bucket.status().losses.len(), 1);
    read(&bucket, at(archive, 8, 1)).await.unwrap();
    assert_eq!(bucket.status().losses, []);
}

#[tokio::test]
async fn damaged_block_fails_alone_until_it_is_repaired() {
    let (_folder, bucket, archive) = archived(1).await;
    let path = bucket.path(ObjectName::Segment(ID, archive.newest.unwrap().name));
    let mut bytes = fs::read(&path).unwrap();
    bytes[9 * VALUE_BYTES] ^= 1;
    fs::write(&path, &bytes).unwrap();
    for from in [0, 4, 12] {
        assert!(read(&bucket, at(archive, from, 1 << 20)).await.unwrap().len() >= 4);
    }
    assert_eq!(
        read(&bucket, at(archive, 8, 1)).await.unwrap_err().kind,
        FailureKind::Damaged
    );
    assert_eq!(bucket.status().losses[0].offset, Offset(8));
    bytes[9 * VALUE_BYTES] ^= 1;
    fs::write(&path, &bytes).unwrap();
    until(async || read(&bucket, at(archive, 8, 1)).await.is_ok()).await;
    assert_eq!(bucket.status().losses, []);
}

#[tokio::test]
async fn caller_that_reads_nothing_leaves_room_for_others() {
    let (_folder, bucket, archive) = archived(4).await;
    (0..240).for_each(|from| drop(bucket.read(&at(archive, from % 60 * 4 + from / 60, 0))));
    until(async || requests(&bucket).1 > MEMORY_BYTES / 3).await;
    let party = Party::User("other".parse().unwrap());
    read(
        &bucket,
        ColdRead {
            party,
            ..at(archive, 250, 1)
        },
    )
    .await
    .unwrap();
    assert!(
        requests(&bucket).1 < MEMORY_BYTES / 2,
        "it waited behind the first caller"
    );
}
