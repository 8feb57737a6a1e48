//! Everything that compiles or expands the input of users. If a server reserves memory for the
//! work, the cap is that reservation.

use fastrand::Rng;
use ranch_api::secrets::Secrets;
use ranch_compression::{Decoder, Encoder, decompress};
use ranch_markdown::links::{Format, Move, keys};
use ranch_markdown::{Complexity, tree};
use ranch_proto::rename::Rename;
use ranch_proto::{Coordinate, Pattern};
use ranch_search::{
    Case, Index, Language, Mode, Order, Page, Plan, QUERY_BYTES_MAX, QUESTION_BYTES_MAX, Request,
    Scanner, SegmentBuilder, cut, passages, pieces,
};

use crate::capped;
use crate::input::{
    JSON, LINES, MARKDOWN, OUTLINE, PATTERN, REGEX, Syntax, TEX, TITLE, WORDS, YAML, edited, text,
};

type Subject = fn(&mut Rng);

pub const SUBJECTS: [(&str, Subject); 20] = [
    ("regular expression", |it| search(it, Mode::Regex(Case::Ignore), REGEX, QUERY_BYTES_MAX)),
    ("expression with case", |it| search(it, Mode::Regex(Case::Match), REGEX, QUERY_BYTES_MAX)),
    ("links to a title", |it| search(it, Mode::Regex(Case::Match), TITLE, QUERY_BYTES_MAX)),
    ("query", |it| search(it, Mode::Auto, WORDS, QUERY_BYTES_MAX)),
    ("question", |it| search(it, Mode::Any, WORDS, QUESTION_BYTES_MAX)),
    ("pattern", pattern),
    ("merge of notes", |it| merge(it, "a.md", LINES, "…")),
    ("merge of outlines", |it| merge(it, "a.md", OUTLINE, "…")),
    ("merge of lines", |it| merge(it, "a.csv", LINES, "…")),
    ("merge of YAML", |it| merge(it, "a.yaml", YAML, "…")),
    ("merge of JSON", |it| merge(it, "a.json", JSON, "[…0]")),
    ("Markdown", |it| markdown(&text(it, MARKDOWN, 256 << 10))),
    ("Markdown with few marks", |it| markdown(&text(it, MARKDOWN, 76 << 10))),
    ("formulas", |it| markdown(&format!("$${}$$\n\n", text(it, TEX, 4 << 10)).repeat(16))),
    ("front matter", |it| markdown(&format!("---\n{}\n---\n", text(it, YAML, 63 << 10)))),
    ("links of a note", |it| links(&text(it, MARKDOWN, 240 << 10), "a/b.md")),
    ("links of a canvas", |it| links(&text(it, JSON, 240 << 10), "a/b.canvas")),
    ("links of a base", |it| links(&text(it, YAML, 240 << 10), "a/b.base")),
    ("stored text", stored_text),
    ("gzip", gzip),
];

/// Plans a search, and runs it with and without an index.
fn search(random: &mut Rng, mode: Mode, syntax: Syntax, bytes_max: usize) {
    let bytes_max = bytes_max >> random.choice([0, 0, 2]).unwrap();
    let (query, stored) = (text(random, syntax, bytes_max), text(random, WORDS, 2 << 10));
    let read = |_: &[u8], range| Ok::<_, ()>(cut(stored.as_bytes(), &range));
    let (language, is_prefix, order) = (Language::default(), random.bool(), Order::Rank);
    let names = |_: &[u8]| String::new();
    let request = Request { text: &query, mode, language, is_prefix, order, limit: 9, names };
    // To ignore the case in a class such as `[\S]`, the parser visits a million characters.
    let weight = if mode == Mode::Regex(Case::Ignore) { 200 } else { 1 };
    let _ = capped(
        weight * query.len() + stored.len(),
        256 * query.len() as u64,
        || -> Result<Page, ()> {
            let (mut index, mut builder) = (Index::default(), SegmentBuilder::new(1 << 20));
            builder.add(b"a", "a", 1, |range| read(b"a", range))?;
            index.add(builder.finish::<()>(|bytes, _| Ok(Box::new(bytes)))?);
            Plan::new(&request).map_err(drop)?.run(
                |all| {
                    index.select(all, None).unwrap();
                    let mut scan = all.scan(&|| true);
                    let _ = scan.text(b"a", 1, stored.as_bytes());
                    scan.finish(read)
                },
                |any| {
                    let found = index.shortlist(any, None, &|| true).unwrap();
                    found.map_or(Ok(Page::default()), |it| it.page(read, &|| true))
                },
            )
        },
    );
}

fn pattern(random: &mut Rng) {
    let bytes_max = random.choice([60, 250, 1 << 10, 64 << 10]).unwrap();
    let [one, other] = [(); 2].map(|()| text(random, PATTERN, bytes_max));
    capped(one.len() + other.len(), 0, || {
        let (pattern, at) = (Pattern::parse(&one).ok()?, Coordinate::parse(&other).ok()?);
        let overlaps = Pattern::parse(&other).is_ok_and(|it| it.may_overlap(&pattern));
        let target = Rename::parse(&one, &other).map(|it| it.target(&at));
        Some((pattern.key_ranges(), pattern.matches(&at), overlaps, target))
    });
}

fn merge(random: &mut Rng, path: &str, syntax: Syntax, frame: &str) {
    let bytes_max = 1 << random.usize(14..20);
    let base = text(random, syntax, bytes_max);
    let texts = [edited(random, &base), edited(random, &base), base];
    let [local, remote, base] = texts.map(|text| frame.replace('…', &text));
    let versions = [&*base, &*local, &*remote];
    let memory_bytes = versions.iter().map(|it| ranch_merge::memory_bytes(it.as_bytes())).sum();
    let merge = if random.bool() { ranch_merge::merge } else { ranch_merge::merge_strictly };
    // A line or item costs as much as several bytes.
    let size = |text: &&str| text.len() + 4 * text.matches(['\n', ',']).count();
    capped(versions.iter().map(size).sum(), memory_bytes, || merge(path, versions));
}

fn markdown(text: &str) {
    let complexity = Complexity::of(text.as_bytes());
    capped(text.len(), tree::memory_bytes(complexity), || tree::to_json(text, complexity));
}

fn links(text: &str, path: &str) {
    let at = |path| Coordinate::parse(path).unwrap();
    let (format, note) = (Format::of(&at(path)).unwrap(), at(path));
    let mut planned = Move::new(Rename::parse("a/", "c/d/").unwrap());
    planned.set(&at("a/Plan.md"), true);
    let memory_bytes = format.memory_bytes(text);
    capped(text.len(), memory_bytes.unwrap_or(0), || {
        let rewrite = memory_bytes.map(|_| planned.rewrite(&note, text));
        (rewrite, keys::of_text(format, text))
    });
}

/// What servers do with any text: look for secrets, index it, and cut it up for a model.
fn stored_text(random: &mut Rng) {
    let syntax = random.choice([WORDS, MARKDOWN, YAML, JSON]).unwrap();
    let stored = if random.bool() {
        text(random, syntax, 512 << 10)
    } else {
        let pointers: Vec<_> = (0..400).map(|number| format!("/k/{number}")).collect();
        let values = vec![text(random, JSON, 1_200); pointers.len()].join(",");
        format!("{{\"ranch_embed\":{pointers:?},\"k\":[{values}]}}")
    };
    capped(stored.len(), 64 * stored.len() as u64, || {
        let read = |range| Ok::<_, ()>(cut(stored.as_bytes(), &range));
        SegmentBuilder::new(8 << 20).add(b"a", "a", 1, read).unwrap();
        let inputs = passages(stored.as_bytes()).into_iter().map(|it| it.input("a.md").text);
        let count: usize = inputs.map(|input| pieces(&input, 128).len()).sum();
        (count, Secrets::knowing([]).in_text(stored.as_bytes()))
    });
}

/// Members that are empty, or expand a thousandfold. Readers stop at their limit.
fn gzip(random: &mut Rng) {
    const BYTES_MAX: usize = 4 << 20;
    let (mut encoder, contents) = (Encoder::default(), vec![0; (1 << random.usize(..25)) - 1]);
    let member = [encoder.encode(&contents, true).unwrap(), encoder.finish()].concat();
    let mut bomb = member.repeat(random.usize(1..=(1 << 20) / member.len()));
    // The trailer may lie about the size.
    *bomb.iter_mut().nth_back(random.usize(..4)).unwrap() ^= random.u8(..);
    capped(bomb.len(), BYTES_MAX as u64, || {
        assert!(decompress(&bomb, BYTES_MAX).unwrap_or_default().len() <= BYTES_MAX);
        let (mut decoder, mut bytes) = (Decoder::default(), 0);
        decoder.feed(bomb.into());
        while bytes <= BYTES_MAX && !decoder.needs_input() {
            bytes += decoder.step().map_or(BYTES_MAX + 1, |step| step.len());
        }
    });
}
