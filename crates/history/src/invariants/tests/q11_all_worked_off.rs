//! Histories for Q11.

use super::Cases;
use crate::script::queue::*;

pub(super) fn cases() -> Cases {
    Cases {
        bad: vec![("a record is left", plain_queue(&[&settles(1, &[], &[0])]))],
        good: vec![("a dead record is left", plain_queue(&[&settles(1, &[0], &[])]))],
    }
}
