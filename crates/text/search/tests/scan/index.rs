//! A search with an index returns the same pages as a scan of all texts.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ranch_search::{Index, IndexError, Scope, SegmentBuilder, Storage};

use super::*;

/// Characters whose class or folded form is unusual.
const ODD: &[&str] = &["\u{212a}", "ſ", "\u{ad}", "\u{e31}", "ﾊﾞ", "\u{93f}", "½", "𠀀", "\u{3099}"];
const EXPRESSIONS: &[&str] = &[
    "aft",
    "rafts",
    "logs? a",
    "(raft|log)+7",
    "(raft|a) ",
    "(raft)?log",
    "raft{0,2}s",
    r"\bcaf.",
    "cafe",
    "stras+e",
    "logk",
    "[lr][oa][gf]",
    "ista[nN]bul$",
    "東京",
    "x*",
    r"^(?:raft|log)s?(?:[,.-]|\s|$)",
    r"\scafé(?: |%20)",
    " наука ",
    "[ .]東京(都)? ",
    r"(^| )(a|7)?(, |-)?(a|7|log)? (straße|ёлка|fine)(s|k)?( |\n)",
];

pub fn odd_text(random: &mut Rng, pieces: usize) -> String {
    let piece = |_| match random.u8(..40) {
        0 => "long".repeat(random.usize(19..22)),
        1..6 => (*random.choice(ODD).unwrap()).to_owned(),
        6..20 => " ".to_owned(),
        _ => (*random.choice(PIECES).unwrap()).to_owned(),
    };
    (0..pieces).map(piece).collect()
}

pub fn add(index: &mut Index, texts: &Texts, keys: &[&[u8]], full_bytes: usize) {
    let mut keys = keys.iter().peekable();
    while keys.peek().is_some() {
        let mut builder = SegmentBuilder::new(full_bytes);
        while let Some(&key) = keys.next_if(|_| !builder.is_full()) {
            builder.add(key, &name(key), texts[key].0, |range| excerpt(texts, key, range)).unwrap();
        }
        index.add(builder.finish::<()>(|bytes, _| Ok(Box::new(bytes))).unwrap());
    }
}

pub fn index_of(texts: &Texts, full_bytes: usize) -> Index {
    let mut index = Index::default();
    add(&mut index, texts, &texts.keys().map(Vec::as_slice).collect::<Vec<_>>(), full_bytes);
    index
}

pub fn indexed_page(
    search: &Search,
    index: &Index,
    texts: &Texts,
    scope: Option<Scope<'_>>,
    may_continue: &(dyn Fn() -> bool + Sync),
) -> Page {
    let selection = index.select(search, scope).unwrap().unwrap();
    let mut scan = search.scan(if selection.is_page() { &|| true } else { may_continue });
    let mut selected = selection.texts();
    let _ =
        selected.try_for_each(|one| scan.text(one.key, one.revision, texts[one.key].1.as_bytes()));
    selection.complete(&mut scan).unwrap();
    scan.finish(|key, range| excerpt(texts, key, range)).unwrap()
}

/// Compares all pages of a random search, and returns the number of results.
fn compare(random: &mut Rng, index: &Index, texts: &Texts) -> usize {
    let case = if random.u8(..4) == 0 { Case::Match } else { Case::Ignore };
    let kind = random.u8(..4);
    let words = match kind {
        0 => (*random.choice(EXPRESSIONS).unwrap()).to_owned(),
        1 => asked(random, case).query,
        _ => odd_text(random, usize::from(kind)) + random.choice(["", "*", " -log"]).unwrap(),
    };
    let query = || if kind == 0 { Query::regex(&words, case) } else { Query::words(&words, case) };
    let order =
        random.choice([Order::Rank, Order::Rank, Order::Coordinate, Order::Newest]).unwrap();
    let scope: Scope<'_> = &|_, revision| revision % 3 > 0;
    let scope = random.bool().then_some(scope);
    let has_titles = kind > 0 && random.bool();
    let mut within = texts.clone();
    within.retain(|key, (revision, _)| scope.is_none_or(|scope| scope(key, *revision)));
    let (mut found, mut next) = (0, None::<String>);
    while let Ok(query) = query() {
        let search = Search::new(query, order, random.usize(1..12));
        let search = if has_titles { search.with_titles(name) } else { search };
        let search = next.iter().fold(search, |search, next| search.after(next).unwrap());
        let expected = page(&search, &within, &|| true);
        let indexed = indexed_page(&search, index, texts, scope, &|| true);
        assert_eq!(indexed, expected, "{words:?}, {case:?}, {order:?}");
        found += expected.hits.len();
        next = expected.next;
        if next.is_none() {
            break;
        }
    }
    found
}

#[test]
fn pages_are_those_of_a_scan_while_texts_change() {
    let (mut found, mut merges) = (0, 0);
    for seed in 0..25 {
        let mut random = Rng::with_seed(seed);
        let mut texts = texts(&mut random, 40);
        let full_bytes = 1 << random.u8(11..18);
        let mut index = index_of(&texts, full_bytes);
        for revision in 100..180 {
            let key = random.choice(texts.keys()).unwrap().clone();
            index.remove(&key);
            texts.remove(&key);
            if random.u8(..8) > 0 {
                let path =
                    format!("{revision}{}/{}", odd_text(&mut random, 2), odd_text(&mut random, 4));
                let key = path.into_bytes();
                texts.insert(key.clone(), (revision, odd_text(&mut random, 80)));
                add(&mut index, &texts, &[&key], full_bytes);
            }
            if index.needs_merge() {
                let (mut kept, keys) = index.split_for_merge();
                add(&mut kept, &texts, &keys, full_bytes);
                (index, merges) = (kept, merges + 1);
            }
            assert_eq!(index.texts(), texts.len() as u64);
            found += compare(&mut random, &index, &texts);
        }
    }
    assert!(found > 4_000 && merges > 100, "{found} results, {merges} merges");
}

#[test]
fn large_texts_are_counted_alike_even_if_their_tokens_do_not_fit() {
    let mut random = Rng::with_seed(1);
    let mut texts = texts(&mut random, 10);
    texts.insert(b"3".into(), (20, odd_text(&mut random, 90_000)));
    texts.insert(b"5".into(), (22, "raft logs a7 ".repeat(330_000) + "café"));
    for full_bytes in [1 << 12, 1 << 24] {
        let index = index_of(&texts, full_bytes);
        assert!((0..8).map(|_| compare(&mut random, &index, &texts)).sum::<usize>() > 0);
    }
}

#[test]
fn only_texts_that_can_be_results_are_read() {
    let text = |n: u64| (n.to_be_bytes().to_vec(), (n, format!("東京 all w{n}x m{}", n % 100)));
    let index = index_of(&(1..=3_000).map(text).collect(), 1 << 17);
    let selected = |query: Result<Query, _>| {
        let search = Search::new(query.unwrap(), Order::Rank, 10);
        index.select(&search, None).unwrap().unwrap().texts().len()
    };
    for (words, expected) in [("all m7", 11), ("東京", 11), ("all -w*", 0), ("\"all m7\"", 30)] {
        assert_eq!(selected(Query::words(words, Case::Ignore)), expected, "{words}");
    }
    assert_eq!(selected(Query::regex(r"(777|888)\w", Case::Ignore)), 6);
}

#[test]
fn a_phrase_of_common_words_selects_the_texts_that_have_it() {
    let mut random = Rng::with_seed(1);
    let mut text = |n: u64| {
        let phrase = ["all new logs", "ALL, new löGs", "all new東 logs"].get(n as usize % 100);
        let text = format!("{} logs new all. {}", odd_text(&mut random, 9), phrase.unwrap_or(&""));
        (n.to_be_bytes().to_vec(), (n, " ".repeat(if n == 50 { 70_000 } else { 0 }) + &text))
    };
    let texts: Texts = (0..600).map(&mut text).collect();
    let index = index_of(&texts, 1 << 24);
    for (words, expected) in
        [("\"all new logs\"", 19), ("\"all new lo\"*", 19), ("\"new all\"", 600)]
    {
        let search = Search::new(Query::words(words, Case::Ignore).unwrap(), Order::Rank, 100);
        assert_eq!(
            index.select(&search, None).unwrap().unwrap().texts().len(),
            expected,
            "{words}"
        );
        assert_eq!(
            indexed_page(&search, &index, &texts, None, &|| true),
            page(&search, &texts, &|| true)
        );
    }
    let texts = super::texts(&mut random, 300);
    let index = index_of(&texts, 1 << 24);
    assert!((0..60).map(|_| compare(&mut random, &index, &texts)).sum::<usize>() > 0);
}

#[test]
fn a_ranking_that_is_too_large_supplies_only_its_best_pages() {
    let text = |n: u64| (format!("{n:04000}").into_bytes(), (n, "log ".repeat(1 + n as usize % 7)));
    let texts: Texts = (1..=3_000).map(text).collect();
    let first = || Search::new(Query::regex("log", Case::Ignore).unwrap(), Order::Rank, 100);
    let pages =
        pages(|| Query::regex("log", Case::Ignore).unwrap(), Order::Rank, 100, &texts, &|| true);
    let after = |page: &Page| first().after(page.next.as_ref().unwrap()).unwrap();
    let search = after(&pages[1]);
    let mut scan = search.scan(&|| true);
    let _ = texts.iter().try_for_each(|(key, it)| scan.text(key, it.0, it.1.as_bytes()));
    let ranking = scan.take_ranking().unwrap();
    let supplied = pages.array_windows().filter(|[before, page]| {
        let results = ranking.page(&after(before).later_page().unwrap());
        let keys = results.map(|results| results[..100].iter().map(|it| it.text().0));
        keys.is_some_and(|keys| {
            assert!(keys.eq(page.hits.iter().map(|hit| &hit.key[..])));
            true
        })
    });
    assert!((10..20).contains(&supplied.count()) && ranking.bytes() <= 8 << 20);
    assert!(ranking.page(&after(&pages[0]).later_page().unwrap()).is_none());
}

#[test]
fn the_links_to_a_title_of_any_length_are_selected() {
    let words: Vec<_> = (0..70).map(|number| format!("w{number}")).collect();
    for count in 2..=words.len() {
        let links = [" ", "%20", "x"].map(|it| format!("[[{}]]", words[..count].join(it)));
        let index =
            index_of(&(1..).zip(links).map(|(n, it)| (vec![n], (1, it))).collect(), 1 << 17);
        let link = format!(r"(?:\[\[|\]\(){}(?:\.md)?\]", words[..count].join("(?: |%20)"));
        let search = Search::new(Query::regex(&link, Case::Ignore).unwrap(), Order::Coordinate, 9);
        let selection = index.select(&search, None).unwrap().unwrap();
        assert!(selection.texts().map(|it| it.key[0]).eq([1, 2]), "{count} words");
    }
}

/// Storage that counts the bytes that are read.
#[derive(Debug)]
struct Counted(Vec<u8>, Arc<AtomicUsize>);

impl Storage for Counted {
    fn read(&self, range: Range<usize>) -> io::Result<Vec<u8>> {
        self.1.fetch_add(range.len(), Relaxed);
        self.0.read(range)
    }
}

#[test]
fn the_links_to_a_name_and_a_label_are_found_with_few_reads() {
    let (mut builder, read) = (SegmentBuilder::new(1 << 30), Arc::new(AtomicUsize::new(0)));
    for n in 0..20_000_u32 {
        let text = format!("note [[Note {n}]] [a](Лошадь%20w{n}.md) [[{n}号]]");
        builder.add(&n.to_be_bytes(), "", 1, |_| Ok::<_, ()>(&text)).unwrap();
        builder.label(&[n, n / 2]);
    }
    let store = |bytes, _| Ok::<Box<dyn Storage>, ()>(Box::new(Counted(bytes, Arc::clone(&read))));
    let mut index = Index::default();
    index.add(builder.finish(store).unwrap());
    for name in ["note(?: |%20)777", "(?:лошадь|%D0%BB)(?: |%20)w777", "777号"] {
        let link = format!(r"(?:\[\[|\]\(<?)(?:[^\]\[)\n]*/)?{name}(?:\.md)?(?:[\])]|\.?\s|\.?$)");
        let search = Search::new(Query::regex(&link, Case::Ignore).unwrap(), Order::Coordinate, 9);
        assert_eq!(index.select(&search, None).unwrap().unwrap().texts().len(), 1, "{name}");
        assert!(read.swap(0, Relaxed) < 64 << 10, "{name}");
    }
    index.remove(&7_u32.to_be_bytes());
    assert_eq!(index.labelled(&[3, 90_000, 3]).unwrap(), [3_u32, 6].map(u32::to_be_bytes));
    assert!(read.load(Relaxed) < 16 << 10);
}

#[test]
fn an_interrupted_search_counts_each_text_once() {
    let texts = texts(&mut Rng::with_seed(1), 60);
    let index = index_of(&texts, 1 << 14);
    let query = || Query::regex("stanbul", Case::Ignore).unwrap();
    // Time runs out after each text that is read.
    let expected = pages(query, Order::Rank, 9, &texts, &|| false);
    let expected: Vec<_> = expected.into_iter().flat_map(|page| page.hits).collect();
    let (mut hits, mut search) = (Vec::new(), Some(Search::new(query(), Order::Rank, 9)));
    while let Some(current) = search {
        let page = indexed_page(&current, &index, &texts, None, &|| false);
        hits.extend(page.hits);
        search = page.next.map(|next| Search::new(query(), Order::Rank, 9).after(&next).unwrap());
    }
    assert!(hits.len() > 10);
    assert_eq!(hits, expected);
}

#[test]
fn damage_is_noticed() {
    let search = Search::new(Query::words("raft", Case::Ignore).unwrap(), Order::Rank, 9);
    for at in 0..10 {
        let mut builder = SegmentBuilder::new(1 << 20);
        builder.add(b"a", "", 1, |_| Ok::<_, ()>("raft raft")).unwrap();
        let segment = builder.finish::<()>(|mut bytes, _| {
            bytes[at] ^= 1;
            Ok(Box::new(bytes))
        });
        let mut index = Index::default();
        index.add(segment.unwrap());
        assert!(matches!(index.select(&search, None), Err(IndexError::Damaged)));
    }
}
