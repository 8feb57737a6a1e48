//! Numbers with their nouns, for messages: "1 scroll", "2 scrolls".

use std::fmt::Display;

/// A number and its noun, whose plural ends with `s`.
pub fn counted<N: Copy + Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// A number and the words that agree with it, as in "1 copy is" and "2 copies are".
pub fn counted_as<N: Copy + Display + PartialEq + From<u8>>(
    count: N,
    singular: &str,
    plural: &str,
) -> String {
    format!("{count} {}", if count == N::from(1) { singular } else { plural })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_has_the_singular() {
        let files = [0_usize, 1, 2, 21].map(|count| counted(count, "file"));
        assert_eq!(files, ["0 files", "1 file", "2 files", "21 files"]);
        let copies = [1_u64, 2].map(|count| counted_as(count, "copy is", "copies are"));
        assert_eq!(copies, ["1 copy is", "2 copies are"]);
    }
}
