//! The model of an object store.
//!
//! - `model`: its objects and its faults
//! - `client`: the traits of [`tidelog_archive`] on it
//! - `observer`, `restore`, `kept`: describe archives and points for the checker

mod client;
mod kept;
mod model;
pub(crate) mod observer;
mod restore;

pub(crate) use client::{Access, Client, Direct, at_once};
pub(crate) use kept::needed_by_history;
pub(crate) use model::{Contents, Edit, Outage, Store, id_of};
