//! Debug texts of the messages that hold a secret. The build script lists the same messages.

use std::fmt;

macro_rules! without_fields {
    ($($message:ty),*) => {
        $(impl fmt::Debug for $message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message).trim_start_matches("crate::")).finish_non_exhaustive()
            }
        })*
    };
}

without_fields!(
    crate::storage::v1::VerifierRecord,
    crate::storage::v1::AccessKeyRecord
);
