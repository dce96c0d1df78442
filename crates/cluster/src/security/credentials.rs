//! The stored form of passwords, tokens and access keys. Only that of an access key can be used to
//! log in.

use std::fmt;
use std::ops::RangeInclusive;

use tidelog_types::UserName;

/// A SCRAM mechanism (RFC 5802, RFC 7677).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    ScramSha256,
    ScramSha512,
}

impl Mechanism {
    /// Both mechanisms, the cheaper one first.
    pub const ALL: [Self; 2] = [Self::ScramSha256, Self::ScramSha512];

    /// Returns the mechanism's SASL name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }

    /// Returns the code in Kafka's protocol.
    pub const fn code(self) -> i8 {
        self as i8 + 1
    }

    /// Returns the mechanism with this code in Kafka's protocol.
    pub fn from_code(code: i32) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|known| i32::from(known.code()) == code)
    }

    /// Returns the size of the mechanism's hash and keys, in bytes.
    pub const fn key_bytes(self) -> usize {
        match self {
            Self::ScramSha256 => 32,
            Self::ScramSha512 => 64,
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The values that SCRAM's server side keeps of a password (RFC 5802, section 3).
#[derive(Clone, PartialEq, Eq)]
pub struct Verifier {
    pub salt: Vec<u8>,
    pub iterations: u32,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl Verifier {
    /// Allowed iteration counts. Matches Kafka.
    pub const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
    /// Allowed sizes of a salt, in bytes. With this limit, a full command fits the metadata log.
    pub const SALT_BYTES: RangeInclusive<usize> = 1..=128;
}

/// Leaves out all bytes, because they allow guessing the password offline.
impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// A user's verifiers. A user without any logs in by certificate or token.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct User {
    verifiers: [Option<Verifier>; 2],
}

impl User {
    /// Returns the user's verifier for this mechanism.
    pub fn verifier(&self, mechanism: Mechanism) -> Option<&Verifier> {
        self.verifiers[mechanism as usize].as_ref()
    }

    /// Iterates over the verifiers that the user has.
    pub fn verifiers(&self) -> impl Iterator<Item = (Mechanism, &Verifier)> {
        let with_verifier = |mechanism| Some((mechanism, self.verifier(mechanism)?));
        Mechanism::ALL.into_iter().filter_map(with_verifier)
    }

    /// Returns this user with one mechanism's verifier replaced or removed.
    #[must_use]
    pub fn with(mut self, mechanism: Mechanism, verifier: Option<Verifier>) -> Self {
        self.verifiers[mechanism as usize] = verifier;
        self
    }
}

/// The SHA-256 hash of a token, or of a certificate's signed part.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Returns the first eight bytes as hex digits. Lists and logs name a token by this id.
    pub fn id(&self) -> String {
        format!("{self:.16}")
    }
}

/// Shows hex digits. A precision limits their number.
impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = f.precision().map_or(self.0.len(), |digits| digits / 2);
        let mut shown = self.0.iter().take(bytes);
        shown.try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Digest({self:.16})")
    }
}

/// A token's owner and end. The token itself is known only by its [`Digest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub user: UserName,
    /// Time from which the token is invalid, in milliseconds since 1970.
    pub expires_ms: i64,
    /// Free text for operators.
    pub note: String,
}

impl Token {
    /// Maximum size of a note, in bytes.
    pub const MAX_NOTE_BYTES: usize = 255;
}

/// A credential that signs requests in SQS's protocol. A signature is an HMAC, so brokers keep the
/// secret itself.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    /// The owner, end and note, which follow the rules for tokens.
    pub terms: Token,
    pub secret: [u8; Self::SECRET_BYTES],
}

impl AccessKey {
    /// Size of a secret, as at AWS.
    pub const SECRET_BYTES: usize = 40;
}

/// Leaves out the secret.
impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessKey")
            .field("terms", &self.terms)
            .finish_non_exhaustive()
    }
}
