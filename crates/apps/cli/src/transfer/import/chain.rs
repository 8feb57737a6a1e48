//! Chains of libphext 0.6: several phexts in one file, with 0x02 between them and 0x03 at the end.
//!
//! A scroll may contain both bytes. `ranch export` keeps such scrolls out of phext files, so a
//! phext file with these bytes is a chain.

use std::io::{self, Read};

use super::source::{Input, PIECE};

/// Byte between two phexts.
const BREAK: u8 = 0x02;
/// Byte after the last phext.
const CLOSE: u8 = 0x03;

/// Contents of a phext file.
#[derive(Debug)]
pub enum Chain {
    /// It has neither of the two bytes.
    None,
    /// The phexts that are not empty, each with its number in the chain, from 1.
    Closed(Vec<(usize, Input)>),
    /// The end is missing, so the file may be truncated.
    Open,
}

/// Whether a phext file with this text would be mistaken for a chain.
pub fn has_chain_byte(text: &[u8]) -> bool {
    text.iter().any(|byte| matches!(*byte, BREAK | CLOSE))
}

/// Finds the phexts in a file. White space after the end, which editors add, is ignored.
pub fn split(input: &Input) -> io::Result<Chain> {
    let (mut part, mut piece) = (input.open()?, vec![0; PIECE]);
    let (mut phexts, mut number, mut start, mut offset) = (Vec::new(), 0, 0, 0);
    let (mut is_closed, mut has_text) = (false, false);
    loop {
        let read = part.read(&mut piece)?;
        if read == 0 {
            break;
        }
        for (index, byte) in piece[..read].iter().enumerate() {
            if matches!(*byte, BREAK | CLOSE) {
                let at = offset + index as u64;
                number += 1;
                if at > start {
                    phexts.push((number, input.slice(start, at - start)));
                }
                (start, has_text, is_closed) = (at + 1, false, *byte == CLOSE);
            } else {
                has_text |= !byte.is_ascii_whitespace();
            }
        }
        offset += read as u64;
    }
    Ok(match number {
        0 => Chain::None,
        _ if is_closed && !has_text => Chain::Closed(phexts),
        _ => Chain::Open,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phexts(text: &str) -> Option<Vec<(usize, String)>> {
        let Chain::Closed(phexts) = split(&Input::copy_of(text.as_bytes()).unwrap()).unwrap()
        else {
            return None;
        };
        let text = |(number, input): (usize, Input)| {
            (number, io::read_to_string(input.open().unwrap()).unwrap())
        };
        Some(phexts.into_iter().map(text).collect())
    }

    #[test]
    fn a_closed_chain_is_split() {
        let two = vec![(1, "one\u{17}two".to_owned()), (2, "three".to_owned())];
        assert_eq!(phexts("one\u{17}two\u{2}three\u{3}"), Some(two.clone()));
        assert_eq!(phexts("one\u{17}two\u{2}three\u{3}\r\n"), Some(two));
        // An empty phext keeps its number.
        assert_eq!(phexts("\u{2}\u{2}x\u{3}"), Some(vec![(3, "x".to_owned())]));
        assert_eq!(phexts("\u{3}"), Some(vec![]));
    }

    #[test]
    fn a_truncated_chain_is_recognized() {
        for text in ["one\u{2}two", "one\u{2}", "one\u{3}two"] {
            let found = split(&Input::copy_of(text.as_bytes()).unwrap()).unwrap();
            assert!(matches!(found, Chain::Open), "{text:?}");
        }
        let plain = split(&Input::copy_of(&b"one\x17two"[..]).unwrap()).unwrap();
        assert!(matches!(plain, Chain::None));
    }
}
