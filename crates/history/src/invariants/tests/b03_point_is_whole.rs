//! Histories for B3.

use super::Cases;
use crate::script::bucket::*;

pub(super) fn cases() -> Cases {
    let point = || bucket(BucketEvent::Point(vec![OBJECT]));
    Cases {
        bad: vec![
            (
                "a lost pack stays named",
                after_upload(then(vec![bucket(BucketEvent::Lost(OBJECT))], vec![point(); 5])),
            ),
            ("deleted after the point", after_upload([point(), swept()])),
            ("deleted before the point", after_upload([swept(), point()])),
            (
                "another cluster's object",
                after_upload([bucket(BucketEvent::Foreign(vec![OBJECT])), swept()]),
            ),
        ],
        good: vec![(
            "a newer point",
            after_upload([point(), bucket(BucketEvent::Point(Vec::new())), swept()]),
        )],
    }
}
