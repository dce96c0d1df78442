//! `tidelog user`, `tidelog token`, `tidelog acl` and `tidelog quota`

pub(super) mod acl;
mod common;
pub(super) mod quota;
mod refused;
pub(super) mod token;
pub(super) mod user;
