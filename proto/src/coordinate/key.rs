//! The encoding of coordinates in keys and commands. Encodings sort like the coordinates. No
//! encoded component is a prefix of another one, so a prefix of whole components selects exactly
//! the coordinates that begin with these components.
//!
//! ```text
//! numeric = 0x01 number{9}
//! named   = 0x02 (component+ 0x00){3}
//! path    = 0x02 0x01 0x01 0x00 word+ 0x00 0xFF
//! number  = 0x01..=0x7F                      1 to 127
//!         | 0x80 u8 | 0x81 u16 | 0x82 u24 | 0x83 u32    big-endian, shortest form only
//! name    = 0x90 ASCII 0x00
//! word    = number | number 0xA0 zeros u8 | 0x90 UTF-8 0x00
//! ```
//!
//! Paths begin like the named coordinates that represent paths, so that everything in a folder is
//! in one range, whichever of the two encodings it has. Leading zeros of a number are encoded after
//! the number, so that `07` sorts after `7`.

use super::component::{COMPONENTS_MAX, Component, is_name, number};
use super::path;
use super::{Coordinate, NamedCoordinate, parse};
use crate::KeyError;

pub(crate) const CLASS_NUMERIC: u8 = 0x01;
pub(crate) const CLASS_NAMED: u8 = 0x02;

/// Lower bound of the keys of named coordinates, and exclusive upper bound of numeric ones.
pub const FIRST_NAMED_KEY: [u8; 1] = [CLASS_NAMED];

/// Ends an arm. Less than any component, so that a shorter arm sorts before its extensions.
const ARM_END: u8 = 0x00;
/// Greatest number that is encoded as one byte.
const SHORT_MAX: u8 = 0x7F;
/// `LONG + n` precedes a number of `n + 1` bytes.
const LONG: u8 = 0x80;
const LONG_LAST: u8 = 0x83;
/// Precedes a name. Greater than the first byte of any number.
const NAME: u8 = 0x90;
/// Ends a name. Less than any character, so that a shorter name sorts before its extensions.
const NAME_END: u8 = 0x00;
/// Precedes the number of leading zeros of the previous number. Greater than the first byte of any
/// word.
const ZEROS: u8 = 0xA0;
/// Ends a path, at the position where the key of a named coordinate has its third arm. It is
/// greater than any component, so that the path `a/b/1` sorts after `a/b`, whose named coordinate
/// is padded to the same words.
const PATH_END: u8 = 0xFF;
/// The prefix of the keys of all paths: the first arm `1.1`.
pub(crate) const PATH_ROOT: [u8; 4] = [CLASS_NAMED, 1, 1, ARM_END];

pub(super) fn encode(coordinate: &Coordinate, key: &mut Vec<u8>) {
    match coordinate {
        Coordinate::Numeric(components) => {
            key.push(CLASS_NUMERIC);
            for &number in components {
                encode_number(number, key);
            }
        }
        Coordinate::Named(named) => {
            key.push(CLASS_NAMED);
            for arm in named.arms() {
                for component in arm {
                    encode_component(component, key);
                }
                encode_arm_end(key);
            }
        }
        Coordinate::Path(path) => {
            key.extend_from_slice(&PATH_ROOT);
            for word in path.as_str().split('/') {
                let zeros = encode_word_start(word, key);
                if zeros > 0 {
                    key.extend_from_slice(&[ZEROS, zeros]);
                }
            }
            key.extend_from_slice(&[ARM_END, PATH_END]);
        }
    }
}

/// Appends a word of a path without the leading zeros of a number, and returns how many there are.
pub(crate) fn encode_word_start(word: &str, key: &mut Vec<u8>) -> u8 {
    if let Some((zeros, number)) = zeros_and_number(word) {
        encode_number(number, key);
        return zeros;
    }
    key.push(NAME);
    key.extend_from_slice(word.as_bytes());
    key.push(NAME_END);
    0
}

/// The number of leading zeros and the value of a word that is a number.
fn zeros_and_number(word: &str) -> Option<(u8, u32)> {
    if !word.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let zeros = word.len() - word.trim_start_matches('0').len();
    Some((u8::try_from(zeros).ok()?, number(word)?))
}

pub(crate) fn encode_arm_end(key: &mut Vec<u8>) {
    key.push(ARM_END);
}

pub(crate) fn encode_component(component: &Component, key: &mut Vec<u8>) {
    match component {
        Component::Number(number) => encode_number(*number, key),
        Component::Name(name) => {
            key.push(NAME);
            key.extend_from_slice(name.as_bytes());
            key.push(NAME_END);
        }
    }
}

pub(crate) fn encode_number(number: u32, key: &mut Vec<u8>) {
    debug_assert_ne!(number, 0, "a component is at least 1");
    let bytes = number.to_be_bytes();
    let zeros = number.leading_zeros() as usize / 8;
    if number > u32::from(SHORT_MAX) {
        // `zeros` is at most 3, because the number is not zero. So the subtraction cannot overflow.
        key.push(LONG_LAST - zeros as u8);
    }
    key.extend_from_slice(&bytes[zeros.min(3)..]);
}

/// Whether a valid key encodes a [`Coordinate::Path`].
pub(crate) fn is_of_path(key: &[u8]) -> bool {
    key.first() == Some(&CLASS_NAMED) && key.last() == Some(&PATH_END)
}

/// An upper bound for the length of the printed coordinate of a valid key, without decoding it.
pub(super) fn printed_bytes_max(key: &[u8]) -> usize {
    let mut rest = key.get(1..).unwrap_or_default();
    let mut total = 0;
    while let Some((&lead, after)) = rest.split_first() {
        // Each component is counted with one separator.
        let (skipped, printed) = match lead {
            ARM_END | PATH_END => (0, 0),
            1..=9 => (0, 2),
            LONG..=LONG_LAST => (usize::from(lead - LONG) + 1, 11),
            NAME => {
                let bytes = after.iter().take_while(|&&byte| byte != NAME_END).count() + 1;
                (bytes, bytes)
            }
            ZEROS => (1, after.first().copied().map_or(0, usize::from)),
            _ => (0, 4),
        };
        total += printed;
        rest = after.get(skipped..).unwrap_or_default();
    }
    total
}

/// The prefix of a numeric key that encodes the first `components`.
pub(super) fn numeric_start(key: &[u8], components: usize) -> Option<&[u8]> {
    let mut rest = key.strip_prefix(&[CLASS_NUMERIC])?;
    for _ in 0..components {
        let bytes = match *rest.first()? {
            lead @ LONG.. => usize::from(lead - LONG) + 2,
            _ => 1,
        };
        rest = rest.get(bytes..)?;
    }
    Some(&key[..key.len() - rest.len()])
}

pub(super) fn decode(key: &[u8]) -> Result<Coordinate, KeyError> {
    if let Some(path) = key.strip_prefix(&PATH_ROOT)
        && let Some(words) = path.strip_suffix(&[ARM_END, PATH_END])
    {
        return decode_path(words, key);
    }
    let mut rest = key;
    let coordinate = match take(&mut rest)? {
        CLASS_NUMERIC => Coordinate::Numeric(decode_numeric(&mut rest)?),
        CLASS_NAMED => Coordinate::Named(decode_named(&mut rest)?),
        _ => return Err(fault("unknown class")),
    };
    if rest.is_empty() { Ok(coordinate) } else { Err(fault("trailing bytes")) }
}

fn decode_numeric(rest: &mut &[u8]) -> Result<[u32; 9], KeyError> {
    let mut components = [0; 9];
    for component in &mut components {
        let lead = take(rest)?;
        *component = decode_number(lead, rest)?;
    }
    Ok(components)
}

fn decode_named(rest: &mut &[u8]) -> Result<NamedCoordinate, KeyError> {
    let arms = [decode_arm(rest)?, decode_arm(rest)?, decode_arm(rest)?];
    NamedCoordinate::from_padded(arms).ok_or_else(|| fault("invalid arms"))
}

fn decode_path(mut words: &[u8], key: &[u8]) -> Result<Coordinate, KeyError> {
    let mut path = String::with_capacity(words.len());
    while !words.is_empty() {
        if !path.is_empty() {
            path.push('/');
        }
        match take(&mut words)? {
            NAME => path.push_str(decode_text(&mut words)?),
            lead => {
                let number = decode_number(lead, &mut words)?;
                if let [ZEROS, zeros, rest @ ..] = words {
                    path.extend(std::iter::repeat_n('0', (*zeros).into()));
                    words = rest;
                }
                path.push_str(&number.to_string());
            }
        }
    }
    path::check(&path).map_err(|_| fault("invalid path"))?;
    let coordinate = parse::literal(&path);
    let same = coordinate.to_key() == key;
    same.then_some(coordinate).ok_or_else(|| fault("a path that has another key"))
}

fn decode_arm(rest: &mut &[u8]) -> Result<Vec<Component>, KeyError> {
    let mut arm = Vec::with_capacity(3);
    loop {
        let component = match take(rest)? {
            ARM_END => return Ok(arm),
            _ if arm.len() == COMPONENTS_MAX => return Err(fault("too many components")),
            NAME => Component::Name(decode_name(rest)?),
            lead => Component::Number(decode_number(lead, rest)?),
        };
        arm.push(component);
    }
}

fn decode_number(lead: u8, rest: &mut &[u8]) -> Result<u32, KeyError> {
    if (1..=SHORT_MAX).contains(&lead) {
        return Ok(u32::from(lead));
    }
    if !(LONG..=LONG_LAST).contains(&lead) {
        return Err(fault("a component that is neither a number nor a name"));
    }
    let length = usize::from(lead - LONG) + 1;
    let (bytes, after) = rest.split_at_checked(length).ok_or_else(truncated)?;
    *rest = after;
    let number = bytes.iter().fold(0, |number, &byte| number << 8 | u32::from(byte));
    let least = if length == 1 { u32::from(SHORT_MAX) + 1 } else { 1 << (8 * (length - 1)) };
    if number < least {
        Err(fault("a number that is not in its shortest form"))
    } else {
        Ok(number)
    }
}

fn decode_name(rest: &mut &[u8]) -> Result<Box<str>, KeyError> {
    let name = decode_text(rest)?;
    let name = is_name(name).then(|| name.into());
    name.ok_or_else(|| fault("invalid name"))
}

fn decode_text<'a>(rest: &mut &'a [u8]) -> Result<&'a str, KeyError> {
    let end = rest.iter().position(|&byte| byte == NAME_END).ok_or_else(truncated)?;
    let text = str::from_utf8(&rest[..end]).map_err(|_| fault("a name that is not UTF-8"))?;
    *rest = &rest[end + 1..];
    Ok(text)
}

fn take(rest: &mut &[u8]) -> Result<u8, KeyError> {
    let (&byte, after) = rest.split_first().ok_or_else(truncated)?;
    *rest = after;
    Ok(byte)
}

fn truncated() -> KeyError {
    fault("truncated")
}

fn fault(what: &'static str) -> KeyError {
    KeyError::Coordinate { fault: what }
}
