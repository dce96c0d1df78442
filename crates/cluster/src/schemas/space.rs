//! The registry's limits, which its users divide.

use tidelog_types::fair::Holdings;
use tidelog_types::{ErrorCode, Refusal, UserName};

use super::{MAX_REGISTRY_BYTES, MAX_SCHEMAS, MAX_VERSIONS};

/// A schema counts for the user that first registered it. A subject and its versions count for the
/// user that created the subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    Bytes,
    Schemas,
    Subjects,
    Versions,
}

impl Space {
    pub const fn capacity(self) -> usize {
        match self {
            Self::Bytes => MAX_REGISTRY_BYTES,
            Self::Schemas => MAX_SCHEMAS,
            Self::Subjects | Self::Versions => MAX_VERSIONS,
        }
    }

    /// Returns the words after a number in messages.
    pub const fn unit(self) -> &'static str {
        match self {
            Self::Bytes => "bytes of schemas",
            Self::Schemas => "schemas",
            Self::Subjects => "subjects",
            Self::Versions => "versions",
        }
    }

    /// Returns the refusal for a user that has no room.
    pub(super) fn refusal(self, holdings: &Holdings, user: Option<&UserName>) -> Refusal {
        let size = self.size();
        let text = match user {
            Some(user) => holdings.shortage(user, &format!("the registry's {size}")),
            None => format!("the registry is full, because it holds at most {size}"),
        };
        Refusal::new(ErrorCode::PolicyViolation, text).with_advice("delete unused versions permanently")
    }

    /// True if an edit was refused for lack of this space. Only the text of an outcome shows that.
    pub fn has_caused(self, refusal: &Refusal) -> bool {
        refusal.code == ErrorCode::PolicyViolation && refusal.message.contains(&self.size())
    }

    fn size(self) -> String {
        format!("{} {}", self.capacity(), self.unit())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_is_traced_only_to_its_own_space() {
        let all = [Space::Bytes, Space::Schemas, Space::Subjects, Space::Versions];
        for user in [None, "ada".parse::<UserName>().ok()] {
            for full in all {
                let refusal = full.refusal(&Holdings::default(), user.as_ref());
                assert_eq!(
                    all.map(|space| space.has_caused(&refusal)),
                    all.map(|space| space == full)
                );
            }
        }
    }
}
