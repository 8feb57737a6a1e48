//! Generators of coordinates. They prefer small numbers and few names, so that two coordinates
//! often share a prefix.

use proptest::collection::vec;
use proptest::prelude::*;
use ranch_proto::Coordinate;

pub fn number() -> impl Strategy<Value = u32> {
    let edges = [0x7F, 0x80, 0xFF, 0x100, 0xFFFF, 0x1_0000, 0xFF_FFFF, 0x100_0000, u32::MAX];
    prop_oneof![6 => 1..4_u32, 2 => proptest::sample::select(edges.to_vec()), 1 => 1..=u32::MAX]
}

pub fn name() -> impl Strategy<Value = String> {
    let any = "[A-Za-z0-9_][A-Za-z0-9_-]{0,63}"
        .prop_filter("a number", |name| !name.bytes().all(|byte| byte.is_ascii_digit()));
    prop_oneof![3 => "[ab][ab-]{0,2}", 1 => any]
}

pub fn component() -> impl Strategy<Value = String> {
    prop_oneof![number().prop_map(|number| number.to_string()), name()]
}

pub fn numeric() -> impl Strategy<Value = [u32; 9]> {
    proptest::array::uniform9(number())
}

/// Small enough to be written as phext text.
pub fn near() -> impl Strategy<Value = [u32; 9]> {
    proptest::array::uniform9(1..5_u32)
}

/// Three arms with a name at a random place.
pub fn named_text() -> impl Strategy<Value = String> {
    let arms = proptest::array::uniform3(vec(component(), 1..=5));
    (arms, 0..3_usize, any::<proptest::sample::Index>(), name()).prop_map(
        |(mut arms, arm, at, name)| {
            let at = at.index(arms[arm].len());
            arms[arm][at] = name;
            // A dot distinguishes arms from a path; if there is no dot, padding an arm adds one
            // without changing the meaning.
            if arms.iter().all(|arm| arm.len() == 1) {
                arms[2].push("1".to_owned());
            }
            arms.map(|arm| arm.join(".")).join("/")
        },
    )
}

/// A word of a path: often one that earlier versions confused with another word.
pub fn word() -> impl Strategy<Value = String> {
    let alike =
        ["1", "01", "7", "07", "007", "0", "a", "A", "a.md", "ä", "a\u{308}", "a b", "a ", "%31"];
    let any = "[^/\\pC]{1,20}"
        .prop_filter("a folder or a coordinate", |word| !word.contains('.') && word.trim() != "");
    prop_oneof![6 => proptest::sample::select(alike.to_vec()).prop_map(str::to_owned), 1 => any]
}

/// A path of words, at least one of which is not a number.
pub fn path_text() -> impl Strategy<Value = String> {
    (vec(word(), 0..4), "[ab]", vec(word(), 0..3)).prop_map(|(mut words, name, more)| {
        words.push(name);
        words.extend(more);
        words.join("/")
    })
}

pub fn coordinate() -> impl Strategy<Value = Coordinate> {
    prop_oneof![
        numeric().prop_map(Coordinate::Numeric),
        named_text().prop_filter_map("too long", |text| Coordinate::parse(&text).ok()?.to_padded()),
        path_text().prop_map(|text| Coordinate::parse(&text).unwrap()),
    ]
}

/// A path whose words resemble the arms of coordinates.
pub fn numeric_like_path() -> impl Strategy<Value = String> {
    let words =
        ["1", "01", "1.1", "1.2", "1.1.1", "1.1.01", "a", "a.1", "a.1.1", "a.b", "a;1", "*"];
    vec(proptest::sample::select(words.to_vec()), 1..=4).prop_map(|words| words.join("/"))
}

/// A pattern for such paths.
pub fn numeric_like_text() -> impl Strategy<Value = String> {
    let ends = proptest::sample::select(vec!["", "", "/", "*", ".*", "/**"]);
    (numeric_like_path(), ends).prop_map(|(path, end)| path + end)
}
