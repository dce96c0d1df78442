//! Keys and values as Rust types, in the framing of Confluent's serializers.
//!
//! A [`Codec`] comes from `Client::avro`, `Client::protobuf` or `Client::json`, each behind the
//! Cargo feature of its name. It writes with one schema, and reads records of any version.
//! A type with only one of serde's traits gets an [`Encoder`] or a [`Decoder`].

#[cfg(feature = "avro")]
mod avro;
mod codec;
#[cfg(feature = "json")]
mod json;
#[cfg(feature = "protobuf")]
mod protobuf;

pub use codec::{Codec, CodecBuilder, Decoder, Encoder};
