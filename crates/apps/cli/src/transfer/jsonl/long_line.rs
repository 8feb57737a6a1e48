//! Reads lines of JSON. The Base64 of a large file is decoded into a temporary file, so that its
//! line need not fit into memory.

use std::io::{self, BufRead, Read as _, Seek as _, Write as _};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ranch_http_client::api::Source;

use crate::transfer::payload::IN_MEMORY_BYTES_MAX;

/// Bytes of Base64 that are decoded at once.
const PIECE_BYTES: u64 = 1 << 20;
/// Length of the longest escape of JSON, such as `\u002b`.
const ESCAPE_BYTES_MAX: usize = 6;

/// Reads a line; `None` at the end. If a file is returned, the line has an empty `base64` for it.
pub fn read(input: &mut impl BufRead) -> io::Result<Option<(Vec<u8>, Option<Source>)>> {
    let (mut line, mut file) = (Vec::new(), None);
    if input.by_ref().take(IN_MEMORY_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    if !line.ends_with(b"\n") {
        if let Some(start) = unfinished_base64(&line) {
            file = Some(decode(line.split_off(start), input)?);
            line.push(b'"');
        }
        input.read_until(b'\n', &mut line)?;
    }
    line.pop_if(|last| *last == b'\n');
    Ok(Some((line, file)))
}

/// The offset of the value of `base64`, if the beginning of a line ends within that string.
fn unfinished_base64(line: &[u8]) -> Option<usize> {
    let quote = line.iter().rposition(|byte| *byte == b'"')?;
    let name = line[..quote].trim_ascii_end().strip_suffix(b":")?.trim_ascii_end();
    name.ends_with(b"\"base64\"").then_some(quote + 1)
}

/// Decodes a string up to its closing quote. `escaped` has the bytes that were read already.
fn decode(mut escaped: Vec<u8>, input: &mut impl BufRead) -> io::Result<Source> {
    let invalid = || io::Error::other("a line has invalid or truncated `base64`");
    let (mut file, mut encoded) = (tempfile::tempfile()?, String::new());
    loop {
        if input.by_ref().take(PIECE_BYTES).read_until(b'"', &mut escaped)? == 0 {
            return Err(invalid());
        }
        let is_complete = escaped.pop_if(|last| *last == b'"').is_some();
        let tail = escaped.len().saturating_sub(if is_complete { 0 } else { ESCAPE_BYTES_MAX });
        let escape = escaped[tail..].iter().position(|byte| *byte == b'\\');
        let rest = escaped.split_off(escape.map_or(escaped.len(), |at| tail + at));
        let string = [b"\"".as_slice(), &escaped, b"\""].concat();
        encoded += &serde_json::from_slice::<String>(&string).map_err(|_| invalid())?;
        let groups = if is_complete { encoded.len() } else { encoded.len() / 4 * 4 };
        let bytes = BASE64_STANDARD.decode(&encoded.as_bytes()[..groups]);
        file.write_all(&bytes.map_err(|_| invalid())?)?;
        (escaped, encoded) = (rest, encoded.split_off(groups));
        if is_complete {
            file.rewind()?;
            return Source::file(file);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_a_long_line_is_decoded_whatever_its_escapes() {
        let bytes: Vec<u8> = (0..2_500_001_u32).map(|number| 0xf8 | (number % 7) as u8).collect();
        let encoded = BASE64_STANDARD.encode(&bytes).replace('/', "\\/").replace('+', "\\u002B");
        let text = format!("{{\"base64\" : \"{encoded}\",\"c\":\"a\"}}\nnext");
        assert!(text.len() as u64 > IN_MEMORY_BYTES_MAX + PIECE_BYTES);
        let mut input = text.as_bytes();
        let (line, file) = read(&mut input).unwrap().unwrap();
        assert_eq!(line, br#"{"base64" : "","c":"a"}"#);
        let file = file.unwrap();
        assert!(file.read(0..file.size()).unwrap() == bytes);
        assert_eq!(read(&mut input).unwrap().unwrap().0, b"next");
        assert!(read(&mut input).unwrap().is_none());
        read(&mut &text.as_bytes()[..text.len() - 30]).unwrap_err();
    }
}
