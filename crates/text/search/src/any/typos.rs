//! Typing errors: one wrong, missing, added or swapped letter.

/// Minimum letters at the beginning that two forms of a word have in common.
const ROOT_CHARS_MIN: usize = 3;
/// Maximum letters of an ending in which an error is corrected.
const ENDING_CHARS_MAX: usize = 6;

/// Whether one letter is added, missing or wrong, or two are swapped. An edit distance would take
/// quadratic time.
pub(super) fn is_one_error(one: &str, other: &str) -> bool {
    let start = common_bytes(one.chars(), other.chars());
    let (one, other) = (&one[start..], &other[start..]);
    let end = common_bytes(one.chars().rev(), other.chars().rev());
    let rest = |word: &str| {
        let mut letters = word[..word.len() - end].chars();
        [letters.next(), letters.next(), letters.next()]
    };
    match (rest(one), rest(other)) {
        ([first, None, _], [other_first, None, _]) => first != other_first,
        ([first, second, None], swapped) => swapped == [second, first, None],
        _ => false,
    }
}

/// The corrections of one error in `word` after which it begins like `other`, so that it may be
/// another form of `other`.
pub(super) fn corrections_towards(word: &str, other: &str) -> Vec<String> {
    let start = common_bytes(word.chars(), other.chars());
    let (root, rest, other_rest) = (&word[..start], &word[start..], &other[start..]);
    let is_similar = |bytes: usize| {
        2 * bytes >= word.len().min(other.len()) && other[..bytes].chars().count() >= ROOT_CHARS_MIN
    };
    let mut letters = rest.chars();
    let (first, after_first) = (letters.next(), letters.as_str());
    let (second, after_second) = (letters.next(), letters.as_str());
    let right = other_rest.chars().next();
    // The error is where the words begin to differ: a letter is wrong, missing, added or swapped.
    let edits = [
        ([right, None], after_first),
        ([right, None], rest),
        ([None, None], after_first),
        ([second, first], after_second),
    ];
    let mut corrections = Vec::new();
    for (letters, end) in edits {
        let corrected = letters.into_iter().flatten().chain(end.chars());
        if is_similar(start + common_bytes(corrected.clone(), other_rest.chars())) {
            corrections.push(root.chars().chain(corrected).collect());
        }
    }
    // The error is in an ending that the other form lacks. No letter is known to be right there.
    if is_similar(start) && rest.chars().count() <= ENDING_CHARS_MAX {
        let ending: Vec<_> = rest.chars().collect();
        for at in 1..ending.len() {
            let mut corrected = ending.clone();
            if corrected[at - 1] == corrected[at] {
                corrected.remove(at);
            } else {
                corrected.swap(at - 1, at);
            }
            corrections.push(root.chars().chain(corrected).collect());
        }
    }
    corrections
}

/// Bytes of the letters with which both begin.
fn common_bytes(one: impl Iterator<Item = char>, other: impl Iterator<Item = char>) -> usize {
    one.zip(other).map_while(|(one, other)| (one == other).then_some(one.len_utf8())).sum()
}
