//! Histories for B5.

use super::Cases;
use crate::script::bucket::*;

pub(super) fn cases() -> Cases {
    let purged = || bucket(BucketEvent::Purged(p0().topic_id));
    Cases {
        bad: vec![
            (
                "reported too early",
                after_upload([purged(), bucket(BucketEvent::Erased)]),
            ),
            (
                "a dead object stays",
                after_upload([bucket(BucketEvent::Settled(vec![OBJECT]))]),
            ),
        ],
        good: vec![(
            "erased",
            after_upload([purged(), swept(), bucket(BucketEvent::Erased)]),
        )],
    }
}
