//! A word as it was typed ranks first, and a note is found by its title.

use ranch_search::{Language, Mode, Request};

use super::index::{index_of, indexed_page};
use super::questions::{found, notes, request};
use super::*;

/// Pairs of different words that are equal without their accents.
const PAIRS: &[[&str; 3]] = &[
    ["fr", "tâche", "tache"],
    ["fr", "pêche", "péché"],
    ["fr", "où", "ou"],
    ["es", "año", "ano"],
    ["de", "schön", "schon"],
    ["de", "Maße", "Masse"],
    ["pt", "avó", "avô"],
    ["ru", "мой", "мои"],
    ["tr", "sık", "sik"],
    ["da", "sø", "so"],
    ["el", "πότε", "ποτέ"],
    ["vi", "mạ", "mà"],
    ["vi", "bạn", "bận"],
];

/// The keys of the first page of a search for all words, which must be the same with an index.
fn all_words(search: &Search, texts: &Texts) -> Vec<String> {
    let page = page(search, texts, &|| true);
    assert_eq!(indexed_page(search, &index_of(texts, 1 << 24), texts, None, &|| true), page);
    page.hits.iter().map(|hit| name(&hit.key)).collect()
}

fn search(words: &str, limit: usize) -> Search {
    Search::new(Query::words(words, Case::Ignore).unwrap(), Order::Rank, limit)
}

#[test]
fn one_word_as_typed_outranks_any_number_with_other_accents() {
    use unicode_normalization::UnicodeNormalization as _;
    for &[code, one, other] in PAIRS {
        for (typed, different) in [(one, other), (other, one)] {
            let text =
                |n: u64| (format!("n{n}").into_bytes(), (n, format!("{different} ").repeat(9)));
            let mut texts: Texts = (1..70).map(text).collect();
            let long = format!("{} {}", "lorem ipsum ".repeat(200), typed.nfd());
            texts.insert(b"z".into(), (70, long));
            let language = Language::parse(code).unwrap();
            for mode in [Mode::Any, Mode::Auto] {
                let found = found(&Request { language, mode, ..request(typed) }, &texts);
                assert_eq!((&found[0][..], found.len()), ("z", 70), "{typed} {mode:?}");
            }
            for words in [typed.to_owned(), format!("{typed}*")] {
                assert_eq!(all_words(&search(&words, 2), &texts)[0], "z", "{words}");
            }
        }
    }
}

#[test]
fn accents_count_in_phrases_in_capitals_and_in_questions() {
    let texts = notes(&[("n1", "la tache finie"), ("n2", "LA TÂCHE FINIE"), ("n3", "bientôt")]);
    for words in ["\"la tâche\"", "tâche finie", "tâc*"] {
        assert_eq!(all_words(&search(words, 9), &texts), ["n2", "n1"], "{words}");
    }
    let found = found(&request("bientôt la tâche"), &texts);
    assert!(found.iter().position(|key| key == "n2") < found.iter().position(|key| key == "n1"));
}

#[test]
fn the_words_as_typed_outrank_other_forms() {
    let long = format!("a horse {} in the barn", "lorem ipsum ".repeat(200));
    let texts = notes(&[("horses", "horses barns horses barns"), ("n2", &long)]);
    for question in ["horse", "the horse barn"] {
        assert_eq!(found(&request(question), &texts), ["n2", "horses"], "{question}");
    }
}

#[test]
fn titles_are_searched_on_request_and_rank_first() {
    let texts = notes(&[
        ("days/1.md", "Lisbon, Lisbon, Lisbon by tram"),
        ("lisbon/hotel.md", "Quiet."),
        ("places/A week in Lisbon.md", "Lisbon is steep, so Lisbon has lifts."),
        ("places/Lisbon.md", "Went there in May. Take the tram, and never a taxi."),
    ]);
    let with_titles = |words| all_words(&search(words, 9).with_titles(name), &texts);
    let (day, week, place) = ("days/1.md", "places/A week in Lisbon.md", "places/Lisbon.md");
    assert_eq!(with_titles("lisbon"), [place, week, day]);
    assert_eq!(with_titles("lisbon tram"), [place, day]);
    assert_eq!(with_titles("\"week in lisb\"*"), [week]);
    assert_eq!(with_titles("lisbon -week"), [place, day]);
    assert_eq!(all_words(&search("lisbon", 9), &texts), [day, week]);
}
