//! Stems by lists of endings, for languages without a usable stemmer.

/// Particles and common endings, which follow a word without a space.
const KOREAN: &str = "\
    이 가 은 는 을 를 의 에 와 과 도 만 로 으로 에서 에게 한테 부터 까지 보다 처럼 에는 에도 에서는 에서도 \
    으로는 로는 들 들이 들은 들을 들의 이다 입니다 인가요 하다 한다 하는 하고 해요 했다 했어요 합니다 했습니다 \
    하나요 했나요 합니까";
/// The Greek stemmer of `rust-stemmers` 1.2 panics on ordinary words, such as "αντίθετε".
const GREEK: &str = "\
    α αμε αν ασ ατε ε ει εισ εσ ετε εων εωσ η ησ ι ια ιου ιων ο οι οσ ου ουμε ουν ουσ ω ων";

pub(super) fn korean_stem(word: &str) -> &str {
    without_ending(word, KOREAN, 1)
}

pub(super) fn greek_stem(word: &str) -> &str {
    without_ending(word, GREEK, 3)
}

/// A word without the longest ending that leaves at least `chars_min` characters.
fn without_ending<'a>(word: &'a str, endings: &str, chars_min: usize) -> &'a str {
    let stems = endings.split(' ').filter_map(|ending| word.strip_suffix(ending));
    let stems = stems.filter(|stem| stem.chars().count() >= chars_min);
    stems.min_by_key(|stem| stem.len()).unwrap_or(word)
}
