//! Searches for any word: ranking, pages, and equal results from scans and the index.

use ranch_search::{
    AnySearch, Index, Language, Mode, Plan, QUESTION_BYTES_MAX, QueryError, Request, Scope,
};

use super::index::{add, index_of, odd_text};
use super::*;

pub fn request(text: &str) -> Request<'_> {
    let (language, order) = (Language::default(), Order::Rank);
    Request { text, mode: Mode::Any, language, is_prefix: false, order, limit: 100, names: name }
}

pub fn notes(notes: &[(&str, &str)]) -> Texts {
    let note = |(revision, (key, text)): (u64, &(&str, &str))| {
        (key.as_bytes().to_vec(), (revision, (*text).to_owned()))
    };
    (1..).zip(notes).map(note).collect()
}

/// Scans with two threads in turn.
fn scanned(search: &AnySearch, texts: &Texts, may_continue: &(dyn Fn() -> bool + Sync)) -> Page {
    let mut scans = [search.scan(may_continue), search.scan(may_continue)];
    for (index, (key, (revision, text))) in texts.range(search.start().to_vec()..).enumerate() {
        if scans[index % 2].text(key, *revision, text.as_bytes()).is_break() {
            break;
        }
    }
    let [mut scan, other] = scans;
    scan.merge(other);
    scan.finish().page(|key, range| excerpt(texts, key, range), may_continue).unwrap()
}

fn run(
    request: &Request<'_>,
    after: &str,
    texts: &Texts,
    any: impl FnOnce(&AnySearch) -> Page,
) -> Page {
    let plan = Plan::new(request).unwrap().after(after).unwrap();
    plan.run::<()>(|all| Ok(page(all, texts, &|| true)), |search| Ok(any(search))).unwrap()
}

fn scan_page(request: &Request<'_>, after: &str, texts: &Texts) -> Page {
    run(request, after, texts, |search| scanned(search, texts, &|| true))
}

fn indexed(search: &AnySearch, index: &Index, texts: &Texts, scope: Option<Scope<'_>>) -> Page {
    let shortlist = index.shortlist(search, scope, &|| true).unwrap().unwrap();
    shortlist.page(|key, range| excerpt(texts, key, range), &|| true).unwrap()
}

/// The first page, which must be the same with an index.
fn ask(request: &Request<'_>, texts: &Texts) -> Page {
    let (page, index) = (scan_page(request, "", texts), index_of(texts, 1 << 24));
    assert_eq!(run(request, "", texts, |search| indexed(search, &index, texts, None)), page);
    page
}

pub fn found(request: &Request<'_>, texts: &Texts) -> Vec<String> {
    ask(request, texts).hits.iter().map(|hit| name(&hit.key)).collect()
}

fn all_pages(mut page_after: impl FnMut(&str) -> Page) -> Vec<Hit> {
    let (mut hits, mut next) = (Vec::new(), Some(String::new()));
    for _ in 0..1_000 {
        let Some(after) = next else { return hits };
        let page = page_after(&after);
        hits.extend(page.hits);
        next = page.next;
    }
    panic!("the search does not end");
}

#[test]
fn model_labelled_questions_find_their_notes_first() {
    let (mut texts, mut questions) = (Vec::new(), Vec::new());
    for line in include_str!("questions.txt").lines().skip(2) {
        match line.strip_prefix("? ") {
            Some(question) => questions.push((question, texts.len() - 1)),
            None => texts.push(line.split_once(": ").unwrap()),
        }
    }
    assert!(questions.len() > 20);
    for (question, answer) in questions {
        assert_eq!(found(&request(question), &notes(&texts))[0], texts[answer].0, "{question}");
    }
}

#[test]
fn each_reward_decides_between_similar_texts() {
    for (question, worse, better) in [
        ("horse", "one horses", "one horse"),
        ("the horse", "the the the cow", "a horse"),
        ("red barn", "red red red red red", "red and also a barn"),
        ("red barn", "barn red x y z", "red barn x y z"),
        ("red barn", "barn x y z red", "barn x red y z"),
        ("to be or not", "not or be to", "to be or not"),
    ] {
        // Equal scores are ordered by key.
        let texts = notes(&[("n1", worse), ("n2", better), ("n3", "other")]);
        assert_eq!(found(&request(question), &texts), ["n2", "n1"], "{question}");
    }
}

#[test]
fn names_count_more_than_texts() {
    let texts = notes(&[("a/x", &"horse ".repeat(50)), ("horse/y", "Oats."), ("z", "other")]);
    let hits = ask(&request("horse"), &texts).hits;
    assert_eq!(keys(&hits), [&b"horse/y"[..], b"a/x"]);
    assert_eq!((hits[0].offset, &hits[0].parts[..]), (0, &["Oats.".to_owned()][..]));
    assert_eq!(
        found(&Request { mode: Mode::All(Case::Ignore), ..request("hors*") }, &texts),
        ["a/x"]
    );
}

#[test]
fn only_words_that_occur_nowhere_are_corrected() {
    let texts = notes(&[("n1", "horse"), ("n2", "house"), ("n3", "mill лошадь 12345")]);
    assert_eq!(found(&request("horse"), &texts), ["n1"]);
    for typo in ["hrose", "orse", "horsse", "gorse", "horsw"] {
        assert_eq!(found(&request(typo), &texts), ["n1"], "{typo}");
    }
    assert_eq!(found(&request("mlil"), &texts), ["n3"]);
    assert_eq!(found(&request("лшоадь"), &texts), ["n3"]);
    assert!(found(&request("hrosw mil 12346"), &texts).is_empty());
}

#[test]
fn a_corrected_word_is_found_in_other_forms() {
    for (language, form, typos) in [
        ("en", "restaurants", &["restuarant", "erstaurant", "estaurant", "restauratn"][..]),
        ("en", "passwords", &["pasword", "bassword", "ppassword", "pssword", "passwrod"]),
        ("en", "invoice", &["invioces", "nivoices", "invoicces", "imvoicing"]),
        ("en", "booked", &["bokking", "bookign", "bookinng"]),
        ("de", "Rechnungen", &["Rechnnug", "Rehcnung"]),
        ("ru", "лошади", &["лшоадь", "кошадь", "ошадью"]),
    ] {
        let text = format!("x {form} y");
        let texts = notes(&[("n1", "other words"), ("n2", &text)]);
        for typo in typos {
            let request = Request { language: Language::parse(language).unwrap(), ..request(typo) };
            assert_eq!(found(&request, &texts), ["n2"], "{typo}");
        }
    }
    let texts = notes(&[("n1", "receipts receipts"), ("n2", "a receipt")]);
    assert_eq!(found(&request("reciept"), &texts), ["n2", "n1"]);
}

#[test]
fn the_last_word_may_be_incomplete() {
    let texts = notes(&[("n1", "vaccination"), ("n2", "ponies")]);
    for mode in [Mode::Any, Mode::Auto] {
        let typed = |text| found(&Request { is_prefix: true, mode, ..request(text) }, &texts);
        assert_eq!(typed("pon vac"), ["n1"]);
        assert_eq!(typed("p"), ["n2"]);
        assert!(typed("vac ").is_empty());
    }
    assert!(found(&request("vac"), &texts).is_empty());
}

#[test]
fn a_long_question_keeps_its_rarest_words() {
    let words =
        |range: std::ops::Range<u32>| range.map(|n| format!("w{n}x")).collect::<Vec<_>>().join(" ");
    let common = words(0..200);
    let texts = notes(&[("n1", &common), ("n2", &common), ("n3", "hay")]);
    let question = format!("{} hay {}", words(0..4_000), words(4_000..8_000));
    assert!(found(&request(&question), &texts).contains(&"n3".to_owned()));
    assert!(Plan::new(&request(&"é".repeat(QUESTION_BYTES_MAX / 2))).is_ok());
    assert!(Plan::new(&request(&"a".repeat(QUESTION_BYTES_MAX + 1))).is_err());
}

#[test]
fn plain_text_is_never_a_syntax_error() {
    let texts = notes(&[("n1", "minus 5 🎉"), ("n2", "hay")]);
    for mode in [Mode::Any, Mode::Auto] {
        for (text, expected) in
            [("", 0), ("\"", 0), ("- hay", 1), ("\"hay", 1), ("🎉", 1), ("*?", 0)]
        {
            assert_eq!(found(&Request { mode, ..request(text) }, &texts).len(), expected, "{text}");
        }
    }
}

#[test]
fn an_excluded_word_is_never_searched_for() {
    let error = |mode, text| Plan::new(&Request { mode, ..request(text) }).err();
    let many = "-hay ".repeat(300);
    for text in ["-hay", " -hay -oat* ", "-\"fresh hay\"", "-“fresh ha", &many] {
        assert_eq!(error(Mode::Auto, text), Some(QueryError::OnlyExclusions), "{text}");
        // Programs pass on their users' messages, so plain text is never an error.
        let plain = Request { mode: Mode::Any, ..request(text) };
        assert!(found(&plain, &notes(&[("n1", "fresh hay")])).is_empty(), "{text}");
    }
    assert_eq!(error(Mode::Auto, "-5"), Some(QueryError::OnlyExclusions));
    assert_eq!(error(Mode::Auto, "-hay \"a"), Some(QueryError::UnclosedQuote { position: 6 }));
    let texts = notes(&[("n1", "minus 5"), ("n2", "a -> b"), ("n3", "a b")]);
    assert_eq!(found(&request("-5"), &texts), ["n1"]);
    assert_eq!(
        found(&Request { mode: Mode::All(Case::Ignore), ..request("a ->") }, &texts),
        ["n2"]
    );
}

#[test]
fn snippets_have_the_most_words() {
    let filler = "lorem ipsum the ".repeat(20_000);
    let text = format!("x hay {filler} We bought the hay in C++. {filler} buy");
    let hit = &ask(&request("Buy the hay, C++"), &notes(&[("n", &text)])).hits[0];
    let marked: Vec<_> = hit.parts.iter().skip(1).step_by(2).collect();
    assert_eq!(marked, ["bought", "hay", "C++"]);
    assert_eq!(hit.offset, 2);
    assert_eq!(
        ask(&request("東京都"), &notes(&[("n", "は東京都だ")])).hits[0].parts,
        ["は", "東京都", "だ"]
    );
}

#[test]
fn auto_returns_all_words_first_and_nothing_twice() {
    let mut random = Rng::with_seed(1);
    let texts = texts(&mut random, 150);
    let hits = |mode, text, limit| {
        all_pages(|after| scan_page(&Request { mode, limit, ..request(text) }, after, &texts))
    };
    let all = hits(Mode::All(Case::Ignore), "raft log", 100);
    let mut others = hits(Mode::Any, "raft log", 100);
    others.retain(|hit| !keys(&all).contains(&&*hit.key));
    assert!(all.len() > 10 && others.len() > 10);
    for limit in [1, 7, all.len(), 100] {
        assert_eq!(hits(Mode::Auto, "raft log", limit), [&all[..], &others].concat(), "{limit}");
    }
    for text in ["\"raft log\"", "raft -log"] {
        assert_eq!(hits(Mode::Auto, text, 100), hits(Mode::All(Case::Ignore), text, 100));
    }
    let full = Request { mode: Mode::Auto, limit: 1, ..request("hay") };
    assert_eq!(ask(&full, &notes(&[("n", "hay")])).next, None);
}

#[test]
fn pages_with_an_index_are_those_of_a_scan() {
    let mut results = 0;
    for seed in 0..20 {
        let mut random = Rng::with_seed(seed);
        let mut texts = texts(&mut random, 120);
        let mut index = index_of(&texts, 1 << random.u8(14..18));
        for revision in 200..215 {
            let key = random.choice(texts.keys()).unwrap().clone();
            index.remove(&key);
            texts.remove(&key);
            let key = [key, odd_text(&mut random, 3).into_bytes()].concat();
            texts.insert(key.clone(), (revision, odd_text(&mut random, 80)));
            add(&mut index, &texts, &[&key], 1 << 20);
            // The dash keeps the question from consisting of exclusions.
            let text = format!("- {}", odd_text(&mut random, 8));
            let request = Request {
                language: Language::parse(random.choice(["en", "de", "ru", "none"]).unwrap())
                    .unwrap(),
                is_prefix: random.bool(),
                order: random
                    .choice([Order::Rank, Order::Rank, Order::Coordinate, Order::Newest])
                    .unwrap(),
                limit: random.usize(15..60),
                ..request(&text)
            };
            let scope: Scope<'_> = &|_, revision| revision % 3 > 0;
            let scope = random.bool().then_some(scope);
            let mut within = texts.clone();
            within.retain(|key, (revision, _)| scope.is_none_or(|scope| scope(key, *revision)));
            let hits = all_pages(|after| {
                let page =
                    run(&request, after, &within, |search| indexed(search, &index, &texts, scope));
                assert_eq!(page, scan_page(&request, after, &within), "{text:?}");
                page
            });
            let at_once = Request { limit: 100, ..request };
            assert_eq!(hits, all_pages(|after| scan_page(&at_once, after, &within)));
            assert!(hits.iter().all(|hit| texts[&hit.key].1.contains(&hit.parts.concat())));
            results += hits.len();
        }
    }
    assert!(results > 5_000, "{results}");
}

#[test]
fn unchanged_texts_are_found_once_while_others_change_and_time_runs_out() {
    for seed in 0..4 {
        let mut random = Rng::with_seed(seed);
        let mut texts = texts(&mut random, 200);
        for key in [b"2000x", b"6000x"] {
            texts.insert(key.to_vec(), (u64::from(key[0]) + 200, text(&mut random, 80_000)));
        }
        let request = Request { limit: 9, ..request("raft log fine") };
        let before = all_pages(|after| scan_page(&request, after, &texts));
        let mut revision = 1_000;
        let mut hits = all_pages(|after| {
            revision += 1;
            let key = random.choice(texts.keys()).unwrap().clone();
            texts.insert(key, (revision, text(&mut random, 20)));
            let has_time =
                seed % 2 == 0 || Plan::new(&request).unwrap().after(after).unwrap().is_repeated();
            run(&request, after, &texts, |search| scanned(search, &texts, &|| has_time))
        });
        let is_unchanged = |hit: &Hit| texts[&hit.key].0 < 1_000;
        hits.retain(is_unchanged);
        let mut expected: Vec<_> = before.into_iter().filter(is_unchanged).collect();
        hits.sort_by(|one, other| one.key.cmp(&other.key));
        expected.sort_by(|one, other| one.key.cmp(&other.key));
        assert_eq!(keys(&hits), keys(&expected), "seed {seed}");
    }
}

#[test]
fn the_best_texts_survive_the_memory_limit_of_a_scan() {
    let text = |n: u64| {
        (
            n.to_be_bytes().to_vec(),
            (n, format!("hay {}", if n % 40_000 == 7 { "mill" } else { "x" })),
        )
    };
    let texts: Texts = (0..240_000).map(text).collect();
    let page = scan_page(
        &Request { names: |_| String::new(), limit: 7, ..request("hay mill") },
        "",
        &texts,
    );
    let revisions: Vec<_> = page.hits.iter().map(|hit| hit.revision).collect();
    assert_eq!(revisions, [7, 40_007, 80_007, 120_007, 160_007, 200_007, 0]);
    assert!(page.is_complete);
}

#[test]
fn cursors_belong_to_their_question() {
    let texts = notes(&[("n1", "hay"), ("n2", "hay")]);
    let next = ask(&Request { limit: 1, ..request("hay") }, &texts).next.unwrap();
    for other in [request("oats"), Request { mode: Mode::All(Case::Ignore), ..request("hay") }] {
        let error = Plan::new(&other).unwrap().after(&next).unwrap_err();
        assert_eq!(error, ranch_search::CursorError::OtherQuery);
    }
}
