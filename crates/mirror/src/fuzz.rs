//! The entry for fuzzers.

use bytes::Bytes;
use tidelog_types::{PartitionIndex, TopicId, TopicPartition};

use crate::rewrite::rewrite;
use crate::source::{Access, Edge, FetchResult, Group, Leader, Place, Source};

/// Gives these bytes to each call as the source's response, and reads them as batches and as a
/// client's properties. It must not panic.
pub fn target(data: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime
        .expect("a runtime without I/O needs no resources")
        .block_on(ask(data));
    let _ = Access::new(&String::from_utf8_lossy(data), None);
    let fetched = FetchResult {
        end: 1 << 40,
        batches: Bytes::copy_from_slice(data),
        ..FetchResult::default()
    };
    let _ = rewrite(fetched, &(1..u64::MAX), true).map(|stretch| stretch.digests(u64::MAX));
}

async fn ask(data: &[u8]) {
    let source = || Source::replaying(data);
    let place = Place {
        partition: TopicPartition {
            topic: "t".parse().expect("the name is valid"),
            partition: PartitionIndex(0),
        },
        topic_id: TopicId::from_slice(&[1; 16]).expect("an id has 16 bytes"),
        leader: Leader {
            address: "".into(),
            epoch: 0,
        },
    };
    let _ = source().metadata(true).await;
    let _ = source().fetch("", &[(place.clone(), 0)], 1).await;
    let _ = source().offsets(&[place], Edge::End).await;
    let _ = source().topic_configs(&["t"]).await;
    let _ = source().broker_configs().await;
    let _ = source().groups().await;
    let _ = source().group_offsets(&Group::default()).await;
    let _ = source().offsets_by_name("g").await;
    let _ = source().sizes().await;
    let _ = source().acls().await;
    let _ = source().users().await;
    let _ = source().quotas().await;
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::rewrite::tests::batch;

    proptest! {
        #[test]
        fn fuzz_target_survives_any_response(bytes in prop::collection::vec(prop_oneof![4 => 0..3_u8, 1 => any::<u8>()], 0..200)) {
            target(&bytes);
        }

        #[test]
        fn fuzz_target_survives_a_wrong_field_under_a_right_checksum(at in 0..77_usize, byte: u8) {
            let mut damaged = batch(0, 0, 7);
            damaged[at] = byte;
            let crc = crc32c::crc32c(&damaged[21..]);
            damaged[17..21].copy_from_slice(&crc.to_be_bytes());
            target(&damaged);
        }
    }

    #[tokio::test]
    async fn response_with_a_false_count_or_more_bytes_is_malformed() {
        let empty = [&[0; 5][..], &[1, 1], &[0; 4], &[1], &[0; 5]].concat();
        assert!(Source::replaying(&empty).metadata(true).await.is_ok());
        let counted = [&[0; 5][..], &[0xff, 0xff, 0xff, 0xff, 7]].concat();
        for wrong in [counted, [&empty[..], &[0]].concat(), empty[1..].to_vec()] {
            let error = Source::replaying(&wrong).metadata(true).await.err().unwrap();
            assert!(error.to_string().contains("Metadata is malformed"), "{error}");
        }
    }
}
