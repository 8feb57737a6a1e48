//! The values that a benchmark writes: generated ones, or consecutive slices of a file.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// Number of generated values, so that the target cannot deduplicate them all into one.
const GENERATED: usize = 32;

/// An endless sequence of equally large values, shared by all clients.
pub struct Values {
    content: Bytes,
    size: usize,
    per_pass: usize,
    taken: AtomicUsize,
}

impl Values {
    /// Random letters and digits, which are the same in every run.
    pub fn generated(size: usize) -> Self {
        let content = letters().take(GENERATED * size).collect();
        Self { content, size, per_pass: GENERATED, taken: AtomicUsize::new(0) }
    }

    /// Slices of `content`; `None` if it is shorter than one. Each pass starts a byte later than
    /// the previous one, so that its values are new.
    pub fn slices(content: Bytes, size: usize) -> Option<Self> {
        let per_pass = (content.len().checked_sub(size)? / size).max(1);
        Some(Self { content, size, per_pass, taken: AtomicUsize::new(0) })
    }

    /// Whether every slice is valid text, wherever it is cut.
    pub fn are_text(&self) -> bool {
        self.content.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace())
    }

    pub fn take(&self) -> Bytes {
        let number = self.taken.fetch_add(1, Ordering::Relaxed);
        let spare = self.content.len() - self.per_pass * self.size;
        let shift = (number / self.per_pass) % (spare + 1);
        let start = (number % self.per_pass) * self.size + shift;
        self.content.slice(start..start + self.size)
    }
}

/// Whether `value` is one of the generated values of its size.
pub fn is_generated(value: &[u8]) -> bool {
    let mut letters = letters();
    (0..GENERATED).any(|_| letters.by_ref().take(value.len()).collect::<Bytes>() == value)
}

fn letters() -> impl Iterator<Item = u8> {
    let mut random = fastrand::Rng::with_seed(0x72_61_6e_63_68);
    std::iter::repeat_with(move || random.alphanumeric() as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pass_through_a_file_has_new_values() {
        let values = Values::slices("abcdefghi".into(), 3).unwrap();
        for expected in ["abc", "def", "bcd", "efg", "cde", "fgh"] {
            assert_eq!(values.take(), expected);
        }
        let single = Values::slices("abc".into(), 3).unwrap();
        assert!((0..3).all(|_| single.take() == "abc"));
        assert!(Values::slices("ab".into(), 3).is_none());
    }

    #[test]
    fn content_is_not_text_if_a_slice_could_split_a_character() {
        let are_text =
            |content: &'static str| Values::slices(content.into(), 2).unwrap().are_text();
        assert_eq!(["hay, oats\n", "café", "a\x17b"].map(are_text), [true, false, false]);
    }

    #[test]
    fn generated_values_are_recognized_in_every_pass() {
        let values = Values::generated(5);
        assert!((0..3 * GENERATED).all(|_| is_generated(&values.take())));
        assert!(!is_generated(b"notes"));
    }
}
