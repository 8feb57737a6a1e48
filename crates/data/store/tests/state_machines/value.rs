//! Stored rows: their bytes, which must never change, and malformed rows.

use proptest::prelude::*;
use ranch_proto::sizes::{FIRST_LINE_MAX, PIECE_BYTES, SCROLL_MAX, WHOLE_MAX, name_cost, parts_of};
use ranch_proto::{Coordinate, ScrollType};
use ranch_store::value::{
    BodyRow, FileAttributes, HEADER_BYTES, HeaderRow, ScrollHeader, TextRows, ValueError,
    decode_body_row, decode_header_row, encode_body_row, encode_grown_header_row,
    encode_header_row, encode_manifest,
};

const HEADER: [u8; HEADER_BYTES] = *b"\x01\
    \x01\x02\x03\x04\x05\x06\x07\x08\
    \0\0\x01\x9A\0\0\0\x01\
    \0\0\x01\x9A\0\0\0\x02\
    \0\0\0\x05\
    \xE7\x8D\x8C\x8C\x65\xE8\xDD\x85\xA9\x4D\x9E\x0E\x4C\x5A\x54\x34";

fn described(text: &str) -> ScrollHeader {
    let revision = 0x0102_0304_0506_0708;
    ScrollHeader::describe(text.as_bytes(), revision, 0x019A_0000_0001, 0x019A_0000_0002)
}

fn header_row(text: &str) -> Vec<u8> {
    let mut row = b"left over".to_vec();
    encode_header_row(&described(text), text.as_bytes(), &mut row);
    row
}

fn body_row(text: &str) -> Vec<u8> {
    let mut row = b"left over".to_vec();
    encode_body_row(&described(text), text.as_bytes(), &mut row);
    row
}

#[test]
fn rows_are_these_bytes() {
    assert_eq!(header_row("hi\nho"), [&HEADER[..], b"\x01hi"].concat());
    assert_eq!(body_row("hi\nho"), [&HEADER[..], b"hi\nho"].concat());
    assert_eq!(header_row("hi")[HEADER_BYTES..], *b"\x00hi");
    assert_eq!(header_row("hi\n")[HEADER_BYTES..], *b"\x01hi");
    assert_eq!(header_row("\nhi")[HEADER_BYTES..], *b"\x01");
    assert_eq!(header_row("")[HEADER_BYTES..], *b"\x00");
}

#[test]
fn manifests_are_these_bytes() {
    let length = WHOLE_MAX as u32 + 1;
    let header = ScrollHeader { length, ..described("hi\nho") };
    let mut row = b"left over".to_vec();
    let since = |since| TextRows::own(since, length);
    encode_manifest(&header, since(0x0102), &mut row);
    let golden = [b"\x03", &HEADER[1..25], b"\0\x10\0\x01", &HEADER[29..]].concat();
    assert_eq!(row, [&golden[..], b"\0\0\0\0\0\0\x01\x02"].concat());
    assert_eq!(decode_body_row(&row), Ok(BodyRow::InParts(header, since(0x0102))));
    assert!(decode_body_row(&row[..row.len() - 1]).is_err());
    encode_manifest(&header, since(0), &mut row);
    let golden = [b"\x02", &golden[1..]].concat();
    assert_eq!(row, golden);
    assert_eq!(decode_body_row(&row), Ok(BodyRow::InParts(header, since(0))));
    for cut in 1..row.len() {
        assert_eq!(decode_body_row(&row[..cut]), Err(ValueError::Truncated { found: cut }));
    }
    row.push(0);
    assert_eq!(decode_body_row(&row), Err(ValueError::Length { expected: length, found: 1 }));
    // Such a short text never has a manifest of this version.
    let short = [b"\x02", &HEADER[1..]].concat();
    assert_eq!(decode_body_row(&short), Err(ValueError::Length { expected: 5, found: 0 }));
}

#[test]
fn a_manifest_with_contents_and_attributes_is_these_bytes() {
    let attributes = FileAttributes { mtime_ms: Some(-2), is_executable: true };
    let header = ScrollHeader { attributes, ..described("hi\nho") };
    let (rows, mut row) = (TextRows { since: 0x0102, written: 5, contents: 3 }, Vec::new());
    encode_manifest(&header, rows, &mut row);
    let mtime = b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFE";
    let place = b"\x20\0\0\0\0\0\x01\x02\0\0\0\x05\0\0\0\0\0\0\0\x03";
    assert_eq!(row, [b"\x35", &HEADER[1..], mtime, place].concat());
    assert_eq!(decode_body_row(&row), Ok(BodyRow::InParts(header, rows)));
    assert!((1..row.len()).all(|cut| decode_body_row(&row[..cut]).is_err()));
}

#[test]
fn rows_of_texts_with_chunks_are_these_bytes() {
    let mut row = Vec::new();
    let (hashed, rows) = (described("hi\nho"), TextRows::own(0x0102, 5));
    encode_manifest(&hashed, rows, &mut row);
    assert_eq!(row, [b"\x05", &HEADER[1..], b"\0\0\0\0\0\0\x01\x02\0\0\0\x05"].concat());
    assert_eq!(decode_body_row(&row), Ok(BodyRow::InParts(hashed, rows)));
    let (header, rows) = (ScrollHeader { hash: None, ..hashed }, TextRows { written: 3, ..rows });
    encode_manifest(&header, rows, &mut row);
    assert_eq!(decode_body_row(&row), Ok(BodyRow::InParts(header, rows)));
    assert!(decode_body_row(&row[..row.len() - 1]).is_err());
    encode_manifest(&header, TextRows { written: 6, ..rows }, &mut row);
    assert!(decode_body_row(&row).is_err());
    encode_header_row(&header, b"hi\nho", &mut row);
    assert_eq!(row, [b"\x04", &HEADER[1..29], &[0; 16], b"\x01hi"].concat());
    assert_eq!(decode_header_row(&row).unwrap().header, header);
}

#[test]
fn long_texts_are_in_parts_and_old_long_rows_are_still_read() {
    let part = PIECE_BYTES as u64;
    assert_eq!([0, 1, part, part + 1, 2 * part, 2 * part + 1].map(parts_of), [0, 0, 0, 2, 2, 3]);
    assert_eq!(parts_of(SCROLL_MAX), 64);
    let text = "x".repeat(PIECE_BYTES + 1);
    let row = body_row(&text);
    assert_eq!(decode_body_row(&row), Ok(BodyRow::Whole(described(&text), text.as_bytes())));
}

#[test]
fn a_scroll_that_grew_keeps_its_first_line() {
    for (before, first_line) in [("hi\nho".to_owned(), "hi"), ("x".repeat(999), &"x".repeat(256))] {
        let after = described(&"y".repeat(2_000));
        let mut row = Vec::new();
        encode_grown_header_row(&after, &header_row(&before), &mut row).unwrap();
        let expected =
            HeaderRow { header: after, first_line, more: true, scroll_type: ScrollType::Text };
        assert_eq!(decode_header_row(&row).unwrap(), expected);
    }
    assert!(encode_grown_header_row(&described("x"), b"?", &mut Vec::new()).is_err());
}

#[test]
fn describing_a_text_hashes_it_like_libphext() {
    let header = described("hi\nho");
    assert_eq!(format!("{:032x}", header.hash.unwrap()), libphext::phext::checksum("hi\nho"));
    assert_eq!(header.length, 5);
}

#[test]
fn long_first_lines_are_cut_between_characters() {
    let first_line = |text: &str| {
        let row = header_row(text);
        let row = decode_header_row(&row).unwrap();
        (row.first_line.len(), row.more)
    };
    let max = FIRST_LINE_MAX;
    assert_eq!(first_line(&"x".repeat(max)), (max, false));
    assert_eq!(first_line(&"x".repeat(max + 1)), (max, true));
    assert_eq!(first_line(&format!("{}\nmore", "x".repeat(max))), (max, true));
    for (wide, bytes) in [("ö", 2), ("€", 3), ("🤠", 4)] {
        for shift in 0..bytes {
            let text = format!("{}{}", "x".repeat(shift), wide.repeat(max));
            let expected = shift + (max - shift) / bytes * bytes;
            assert_eq!(first_line(&text), (expected, true), "{wide} after {shift}");
        }
    }
}

#[test]
fn a_deadline_follows_the_header_in_every_form() {
    let header = ScrollHeader { expires_ms: 0x0102, ..described("hi") };
    let mut row = Vec::new();
    encode_body_row(&header, b"hi", &mut row);
    let plain = body_row("hi");
    let deadline = [0, 0, 0, 0, 0, 0, 1, 2];
    assert_eq!(row, [&[0x81][..], &plain[1..HEADER_BYTES], &deadline, b"hi"].concat());
    assert_eq!(decode_body_row(&row), Ok(BodyRow::Whole(header, b"hi")));
    assert_eq!(decode_body_row(&row[..50]), Err(ValueError::Truncated { found: 50 }));
    for (since, length) in [(7, 5_000), (0, 2 << 20), (7, 2 << 20)] {
        let (header, rows) = (ScrollHeader { length, ..header }, TextRows::own(since, length));
        encode_manifest(&header, rows, &mut row);
        assert_eq!(decode_body_row(&row), Ok(BodyRow::InParts(header, rows)));
    }
}

#[test]
fn an_unknown_version_is_named() {
    for decode in [
        |row: &[u8]| decode_header_row(row).map(|row| row.header),
        |row: &[u8]| {
            decode_body_row(row).map(|row| match row {
                BodyRow::Whole(header, _) | BodyRow::InParts(header, _) => header,
            })
        },
        |row: &[u8]| ScrollHeader::decode(row).map(|row| row.0),
    ] {
        let mut row = header_row("");
        row[0] = 9;
        let error = decode(&row).unwrap_err();
        assert_eq!(error, ValueError::Version { found: 9 });
        let text = error.to_string();
        assert_eq!(text, "a scroll is stored in format version 9, but this version reads 1");
        assert_eq!(decode(&row[..0]), Err(ValueError::Truncated { found: 0 }));
    }
}

#[test]
fn damaged_rows_are_refused() {
    let row = header_row("hi\nho");
    for length in 1..=HEADER_BYTES {
        let truncated = Err(ValueError::Truncated { found: length });
        assert_eq!(decode_header_row(&row[..length]), truncated);
    }
    let with = |at: usize, byte: u8| {
        let mut row = row.clone();
        row[at] = byte;
        row
    };
    assert_eq!(decode_header_row(&with(HEADER_BYTES, 2)), Err(ValueError::Flag { found: 2 }));
    assert_eq!(decode_header_row(&with(HEADER_BYTES + 1, 0xFF)), Err(ValueError::FirstLine));
    let too_long = [&row[..], "x".repeat(FIRST_LINE_MAX).as_bytes()].concat();
    assert_eq!(decode_header_row(&too_long), Err(ValueError::FirstLine));
    let body = body_row("hi\nho");
    for length in HEADER_BYTES..body.len() {
        let found = length - HEADER_BYTES;
        assert_eq!(
            decode_body_row(&body[..length]),
            Err(ValueError::Length { expected: 5, found })
        );
    }
    let longer = [&body[..], b"!"].concat();
    assert_eq!(decode_body_row(&longer), Err(ValueError::Length { expected: 5, found: 6 }));
}

#[test]
fn a_manifest_without_a_hash_is_read_back_without_one() {
    for length in [5_000, 2 << 20] {
        let header = ScrollHeader { length, hash: None, ..ScrollHeader::describe(b"", 1, 2, 3) };
        let (rows, mut row) = (TextRows::uploaded(7, length), Vec::new());
        encode_manifest(&header, rows, &mut row);
        assert_eq!(decode_body_row(&row), Ok(BodyRow::InParts(header, rows)));
    }
}

proptest! {
    #[test]
    fn names_count_beyond_64_bytes(
        phext in "[a-zö]{1,70}",
        address in prop_oneof![
            "(0{0,40}[1-9][0-9]{0,8}|[a-zä.]{1,20}x)(/(0{0,40}[1-9][0-9]{0,8}|[a-z]{1,20})){1,6}",
            "([1-9][0-9]{0,8}\\.[1-9][0-9]{0,8}\\.[1-9][0-9]{0,2}/){2}[a-z1-9]\\.144\\.160",
        ],
    ) {
        let Ok(at) = Coordinate::parse(&address) else { return Ok(()) };
        let bytes = phext.len() + at.to_string().len();
        prop_assert_eq!(name_cost(&phext, &at.to_key()), bytes.saturating_sub(64) as u64);
    }

    #[test]
    fn rows_are_read_back(text in "\\PC{0,200}(\n\\PC{0,9})?", numbers in any::<[u64; 3]>()) {
        let [revision, created_ms, modified_ms] = numbers;
        let bytes = text.as_bytes();
        let header = ScrollHeader::describe(bytes, revision, created_ms, modified_ms);
        let mut row = Vec::new();
        encode_body_row(&header, bytes, &mut row);
        prop_assert_eq!(decode_body_row(&row), Ok(BodyRow::Whole(header, bytes)));
        encode_header_row(&header, bytes, &mut row);
        let HeaderRow { header: read, first_line, more, .. } = decode_header_row(&row).unwrap();
        prop_assert_eq!(read, header);
        let whole = text.split('\n').next().unwrap();
        prop_assert!(whole.starts_with(first_line) && first_line.len() <= FIRST_LINE_MAX);
        prop_assert!(first_line == whole || first_line.len() > FIRST_LINE_MAX - 4);
        prop_assert_eq!(more, first_line.len() < text.len());
    }
}
