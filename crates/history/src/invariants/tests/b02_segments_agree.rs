//! Histories for B2.

use super::Cases;
use crate::script::bucket::*;

pub(super) fn cases() -> Cases {
    let listed = |values| {
        bucket(BucketEvent::Listed {
            log: copy_of(entry(0, 1, values)),
            aborts: Vec::new(),
        })
    };
    Cases {
        bad: vec![
            ("another value", after_upload([listed(&[10, 12])])),
            ("an uncommitted record", after_upload([listed(&[10, 11, 12])])),
            ("a record is missing", after_upload([listed(&[10, u64::MAX])])),
        ],
        good: vec![("the committed batch", after_upload([listed(&[10, 11])]))],
    }
}
