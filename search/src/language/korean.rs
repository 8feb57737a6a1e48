//! Korean particles and common endings, which follow a word without a space.

const ENDINGS: &str = "\
    이 가 은 는 을 를 의 에 와 과 도 만 로 으로 에서 에게 한테 부터 까지 보다 처럼 에는 에도 에서는 에서도 \
    으로는 로는 들 들이 들은 들을 들의 이다 입니다 인가요 하다 한다 하는 하고 해요 했다 했어요 합니다 했습니다 \
    하나요 했나요 합니까";

/// A word without its longest ending. At least one syllable remains.
pub(super) fn without_ending(word: &str) -> &str {
    let stems = ENDINGS.split(' ').filter_map(|ending| word.strip_suffix(ending));
    stems.filter(|stem| !stem.is_empty()).min_by_key(|stem| stem.len()).unwrap_or(word)
}
