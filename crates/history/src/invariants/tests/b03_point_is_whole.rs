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
            ("deleted after the point", after_upload([point(), swept(false)])),
            ("deleted before the point", after_upload([swept(false), point()])),
            (
                "another cluster's object",
                after_upload([bucket(BucketEvent::Foreign(vec![OBJECT])), swept(false)]),
            ),
        ],
        good: vec![
            (
                "a newer point",
                after_upload([point(), bucket(BucketEvent::Point(Vec::new())), swept(false)]),
            ),
            ("a full store", after_upload([point(), swept(true)])),
        ],
    }
}
