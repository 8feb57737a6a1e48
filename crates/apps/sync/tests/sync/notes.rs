//! Random edits of notes and canvases, and oracles that share no code with the merge.
//!
//! Each edit writes tokens such as `w0042` that exist nowhere else. So an oracle can tell whether
//! an edit has survived, and where it is.

pub mod canvas;
pub mod everyday;
pub mod markdown;

use std::collections::BTreeSet;

pub type Tokens = BTreeSet<String>;

pub struct Author {
    pub random: fastrand::Rng,
    written: u32,
}

impl Author {
    pub fn new(seed: u64) -> Self {
        Self { random: fastrand::Rng::with_seed(seed), written: 0 }
    }

    pub fn token(&mut self) -> String {
        self.written += 1;
        format!("w{:04}", self.written)
    }
}

pub fn tokens(contents: impl AsRef<[u8]>) -> Tokens {
    let text = String::from_utf8_lossy(contents.as_ref());
    let words = text.split(|it: char| !it.is_ascii_alphanumeric());
    words.filter(|word| word.len() == 5 && word.starts_with('w')).map(str::to_owned).collect()
}

/// What a merge must contain: all that both sides have kept, and all that one has added.
pub fn expected<T: Clone + Ord>([base, local, remote]: &[BTreeSet<T>; 3]) -> BTreeSet<T> {
    &(local & remote) | &(&(local | remote) - base)
}
