//! Histories for B6.

use super::Cases;
use crate::script::bucket::*;

pub(super) fn cases() -> Cases {
    let lacks = || bucket(BucketEvent::KeptLacks(1, vec![OBJECT]));
    let without = || bucket(BucketEvent::KeptWithout(1, p0().topic_id));
    let restored = |differing| bucket(BucketEvent::KeptRestored(1, differing));
    Cases {
        bad: vec![
            ("a swept object", after_upload([swept(), lacks()])),
            ("an erasure that nobody asked for", after_upload([without()])),
            ("other records", after_upload([restored(vec![p0()])])),
        ],
        good: vec![
            (
                "a lost pack",
                after_upload([bucket(BucketEvent::Lost(OBJECT)), lacks()]),
            ),
            (
                "an erasure",
                after_upload([bucket(BucketEvent::Erases(p0().topic_id)), without()]),
            ),
            ("the same records", after_upload([restored(Vec::new())])),
        ],
    }
}
