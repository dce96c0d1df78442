//! Debug texts of the messages that hold a secret. `tests/generated.rs` lists the same messages.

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
    crate::v1::ImportedUser,
    crate::v1::UserPassword,
    crate::v1::IssuedSecret
);
