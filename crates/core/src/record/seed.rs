//! The secret from which a record's thunk draws its random numbers.

use std::fmt;

use siphasher::sip128::SipHasher24;

use crate::encoding::{Decode, Encode};

/// A key of SipHash-2-4 with an output of 128 bits. What it derives is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Seed(pub [u8; 16]);

impl Seed {
    /// Bytes that nobody can compute from `input` without the seed, and that do not reveal it.
    pub fn derive<const N: usize>(self, input: [u64; N]) -> [u8; 16] {
        let hasher = SipHasher24::new_with_key(&self.0);
        hasher.hash(input.map(u64::to_le_bytes).as_flattened()).as_bytes()
    }
}

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed(..)")
    }
}
