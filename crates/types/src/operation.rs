//! The operations that access rules allow or deny. The codes are Kafka's.

use std::fmt;
use std::str::FromStr;

macro_rules! operations {
    ($($(#[$doc:meta])* $variant:ident = $code:literal, $name:literal;)*) => {
        /// An action that needs a right, as in Kafka's ACLs. Its text form is lower case with
        /// hyphens, such as `alter-configs`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum AclOperation {
            $($(#[$doc])* $variant = $code,)*
        }

        impl AclOperation {
            /// Every operation, ordered by code.
            pub const VARIANTS: &'static [Self] = &[$(Self::$variant),*];

            const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

operations! {
    /// Stands for every other operation.
    All = 2, "all";
    /// Fetch from a topic, or be a member of a group. Includes `Describe`.
    Read = 3, "read";
    /// Produce to a topic. Includes `Describe`.
    Write = 4, "write";
    /// Create or restore a topic.
    Create = 5, "create";
    /// Delete a topic, its records, or a group. Includes `Describe`.
    Delete = 6, "delete";
    /// Add partitions to a topic, or change the cluster's users and rules. Includes `Describe`.
    Alter = 7, "alter";
    /// See a resource and its offsets.
    Describe = 8, "describe";
    /// Kafka's right for brokers. Tidelog stores it, and never requires it.
    ClusterAction = 9, "cluster-action";
    /// See a topic's configs, or the cluster's quotas.
    DescribeConfigs = 10, "describe-configs";
    /// Change a topic's configs, or the cluster's quotas. Includes `DescribeConfigs`.
    AlterConfigs = 11, "alter-configs";
    /// Get a producer id. `Write` on any topic allows that too.
    IdempotentWrite = 12, "idempotent-write";
    /// Kafka's right for delegation tokens. Tidelog stores it, and never requires it.
    CreateTokens = 13, "create-tokens";
    /// Kafka's right for delegation tokens. Tidelog stores it, and never requires it.
    DescribeTokens = 14, "describe-tokens";
    /// Kafka's right for transactions. Tidelog stores it, and never requires it.
    TwoPhaseCommit = 15, "two-phase-commit";
}

impl AclOperation {
    /// The operations that exist on a topic, apart from `All`.
    pub const OF_TOPIC: &'static [Self] = &[
        Self::Read,
        Self::Write,
        Self::Create,
        Self::Delete,
        Self::Alter,
        Self::Describe,
        Self::DescribeConfigs,
        Self::AlterConfigs,
    ];
    /// The operations that exist on a transactional id, apart from `All`.
    pub const OF_TRANSACTIONAL_ID: &'static [Self] = &[Self::Write, Self::Describe];
    /// The operations that exist on a group, apart from `All`.
    pub const OF_GROUP: &'static [Self] = &[
        Self::Read,
        Self::Delete,
        Self::Describe,
        Self::DescribeConfigs,
        Self::AlterConfigs,
    ];
    /// The operations that exist on the cluster, apart from `All`.
    pub const OF_CLUSTER: &'static [Self] = &[
        Self::Create,
        Self::Alter,
        Self::Describe,
        Self::DescribeConfigs,
        Self::AlterConfigs,
        Self::IdempotentWrite,
        Self::ClusterAction,
    ];

    /// Returns the code in Kafka's protocol.
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// Returns the operation with this code in Kafka's protocol.
    pub fn from_code(code: i32) -> Option<Self> {
        Self::VARIANTS
            .iter()
            .copied()
            .find(|operation| *operation as i32 == code)
    }
}

impl fmt::Display for AclOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The text names no operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not an operation; use read, write, create, delete, alter, describe, describe-configs, \
     alter-configs, idempotent-write or all"
)]
pub struct UnknownOperation(String);

/// Also accepts Kafka's spellings, such as `ALTER_CONFIGS` and `AlterConfigs`.
impl FromStr for AclOperation {
    type Err = UnknownOperation;

    fn from_str(text: &str) -> Result<Self, UnknownOperation> {
        let letters = |text: &str| text.replace(['-', '_'], "").to_ascii_lowercase();
        let mut all = Self::VARIANTS.iter().copied();
        all.find(|operation| letters(operation.name()) == letters(text))
            .ok_or_else(|| UnknownOperation(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_parse_in_kafkas_spellings() {
        for text in ["alter-configs", "ALTER_CONFIGS", "AlterConfigs"] {
            assert_eq!(text.parse(), Ok(AclOperation::AlterConfigs));
        }
        "produce".parse::<AclOperation>().unwrap_err();
    }
}
