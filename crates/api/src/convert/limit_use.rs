//! The use of a shared limit.

use tidelog_types::{LimitHolder, LimitUse};

use crate::v1;

impl From<LimitUse> for v1::LimitUse {
    fn from(limit: LimitUse) -> Self {
        let holder = |LimitHolder { name, held }| v1::LimitHolder { name, held };
        Self {
            name: limit.name,
            capacity: limit.capacity,
            used: limit.used,
            shortages: limit.shortages,
            holders: limit.holders.into_iter().map(holder).collect(),
        }
    }
}

impl From<v1::LimitUse> for LimitUse {
    fn from(limit: v1::LimitUse) -> Self {
        let holder = |v1::LimitHolder { name, held }| LimitHolder { name, held };
        Self {
            name: limit.name,
            capacity: limit.capacity,
            used: limit.used,
            shortages: limit.shortages,
            holders: limit.holders.into_iter().map(holder).collect(),
        }
    }
}
