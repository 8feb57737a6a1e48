//! Searches random texts in many scripts, and compares with a simple implementation.

// In a test, a panic reports a failure.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod front_matter;
mod index;
mod languages;
mod questions;
mod reference;
mod spelling;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use fastrand::Rng;
use ranch_search::{Case, Hit, Order, Page, Query, Scanner, Search};
use reference::Token;

/// Texts by key, with their revisions.
type Texts = BTreeMap<Vec<u8>, (u64, String)>;

const PIECES: &[&str] = &[
    "raft",
    "Raft",
    "RAFTS",
    "log",
    "logs",
    "a",
    "7",
    "café",
    "cafe\u{301}",
    "CAFE",
    "ﬁne",
    "Fine",
    "Straße",
    "STRASSE",
    "İstanbul",
    "istanbul",
    "東京",
    "京都",
    "東",
    "が",
    "か\u{3099}",
    "ไทย",
    "กิน",
    "한국어",
    "\u{1112}\u{1161}\u{11ab}국어",
    "हिन्दी",
    "наука",
    "Ёлка",
    "елка",
    "ｆｉｎｅ",
    "😀",
    "👩‍💻",
    "—",
    ", ",
    ".",
    "-",
    "\n",
    "\0",
    "\u{301}",
];

fn text(random: &mut Rng, pieces: usize) -> String {
    let mut text = String::new();
    // Half of the texts are ASCII, which is searched without folding.
    let is_ascii = random.bool();
    while text.len() < pieces * 4 {
        let piece = random.choice(PIECES).unwrap();
        if piece.is_ascii() || !is_ascii {
            text.push_str(piece);
        }
        if random.u8(..4) > 0 {
            text.push(' ');
        }
    }
    text
}

fn texts(random: &mut Rng, number: usize) -> Texts {
    let mut revisions: Vec<u64> = (1..=number as u64).collect();
    random.shuffle(&mut revisions);
    let text = |revision| {
        let key = format!("{:04}", random.u16(..)).into_bytes();
        let pieces = random.usize(1..60);
        (key, (revision, text(random, pieces)))
    };
    revisions.into_iter().map(text).collect()
}

/// A query with what it means: terms and exclusions, and which of them are prefixes.
#[derive(Default)]
struct SearchRequest {
    query: String,
    terms: Vec<(Vec<Token>, bool)>,
    excluded: Vec<(Vec<Token>, bool)>,
    /// The terms with visible accents.
    typed: Vec<(Vec<Token>, bool)>,
}

fn asked(random: &mut Rng, case: Case) -> SearchRequest {
    let mut asked = SearchRequest::default();
    while asked.terms.is_empty() || random.bool() {
        let words = random.usize(1..3);
        let words =
            (0..words).map(|_| *random.choice(PIECES).unwrap()).collect::<Vec<_>>().join(" ");
        let tokens = reference::tokens(&words, case == Case::Ignore);
        let is_mixed = tokens.len() > 1 && tokens.iter().any(|token| token.is_spaceless);
        if tokens.is_empty() || is_mixed || words.starts_with('\u{301}') {
            continue;
        }
        let (is_prefix, is_excluded) = (random.u8(..4) == 0, random.u8(..5) == 0);
        let (sign, star) = (if is_excluded { "-" } else { "" }, if is_prefix { "*" } else { "" });
        asked.query.extend([sign, "\"", &words, "\"", star, " "]);
        let target = if is_excluded { &mut asked.excluded } else { &mut asked.terms };
        target.push((tokens, is_prefix));
        if !is_excluded && case == Case::Ignore {
            let typed = reference::tokens(&reference::with_visible_accents(&words), true);
            asked.typed.push((typed, is_prefix));
        }
    }
    asked
}

fn page(search: &Search, texts: &Texts, may_continue: &(dyn Fn() -> bool + Sync)) -> Page {
    let mut scan = search.scan(may_continue);
    for (key, (revision, text)) in texts.range(search.start().to_vec()..) {
        if scan.text(key, *revision, text.as_bytes()).is_break() {
            break;
        }
    }
    scan.finish(|key, range| excerpt(texts, key, range)).unwrap()
}

/// The hits of all pages, with each text read in pieces.
fn hits_in_large_texts(
    search: impl Fn() -> Search,
    texts: &Texts,
    may_continue: &(dyn Fn() -> bool + Sync),
) -> Vec<Hit> {
    let (mut hits, mut next) = (Vec::new(), None::<String>);
    loop {
        let search = next.iter().fold(search(), |search, next| search.after(next).unwrap());
        let mut scan = search.scan(may_continue);
        for (key, (revision, _)) in texts.range(search.start().to_vec()..) {
            let read = |range| excerpt(texts, key, range);
            if scan.large_text(key, *revision, read).unwrap().is_break() {
                break;
            }
        }
        let page = scan.finish(|key, range| excerpt(texts, key, range)).unwrap();
        hits.extend(page.hits);
        next = page.next;
        if next.is_none() {
            return hits;
        }
    }
}

fn excerpt(texts: &Texts, key: &[u8], range: std::ops::Range<u64>) -> Result<Vec<u8>, ()> {
    let text = texts.get(key).ok_or(())?.1.as_bytes();
    let cut = |at: u64| text.len().min(at as usize);
    Ok(text[cut(range.start)..cut(range.end)].to_vec())
}

/// All pages of a search. Texts that are searched again get the time that they need.
fn pages(
    query: impl Fn() -> Query,
    order: Order,
    limit: usize,
    texts: &Texts,
    may_continue: &(dyn Fn() -> bool + Sync),
) -> Vec<Page> {
    let mut pages = vec![page(&Search::new(query(), order, limit), texts, may_continue)];
    while let Some(next) = &pages[pages.len() - 1].next {
        let search = Search::new(query(), order, limit).after(next).unwrap();
        let may_continue = if search.is_repeated() { &|| true } else { may_continue };
        pages.push(page(&search, texts, may_continue));
        assert!(pages.len() < 10_000, "the search does not end");
    }
    pages
}

fn name(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

fn keys(hits: &[Hit]) -> Vec<&[u8]> {
    hits.iter().map(|hit| &*hit.key).collect()
}

fn check_excerpt(hit: &Hit, texts: &Texts) {
    let (revision, text) = &texts[&hit.key];
    assert_eq!(hit.revision, *revision);
    assert!(hit.parts.len() % 2 == 1 && hit.parts.len() > 1, "{hit:?}");
    assert!(text.contains(&hit.parts.concat()), "{hit:?} is not from {text:?}");
    assert!(hit.parts.concat().chars().count() <= 200, "{hit:?}");
    assert!(hit.parts.iter().skip(1).step_by(2).all(|found| !found.is_empty()), "{hit:?}");
    assert!(text.is_char_boundary(hit.offset as usize));
}

#[test]
fn results_are_those_of_the_simple_search() {
    let mut found = 0;
    for seed in 0..400 {
        let mut random = Rng::with_seed(seed);
        let texts = texts(&mut random, 40);
        let case = if random.bool() { Case::Ignore } else { Case::Match };
        let asked = asked(&mut random, case);
        let tokens: BTreeMap<_, _> = texts
            .iter()
            .map(|(key, (_, text))| (key, reference::tokens(text, case == Case::Ignore)))
            .collect();
        let counts = |terms: &[(Vec<Token>, bool)], text: &[Token]| -> Vec<usize> {
            terms.iter().map(|(phrase, prefix)| reference::count(text, phrase, *prefix)).collect()
        };
        let facts: Vec<_> = tokens
            .values()
            .map(|text| (reference::words(text), counts(&asked.terms, text)))
            .collect();
        let mut expected: Vec<_> = tokens
            .iter()
            .zip(&facts)
            .zip(reference::scores(&facts))
            .filter(|(((_, text), (_, frequencies)), _)| {
                frequencies.iter().all(|&count| count > 0)
                    && counts(&asked.excluded, text).iter().all(|&count| count == 0)
            })
            .map(|(((key, _), _), score)| {
                let text =
                    reference::tokens(&reference::with_visible_accents(&texts[*key].1), true);
                let missing = counts(&asked.typed, &text).into_iter().filter(|&count| count == 0);
                (&***key, missing.fold(score, |score, _| score * 1e-6))
            })
            .collect();
        expected.sort_by(|one, other| other.1.total_cmp(&one.1).then(one.0.cmp(other.0)));

        let search = Search::new(Query::words(&asked.query, case).unwrap(), Order::Rank, 100);
        let page = page(&search, &texts, &|| true);
        let context = format!("seed {seed}, {case:?}, {}", asked.query);
        assert_eq!(page.hits.len(), expected.len(), "{context}");
        for (hit, (_, score)) in page.hits.iter().zip(&expected) {
            assert!((hit.score / score - 1.0).abs() < 1e-9, "{context}: {} {score}", hit.score);
            let (_, expected) = expected.iter().find(|(key, _)| *key == hit.key).unwrap();
            assert!((hit.score / expected - 1.0).abs() < 1e-9, "{context}");
            check_excerpt(hit, &texts);
        }
        assert!(page.is_complete && page.next.is_none());
        found += expected.len();
    }
    assert!(found > 1_000, "the test finds too little: {found}");
}

#[test]
fn threads_find_the_same_as_one() {
    for seed in 0..50 {
        let mut random = Rng::with_seed(seed);
        let texts = texts(&mut random, 60);
        for order in [Order::Rank, Order::Coordinate, Order::Newest] {
            let search = Search::new(Query::words("raft", Case::Ignore).unwrap(), order, 5);
            let expected = page(&search, &texts, &|| true);
            let mut scans: Vec<_> = (0..3).map(|_| search.scan(&|| true)).collect();
            for (index, (key, (revision, text))) in texts.iter().enumerate() {
                // A scan that breaks has enough results of its own; the other scans continue.
                let _ = scans[index * 3 / texts.len()].text(key, *revision, text.as_bytes());
            }
            random.shuffle(&mut scans);
            let mut merged = scans.pop().unwrap();
            for scan in scans {
                merged.merge(scan);
            }
            let merged = merged.finish(|key, range| excerpt(&texts, key, range)).unwrap();
            assert_eq!(merged, expected);
        }
    }
}

#[test]
fn pages_neither_repeat_nor_omit() {
    for seed in 0..10 {
        let mut random = Rng::with_seed(seed);
        let mut texts = texts(&mut random, 80);
        // Large enough for several windows.
        for key in [b"2000", b"6000"] {
            let large = text(&mut random, 80_000) + " raft";
            texts.insert(key.to_vec(), (1_000 + u64::from(key[0]), large));
        }
        let query = || Query::words("raft", Case::Ignore).unwrap();
        for order in [Order::Rank, Order::Coordinate, Order::Newest] {
            let all = page(&Search::new(query(), order, 100), &texts, &|| true);
            let limit = random.usize(1..20);
            let pages = pages(query, order, limit, &texts, &|| true);
            let hits: Vec<_> = pages.iter().flat_map(|page| page.hits.clone()).collect();
            assert_eq!(keys(&hits), keys(&all.hits), "seed {seed}, {order:?}");
            assert!(pages.iter().all(|page| page.is_complete));
        }
    }
}

#[test]
fn interrupted_searches_find_everything_once() {
    for seed in 0..10 {
        let mut random = Rng::with_seed(seed);
        let mut texts = texts(&mut random, 30);
        for key in [b"2000", b"4000", b"6000"] {
            let large = text(&mut random, 80_000) + " raft";
            texts.insert(key.to_vec(), (1_000 + u64::from(key[0]), large));
        }
        let query = || Query::words("raft", Case::Ignore).unwrap();
        for order in [Order::Rank, Order::Coordinate, Order::Newest] {
            let all = page(&Search::new(query(), order, 100), &texts, &|| true);
            let asked = AtomicUsize::new(0);
            // Time runs out at every third check.
            let may_continue = || !asked.fetch_add(1, Relaxed).is_multiple_of(3);
            let limit = random.usize(1..6);
            let pages = pages(query, order, limit, &texts, &may_continue);
            // In the order of keys, a page may be full before time runs out.
            assert!(order == Order::Coordinate || pages.iter().any(|page| !page.is_complete));
            let hits: Vec<_> = pages.iter().flat_map(|page| page.hits.clone()).collect();
            let (mut found, mut expected) = (keys(&hits), keys(&all.hits));
            found.sort_unstable();
            expected.sort_unstable();
            assert_eq!(found, expected, "seed {seed}, {order:?}");
        }
    }
}

#[test]
fn large_texts_are_searched_in_pieces() {
    let mut random = Rng::with_seed(1);
    let mut large = text(&mut random, 60_000).repeat(40) + " leader";
    let middle = large.ceil_char_boundary(5 << 20);
    large.insert_str(middle, " the ");
    assert!(large.len() > 9 << 20);
    let texts: Texts = [("1", "raft log"), ("2", &large), ("3", "Raft, raft and the leader")]
        .into_iter()
        .zip(1..)
        .map(|((key, text), revision)| (key.into(), (revision, text.to_owned())))
        .collect();
    for query in ["raft", "raft leader", "\"raft log\"", "leader -the"] {
        let search = || Search::new(Query::words(query, Case::Ignore).unwrap(), Order::Rank, 9);
        let expected = page(&search(), &texts, &|| true);
        // Time runs out at every eighth check.
        let asked = AtomicUsize::new(0);
        let may_continue = || !asked.fetch_add(1, Relaxed).is_multiple_of(8);
        let mut hits = hits_in_large_texts(search, &texts, &may_continue);
        assert!(asked.into_inner() > 50, "the large text is searched in many steps");
        hits.sort_by(|one, other| one.key.cmp(&other.key));
        let mut expected = expected.hits;
        expected.sort_by(|one, other| one.key.cmp(&other.key));
        let facts = |hits: &[Hit]| -> Vec<_> {
            hits.iter().map(|hit| (hit.key.clone(), hit.offset, hit.parts.clone())).collect()
        };
        assert_eq!(facts(&hits), facts(&expected), "{query}");
    }
}

#[test]
fn texts_that_are_passed_over_take_time() {
    let query = Query::words("raft", Case::Ignore).unwrap();
    let search = Search::new(query, Order::Newest, 9);
    let mut scan = search.scan(&|| false);
    assert!(scan.skip(b"1", 1).is_continue());
    assert!(scan.skip(b"2", 1_000).is_break());
    let page = scan.finish(|_, _| Ok::<_, ()>([])).unwrap();
    let query = Query::words("raft", Case::Ignore).unwrap();
    let next = Search::new(query, Order::Newest, 9).after(&page.next.unwrap()).unwrap();
    assert_eq!(next.start(), b"2\0");
}

#[test]
fn a_search_for_everything_keeps_the_best() {
    // More than the collector keeps, the best ones last.
    let texts: Texts = (1..=30_000_u64)
        .map(|number| {
            let word = if number % 3 == 0 { "b" } else { "c" };
            let text = format!("{word} {}", "a ".repeat(1 + number as usize / 1_000));
            (format!("{number:06}").into_bytes(), (number, text))
        })
        .collect();
    let best = |query: &str, order| {
        let search = Search::new(Query::words(query, Case::Ignore).unwrap(), order, 3);
        let page = page(&search, &texts, &|| true);
        let keys: Vec<_> = page.hits.into_iter().map(|hit| hit.key).collect();
        String::from_utf8(keys.join(&b' ')).unwrap()
    };
    assert_eq!(best("a", Order::Rank), "030000 029000 029001");
    assert_eq!(best("a b", Order::Rank), "000003 000006 000009");
    assert_eq!(best("a", Order::Newest), "030000 029999 029998");
    assert_eq!(best("a", Order::Coordinate), "000001 000002 000003");
}

/// Texts by number that a query finds.
fn found(query: Query, texts: &[&str]) -> Vec<usize> {
    let texts: Texts = (0_u8..)
        .zip(texts)
        .map(|(number, text)| (vec![number], (u64::from(number) + 1, (*text).to_owned())))
        .collect();
    let page = page(&Search::new(query, Order::Coordinate, 100), &texts, &|| true);
    page.hits.iter().map(|hit| usize::from(hit.key[0])).collect()
}

#[test]
fn words_match_in_every_script() {
    let texts = [
        "Über die Straße",
        "iPhone手机壳 2026",
        "ภาษาไทย",
        "မြန်မာဘာသာ",
        "ភាសាខ្មែរ",
        "ພາສາລາວ",
        "हिन्दी में लिखना",
        "الكِتَابُ العَرَبِيّ",
        "שָׁלוֹם עולם",
        "Ωδή στη ΧΑΡΆ",
        "Łódź, Đà Nẵng, smørrebrød",
        "ship it 🎉 => done",
        "foo_bar-baz\0qux",
        "m² Ranch™ ﬃ",
    ];
    let expected: &[(&str, &[usize])] = &[
        ("uber strasse", &[0]),
        ("STRASSE", &[0]),
        ("stra", &[]),
        ("stra*", &[0]),
        ("iphone", &[1]),
        ("手", &[1]),
        ("机壳 2026", &[1]),
        ("ไทย", &[2]),
        ("ဘာသာ", &[3]),
        ("ខ្មែរ", &[4]),
        ("ລາວ", &[5]),
        ("हिन्दी", &[6]),
        ("हिन", &[]),
        ("الكتاب", &[7]),
        ("שלום", &[8]),
        ("χαρα ωδη", &[9]),
        ("lodz", &[10]),
        ("\"da nang\" smorrebrod", &[10]),
        ("🎉", &[11]),
        ("=>", &[11]),
        ("foo bar", &[12]),
        ("\"bar baz qux\"", &[12]),
        ("foo_bar", &[12]),
        ("ranch m2 ffi", &[13]),
        ("ranch -m2", &[]),
    ];
    for (query, numbers) in expected {
        let query_parsed = Query::words(query, Case::Ignore).unwrap();
        assert_eq!(found(query_parsed, &texts), *numbers, "{query}");
    }
    let exactly = |query| found(Query::words(query, Case::Match).unwrap(), &texts);
    assert_eq!(exactly("Straße"), [0]);
    assert_eq!(exactly("straße"), []);
    assert_eq!(exactly("Strasse"), []);
}

#[test]
fn regular_expressions_match_lines() {
    let texts = ["first line\nSecond line", "a1b22", "", "é"];
    let case = |case, expression| found(Query::regex(expression, case).unwrap(), &texts);
    let ignoring = |expression| case(Case::Ignore, expression);
    assert_eq!(ignoring("^second"), [0]);
    assert_eq!(case(Case::Match, "^second"), []);
    assert_eq!(ignoring("first$"), []);
    assert_eq!(ignoring("first.*second"), []);
    assert_eq!(ignoring(r"\d{2}$"), [1]);
    assert_eq!(ignoring("É"), [3]);
    assert_eq!(ignoring("x*"), [0, 1, 2, 3]);
    assert_eq!(ignoring(r"\Afirst"), [0]);
    assert_eq!(ignoring(r"\Aline"), []);
}

#[test]
fn a_match_may_span_windows_pieces_and_pages() {
    let lines = |bytes: usize| "häy\n".repeat(bytes / 5);
    let texts: Texts = [
        format!("{}BEGIN {}END {}", lines(120_000), lines(30_000), lines(200_000)),
        format!("BEGIN {}END", lines(4_500_000)),
        format!("END {}BEGIN {}", lines(120_000), lines(200_000)),
        format!("{}BEGIN {}ENDLESS", lines(120_000), lines(30_000)),
    ]
    .into_iter()
    .zip(1..)
    .map(|(text, revision)| (vec![revision as u8], (revision, text)))
    .collect();
    let query = || Query::regex(r"(?s)\bBEGIN.*END\b", Case::Match).unwrap();
    let search = || Search::new(query(), Order::Coordinate, 9);
    for has_time in [true, false] {
        let hits = hits_in_large_texts(search, &texts, &|| has_time);
        let found: Vec<_> = hits.iter().map(|hit| (hit.revision, hit.offset)).collect();
        assert_eq!(found, [(1, 120_000), (2, 0)]);
        assert!(hits.iter().all(|hit| hit.parts[1].starts_with("BEGIN häy")), "{hits:?}");
    }
}

#[test]
fn no_regular_expression_runs_after_the_time_is_over() {
    let texts: Texts = (1..4).map(|key| (vec![key], (1, "é ab, ab".to_owned()))).collect();
    let search = Search::new(Query::regex("a.", Case::Ignore).unwrap(), Order::Rank, 9);
    assert_eq!(page(&search, &texts, &|| true).hits[0].parts, ["é ", "ab", ", ", "ab", ""]);
    let late = page(&search, &texts, &|| false);
    assert_eq!((late.hits.len(), late.hits[0].offset, late.is_complete), (1, 3, false));
    assert_eq!(late.hits[0].parts, ["é ", "ab", ", ab"]);
}

#[test]
fn a_large_regular_expression_can_stop_within_a_small_text() {
    let text = format!("{}{}", " ".repeat(40_900), "x".repeat(1_000));
    let texts: Texts = [(b"a".to_vec(), (1, text))].into();
    let query = || Query::regex("[xy]{1000}", Case::Ignore).unwrap();
    let pages = pages(query, Order::Coordinate, 1, &texts, &|| false);
    assert!(pages.len() >= 4, "{} pages", pages.len());
    let offsets: Vec<_> = pages.iter().flat_map(|page| &page.hits).map(|hit| hit.offset).collect();
    assert_eq!(offsets, [40_900]);
}

#[test]
fn texts_without_words_have_a_score() {
    let texts: Texts = [(b"a".to_vec(), (1, "=>".to_owned()))].into();
    let search = Search::new(Query::words("=>", Case::Ignore).unwrap(), Order::Rank, 9);
    assert!(page(&search, &texts, &|| true).hits[0].score > 0.0);
}

#[test]
fn the_largest_text_is_searched_in_steps() {
    let mut text = "lorem ipsum dolor ".repeat((64 << 20) / 18);
    text.push_str("needle café");
    let length = text.len() as u64;
    let texts: Texts = [(b"a".to_vec(), (1, text))].into();
    let query = || Query::words("needle cafe", Case::Ignore).unwrap();
    let asked = AtomicUsize::new(0);
    let may_continue = || !(asked.fetch_add(1, Relaxed) + 1).is_multiple_of(300);
    let pages = pages(query, Order::Coordinate, 1, &texts, &may_continue);
    assert_eq!(pages.len(), 2);
    assert!(asked.load(Relaxed) >= 500);
    let hit = &pages[1].hits[0];
    assert_eq!(hit.offset, length - "needle café".len() as u64);
    assert_eq!(hit.parts[1], "needle");
}

#[test]
fn cursors_belong_to_their_query() {
    let texts: Texts =
        (1..4).map(|number| (vec![number], (u64::from(number), "a b".to_owned()))).collect();
    let search = |query| Search::new(Query::words(query, Case::Ignore).unwrap(), Order::Rank, 1);
    let next = page(&search("a"), &texts, &|| true).next.unwrap();
    assert!(search("a").after(&next).is_ok());
    assert!(search("b").after(&next).is_err());
    assert!(search("a").after("").is_err());
    // An altered cursor is either accepted or refused, and never causes a panic.
    let mut random = Rng::with_seed(1);
    for _ in 0..5_000 {
        let mut changed = next.clone().into_bytes();
        let at = random.usize(..changed.len());
        changed[at] = random.alphanumeric() as u8;
        if let Ok(search) = search("a").after(str::from_utf8(&changed).unwrap()) {
            page(&search, &texts, &|| true);
        }
    }
}
