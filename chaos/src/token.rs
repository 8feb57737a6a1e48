//! The lines of the scrolls in a workload. Each write has a unique token, and its line is generated
//! from the token alone. So a line that is read back is either completely correct or recognizably
//! wrong, and the tokens determine the size of a scroll.
//!
//! A token is `CLIENT-NUMBER`, or `CLIENT-NUMBER+BYTES` for a line that is filled up to that many
//! bytes.

/// Maximum length of an unknown line that is kept, in characters.
const STRAY_MAX: usize = 80;
/// Filler of long lines. Its length of 37 bytes does not divide a block size, so swapped blocks are
/// detected.
const FILLER: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789-";

/// A token for a line of `bytes` bytes, or for the shortest line if that is longer.
pub fn token(client: u32, number: u64, bytes: Option<u64>) -> String {
    match bytes {
        None => format!("{client}-{number}"),
        Some(bytes) => format!("{client}-{number}+{bytes}"),
    }
}

/// The line of a token, including its line end.
pub fn line(token: &str) -> String {
    let mut line = token.to_owned();
    let bytes = bytes(token) as usize;
    if line.len() + 1 < bytes {
        line.push(' ');
        // The filler starts at a different position for each token, so no two lines share a long
        // part.
        let start = token
            .bytes()
            .fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(usize::from(byte)));
        let filler = FILLER.iter().cycle().skip(start % FILLER.len());
        let missing = bytes - line.len() - 1;
        line.extend(filler.take(missing).map(|byte| char::from(*byte)));
    }
    line.push('\n');
    line
}

/// The length of a token's line in bytes.
pub fn bytes(token: &str) -> u64 {
    let shortest = token.len() as u64 + 1;
    let asked = token.split_once('+').and_then(|(_, bytes)| bytes.parse::<u64>().ok());
    // One byte more than the shortest line leaves no room for a filler after the space.
    asked.filter(|asked| *asked > shortest + 1).unwrap_or(shortest)
}

/// The tokens of a text. A line that does not match its token is returned as it is, truncated, so
/// that it matches no write.
pub fn tokens(text: &str) -> Vec<String> {
    text.split_inclusive('\n').map(token_of).collect()
}

/// The tokens in an excerpt of a text. A token that is cut off belongs to no write.
pub fn tokens_in_excerpt(excerpt: &str) -> Vec<String> {
    let is_token = |word: &&str| {
        let digits = word.split(['-', '+']);
        word.contains('-')
            && digits
                .into_iter()
                .all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()))
    };
    excerpt.split_whitespace().filter(is_token).map(str::to_owned).collect()
}

fn token_of(found: &str) -> String {
    let token = found.trim_end_matches('\n').split(' ').next().unwrap_or_default();
    let plain = found.len() == token.len() + 1 && found.ends_with('\n') && !token.contains('+');
    if plain || (bytes(token) == found.len() as u64 && line(token) == found) {
        return token.to_owned();
    }
    let mut stray: String = found.chars().take(STRAY_MAX).collect();
    stray.push('…');
    stray
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_length_of_its_token_and_contains_it() {
        for size in [None, Some(0), Some(7), Some(8), Some(9), Some(10), Some(500), Some(70_000)] {
            let token = token(3, 17, size);
            let line = line(&token);
            assert_eq!(line.len() as u64, bytes(&token), "{token}");
            assert_eq!(tokens(&line), [token.as_str()]);
        }
        assert_eq!(line("3-17"), "3-17\n");
        assert_eq!(bytes("3-17+500"), 500);
    }

    #[test]
    fn a_line_with_one_wrong_byte_has_no_token() {
        let good = line("3-17+300");
        for at in [0, 3, 9, 150, 298, 299] {
            let mut bad = good.clone().into_bytes();
            bad[at] = b'#';
            let bad = String::from_utf8(bad).unwrap();
            let found = tokens(&bad);
            assert!(found.iter().all(|token| token != "3-17+300"), "{at}: {found:?}");
        }
        assert_eq!(tokens(&good[..200])[0].chars().count(), STRAY_MAX + 1);
        assert_eq!(tokens("1-1\n1-2"), ["1-1", "1-2…"], "a line without its end");
        assert_eq!(tokens(""), [""; 0]);
    }

    #[test]
    fn excerpts_show_tokens() {
        let text = [line("3-17+80"), line("4-1"), line("5-20+12")].concat();
        assert_eq!(tokens_in_excerpt(&text), ["3-17+80", "4-1", "5-20+12"]);
        assert_eq!(tokens_in_excerpt(&text[2..text.len() - 5]), ["4-1", "5-20+12"]);
    }

    #[test]
    fn fillers_differ() {
        let [a, b] = ["1-1+400", "1-2+400"].map(line);
        // After the token and a space.
        assert_ne!(a[8..], b[8..]);
    }
}
