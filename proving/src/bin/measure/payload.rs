//! Values for the records of a measurement.

use bytes::Bytes;
use rand::RngExt;

/// Returns a random, incompressible value of the given size.
pub(crate) fn payload(bytes: usize) -> Bytes {
    let mut random = rand::rng();
    (0..bytes).map(|_| random.random::<u8>()).collect()
}
