use std::fs;
use std::time::SystemTime;

use futures::FutureExt as _;
use tidelog_archive::objects::{FailureKind, Folder, Folders as _};
use tidelog_archive::segment::{Footers as _, Segments as _};

use super::*;
use crate::transfer::Comparison;

#[tokio::test]
async fn deleted_segment_leaves_no_folder_and_no_fresh_footer() {
    let folder = TempDir::new().unwrap();
    let (bucket, new) = (open(&folder), new_segment(0, 3, 10));
    let (at, footer, encoded) = bucket.encode(ID, new.clone()).await.unwrap();
    bucket.upload(encoded).await.unwrap();
    assert_eq!(bucket.fresh_footer(ID, at).await.unwrap(), footer);
    assert_eq!(
        bucket.blocks(ID, at.name, &footer.blocks[1..]).await.unwrap(),
        new.batches[1..]
    );
    assert_eq!(bucket.producers(ID, at).await.unwrap(), []);
    assert_eq!(bucket.clusters().await.unwrap(), [CLUSTER]);
    assert_eq!(bucket.topics(CLUSTER).await.unwrap(), [ID.topic_id]);
    let name = ObjectName::Segment(ID, at.name);
    assert_eq!(
        bucket.get_range(name, 0..99_999).await.unwrap_err().kind,
        FailureKind::Damaged
    );
    bucket.delete(vec![name, POINT]).await.unwrap();
    assert!(!folder.path().join(CLUSTER.to_string()).exists());
    assert_eq!(
        bucket.fresh_footer(ID, at).await.unwrap_err().kind,
        FailureKind::Missing
    );
    assert_eq!(bucket.status().failure, None);
}

#[tokio::test]
async fn listing_spans_pages_and_skips_foreign_names() {
    let folder = TempDir::new().unwrap();
    let bucket = open(&folder);
    bucket.put(POINT, Vec::new()).await.unwrap();
    for round in 0..1100 {
        fs::write(
            bucket.path(ObjectName::Point {
                cluster: CLUSTER,
                round,
                random: 0,
            }),
            "",
        )
        .unwrap();
    }
    fs::write(bucket.path(POINT) + ".copy", "").unwrap();
    let mut count = 0;
    bucket
        .list(Folder::Points(CLUSTER), &mut |_| count += 1)
        .await
        .unwrap();
    assert_eq!(count, 1101);
}

#[tokio::test]
async fn vanished_directory_fails_until_it_is_back() {
    let folder = TempDir::new().unwrap();
    let bucket = open(&folder);
    fs::remove_dir(&folder).unwrap();
    assert!(bucket.put(POINT, Vec::new()).await.is_err() && bucket.topics(CLUSTER).await.is_err());
    assert_eq!(
        bucket.get(POINT).await.unwrap_err().kind,
        FailureKind::Unavailable
    );
    assert!(bucket.status().failure.unwrap().error.text.contains("is missing"));
    fs::create_dir(&folder).unwrap();
    assert_eq!(
        bucket
            .check()
            .await
            .iter()
            .filter(|step| step.error.is_none())
            .count(),
        4
    );
    assert_eq!(bucket.status().failure, None);
}

#[tokio::test]
async fn write_removes_only_old_unfinished_files() {
    let folder = TempDir::new().unwrap();
    fs::create_dir(folder.path().join("incoming")).unwrap();
    let paths = [SystemTime::UNIX_EPOCH, SystemTime::now()].map(|time| {
        let path = folder.path().join(format!("incoming/{}", Uuid::new_v4()));
        fs::File::create(&path).unwrap().set_modified(time).unwrap();
        path
    });
    open(&folder).put(POINT, Vec::new()).await.unwrap();
    assert_eq!(paths.map(|path| path.exists()), [false, true]);
}

#[tokio::test]
async fn oversized_upload_takes_all_upload_memory() {
    let folder = TempDir::new().unwrap();
    let bucket = open(&folder);
    let _all = bucket.reserve_upload(usize::MAX).await;
    assert_eq!(bucket.status().upload_bytes, MEMORY_BYTES / 4);
    assert!(bucket.reserve_upload(1).now_or_never().is_none());
}

#[test]
fn read_back_notices_any_difference() {
    for text in ["abcde", "abcd", "abcdef", "abxde"] {
        let mut expected = Comparison::new(vec!["abc".into(), "de".into()]);
        let fed = text
            .as_bytes()
            .chunks(2)
            .try_for_each(|chunk| expected.feed(chunk));
        assert_eq!(fed.and(expected.finish()).is_ok(), text == "abcde");
    }
}

#[tokio::test]
async fn key_file_is_replaced_without_a_restart() {
    let folder = TempDir::new().unwrap();
    let (path, old, new) = (folder.path().join("keys"), "01".repeat(32), "A".repeat(43) + "=");
    fs::write(&path, &old).unwrap();
    let bucket = Bucket::open(&Settings {
        key_file: Some(path.clone()),
        ..Settings::new(folder.path().to_str().unwrap())
    })
    .unwrap();
    let first = bucket.seal(POINT, b"one").unwrap();
    fs::write(&path, "short").unwrap();
    until(async || bucket.status().key_error.is_some()).await;
    assert!(bucket.unseal(POINT, first.clone()).is_ok());
    fs::write(&path, format!("{new}\n{old}")).unwrap();
    let second = bucket.seal(POINT, b"two").unwrap();
    until(async || bucket.status().key_error.is_none()).await;
    assert_eq!(bucket.unseal(POINT, first.clone()).unwrap(), "one");
    fs::write(&path, new).unwrap();
    until(async || bucket.unseal(POINT, first.clone()).is_err()).await;
    assert_eq!(bucket.unseal(POINT, second).unwrap(), "two");
}
