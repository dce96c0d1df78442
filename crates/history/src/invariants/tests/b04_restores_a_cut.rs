//! Histories for B4.

use tidelog_types::Offset;

use super::Cases;
use crate::script::bucket::*;

pub(super) fn cases() -> Cases {
    let cut = || bucket(BucketEvent::Cut(0));
    let restored = |values, position| {
        bucket(BucketEvent::Restored(Restore {
            logs: vec![copy_of(entry(0, 1, values))],
            positions: vec![(p0(), Offset(position))],
            ..Restore::default()
        }))
    };
    Cases {
        bad: vec![
            ("less than the cut", after_upload([cut(), restored(&[10], 0)])),
            ("a reader is ahead", after_upload([cut(), restored(&[10, 11], 3)])),
            ("another value", after_upload([cut(), restored(&[10, 12], 0)])),
        ],
        good: vec![("the cut", after_upload([cut(), restored(&[10, 11], 2)]))],
    }
}
