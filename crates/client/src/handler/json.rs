//! Values in JSON, without a registry.

use std::ops::{Deref, DerefMut};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::input::{Delivery, FromDelivery};
use crate::error::{Error, ErrorKind, Result};
use crate::failure::Failure;
use crate::record::Record;

/// A record's value, parsed as JSON. As a handler's argument, it makes any other value a permanent
/// failure. A null value counts as `null`, so `Json<Option<T>>` takes tombstones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Json<T>(pub T);

impl<T: DeserializeOwned> Json<T> {
    /// Parses a record's value. Fails with [`ErrorKind::Decode`].
    pub fn decode(value: Option<&[u8]>) -> Result<Self> {
        let value = value.unwrap_or(b"null");
        // A value that is sent from a file may begin with its editor's byte order mark.
        let value = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
        serde_json::from_slice(value).map(Self).map_err(|error| {
            let text = format!(
                "the value is not the JSON of `{}`: {error}",
                std::any::type_name::<T>()
            );
            Error::new(ErrorKind::Decode, text)
        })
    }
}

impl<T: DeserializeOwned> FromDelivery for Json<T> {
    fn from_delivery(delivery: Delivery) -> Result<Self, Failure> {
        Ok(Self::decode(delivery.value.as_deref())?)
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Json<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl Record {
    /// Sets the value to the JSON of `value`.
    pub fn json(self, value: &(impl Serialize + ?Sized)) -> Result<Self> {
        let value = serde_json::to_vec(value);
        Ok(
            self.value(
                value.map_err(|error| Error::invalid(format!("the value has no JSON form: {error}")))?,
            ),
        )
    }
}
