//! Encrypts restore points.
//!
//! A sealed object is a tag of four bytes, a body, and the CRC-32C of its name, tag and body. An
//! encrypted body is a nonce and the output of AES-256-GCM, which authenticates the name too. The
//! checksum tells damage from a wrong key.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use tidelog_archive::objects::{BucketError, FailureKind};

use crate::credentials::{lines, read_file};

const PLAIN: &[u8; 4] = b"RAW1";
const ENCRYPTED: &[u8; 4] = b"GCM1";

#[derive(Default)]
pub(crate) struct Keys(Vec<LessSafeKey>);

impl Keys {
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        Self::parse(&read_file(path)?).map_err(|fault| {
            format!(
                "{} {fault}; write 32 random bytes on each line, in hexadecimal or Base64",
                path.display()
            )
        })
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let key = |(number, line)| {
            let bytes = hex::decode(line)
                .or_else(|_| BASE64_STANDARD.decode(line))
                .unwrap_or_default();
            let key = UnboundKey::new(&AES_256_GCM, &bytes);
            key.map(LessSafeKey::new)
                .map_err(|_| format!("has no valid key in line {number}"))
        };
        let keys: Vec<_> = lines(text).map(key).collect::<Result<_, _>>()?;
        if keys.is_empty() {
            return Err("has no key".to_owned());
        }
        Ok(Self(keys))
    }

    pub(crate) fn seal(&self, name: &str, plain: &[u8]) -> Result<Bytes, BucketError> {
        let failed = |_| BucketError::new(FailureKind::Unavailable, format!("cannot encrypt {name}"));
        let mut sealed = Vec::with_capacity(plain.len() + 64);
        if let Some(key) = self.0.first() {
            let mut nonce = [0; NONCE_LEN];
            SystemRandom::new().fill(&mut nonce).map_err(failed)?;
            sealed.extend(ENCRYPTED.iter().chain(&nonce));
            sealed.extend_from_slice(plain);
            let body = &mut sealed[ENCRYPTED.len() + NONCE_LEN..];
            let tag =
                key.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(name), body);
            sealed.extend_from_slice(tag.map_err(failed)?.as_ref());
        } else {
            sealed.extend_from_slice(PLAIN);
            sealed.extend_from_slice(plain);
        }
        sealed.extend(checksum(name, &sealed));
        Ok(sealed.into())
    }

    /// Also accepts an object that is not encrypted, so that a running cluster can get a key.
    pub(crate) fn unseal(&self, name: &str, sealed: &Bytes) -> Result<Bytes, BucketError> {
        let damaged = |fault| BucketError::new(FailureKind::Damaged, format!("{name} {fault}"));
        let checked = sealed
            .split_last_chunk()
            .filter(|(rest, crc)| checksum(name, rest) == **crc);
        let (rest, _) = checked.ok_or_else(|| damaged("does not match its checksum"))?;
        if let Some(plain) = rest.strip_prefix(PLAIN) {
            return Ok(sealed.slice_ref(plain));
        }
        let parts = rest.strip_prefix(ENCRYPTED).and_then(<[u8]>::split_first_chunk);
        let (nonce, body) = parts.ok_or_else(|| damaged("has an unknown format; use a newer Tidelog"))?;
        for key in &self.0 {
            let mut body = body.to_vec();
            if let Ok(plain) =
                key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), &mut body)
            {
                let size_bytes = plain.len();
                return Ok(Bytes::from(body).slice(..size_bytes));
            }
        }
        let text = format!("{name} is encrypted with an unknown key; add that key to bucket.key_file");
        Err(BucketError::new(FailureKind::Forbidden, text))
    }
}

pub(crate) fn checksum(name: &str, bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(name.as_bytes()), bytes).to_be_bytes()
}
