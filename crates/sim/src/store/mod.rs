//! The model of an object store.
//!
//! - `model`: its objects and its faults
//! - `client`: the traits of [`tidelog_archive`] on it
//! - `observer`, `restore`: describe archives and points for the checker

mod client;
mod model;
pub(crate) mod observer;
mod restore;

pub(crate) use client::{Access, Client, Direct, at_once};
pub(crate) use model::{Contents, Edit, Outage, Store, id_of};
