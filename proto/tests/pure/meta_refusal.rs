//! The words for the meta group's refusals.

use prost::Message as _;
use prost::encoding::{WireType, encode_key};
use ranch_proto::schema::MetaRefusal;
use xxhash_rust::xxh3::xxh3_64;

/// The words for the code with this field number, with empty details.
fn words(number: u32) -> String {
    let decode = |wire_type| {
        let mut bytes = Vec::new();
        encode_key(number, wire_type, &mut bytes);
        bytes.push(0);
        MetaRefusal::decode(&bytes[..]).ok()?.code
    };
    decode(WireType::Varint).or_else(|| decode(WireType::LengthDelimited)).unwrap().to_string()
}

/// Replicas store these words below cluster version 10, and compare their rows.
#[test]
fn the_refusals_of_0_8_0_keep_their_words() {
    let all: Vec<_> = (1..=119).map(words).collect();
    assert_eq!(xxh3_64(all.join("\n").as_bytes()), 0xf144_6fff_38c0_41bb, "{all:#?}");
}
