//! The checksum of phext text: XXH3-128 as 32 hex digits, like in libphext.

use xxhash_rust::xxh3::Xxh3;

/// Computes the checksum of a text that arrives in pieces.
#[derive(Clone, Default)]
pub struct Checksum {
    state: Xxh3,
}

impl Checksum {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the next piece. How the text is split into pieces does not matter.
    pub fn update(&mut self, text: &[u8]) {
        self.state.update(text);
    }

    /// The checksum of all pieces so far.
    #[must_use]
    pub fn value(&self) -> u128 {
        self.state.digest128()
    }

    /// [`Checksum::value`] as 32 lower-case hex digits.
    #[must_use]
    pub fn hex(&self) -> String {
        checksum_hex(self.value())
    }
}

/// Formats a checksum as 32 lower-case hex digits.
#[must_use]
pub fn checksum_hex(checksum: u128) -> String {
    format!("{checksum:032x}")
}
