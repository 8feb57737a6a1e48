//! Generates long, nested and repetitive texts from the tokens of a syntax.

use fastrand::Rng;

/// Tokens, separated by `¦`. `…` stands for nested tokens, `№` for a number, `∞` for a long word.
pub type Syntax = &'static str;

pub const REGEX: Syntax = "a¦hay¦w№¦ ¦é¦東¦.¦^¦$¦|¦\\b¦\\w¦\\s¦\\pL¦[\\s\\S]¦[^a]¦[ab]¦\
    (?: |%20)¦a?¦(x|y№)¦(w№| )?¦ w№|¦(…)¦(…)?¦(…)+¦(…)*¦(…){2}¦(…|b)¦(a|b)(…)(c|d)¦[…\\S]¦\
    [^…a]¦(?i:…)";
pub const TITLE: Syntax = "w№(?: |%20)¦(?:é№|%C3%A9№)(?: |%20)¦(?:№|…)";
pub const WORDS: Syntax = "a¦a ¦hay ¦w№ ¦ ¦-¦*¦.¦\n¦é¦e\u{301}¦\u{301}¦\u{fdfa}¦東京¦한¦🎉¦\
    \u{200d}¦\"…\"¦sk-¦password=¦-----BEGIN ¦eyJ¦://¦A1";
pub const PATTERN: Syntax = "a¦a/¦№/¦*¦*a¦**/¦*/¦/¦.¦1.¦;¦../¦%2A¦%25¦é¦\u{301}";
pub const OUTLINE: Syntax = "# ∞\n¦- task\n¦- №\n";
pub const LINES: Syntax = "a¦ ¦\n¦\r\n¦0\n¦1\n¦line №\n¦# ¦# Day №\n¦- ¦- [ ] task\n¦  - №\n¦\
    > ¦|a|\n¦```\n…```\n¦# ∞\n";
pub const MARKDOWN: Syntax = "a¦ ¦\n¦\n\n¦\t¦*¦_¦~~¦`¦\\¦[¦]¦(¦<¦&¦$¦$1¦> ¦- ¦1. ¦# ¦|¦|-¦../¦\
    a/¦[a]¦[^a]¦[^№]: ¦[a]: ¦[№]: b\n¦[[Plan]]¦[[n№]]¦<!--¦<a ¦[…]¦[…](Plan.md)¦![…](a)¦\
    [a](…)¦[[…]]¦![[…]]¦[[a|…]]¦*…*¦**…**¦$…$¦---\n…\n---\n¦```base\n…\n```\n¦[a]: ∞\n\n¦\
    [[∞]]¦∞";
pub const TEX: Syntax = "x¦1¦ ¦^¦_¦'¦&¦\\\\¦%\n¦\\not¦\\sqrt¦\\hat¦\\def\\a{\\a\\a}\\a¦\
    \\hspace{9999em}¦{…}¦x^{…}¦\\frac{…}{b}¦\\sqrt[…]x¦\\left(…\\right)¦\\text{…}¦\
    \\begin{matrix}…\\end{matrix}¦\\begin{array}{…}x\\end{array}¦\
    \\begin{alignat}{99999999}…\\end{alignat}¦c¦|";
pub const YAML: Syntax = "a¦ ¦\n¦\n  ¦- ¦? ¦: ¦, ¦#¦k№: v\n¦k: ¦- №\n¦&a№ ¦*a0, ¦\
    k№: &a [*a, *a]\n¦|\n¦title: ¦[[Plan]]¦link(\"Plan\")¦[…]¦{…}¦{k: …}¦\"…\"¦'…'¦(…)¦\
    k:\n …\n";
pub const JSON: Syntax = "0,¦№,¦ ¦\n¦\"a\",¦\\\"¦\\u0041¦// a\n¦{\"id\":№},¦\"k№\":0,¦\"/№\",¦\
    […0],¦[…]¦{\"k\":…}¦{…\"z\":0}¦\"…\"¦\"text\":\"[[Plan]]…\",¦\"file\":\"Plan.md\",";

/// A text of at most `bytes_max`, and usually not much less. It repeats and nests a few tokens.
pub fn text(random: &mut Rng, syntax: Syntax, bytes_max: usize) -> String {
    let all: Vec<_> = syntax.split('¦').collect();
    let (mut text, parts) = (String::new(), random.usize(1..5));
    for _ in 0..parts {
        let few: Vec<_> = (0..random.usize(1..5)).map(|_| all[random.usize(..all.len())]).collect();
        let depth_max = random.choice([0, 3, 12, 100, usize::MAX]).unwrap();
        let (is_shuffled, numbers) = (random.bool(), 1 << random.usize(1..20));
        let (mut part, mut ends, mut bytes) = (String::new(), Vec::new(), 0);
        let room = (bytes_max / parts) >> random.choice([0, 0, 0, 6]).unwrap();
        for serial in 0.. {
            let number = if is_shuffled { random.usize(..) } else { serial };
            let token = few[number % few.len()];
            let (start, end) = token.split_once('…').unwrap_or((token, ""));
            let mut start = start.replace('№', &(number / few.len() % numbers).to_string());
            if start.contains('∞') {
                start = start
                    .replace('∞', &"a".repeat(if serial < 9 { (room - bytes) / 3 } else { 1 }));
            }
            bytes += start.len() + end.len();
            if bytes > room {
                break;
            }
            part += &start;
            ends.extend(Some(end).filter(|end| !end.is_empty()));
            if ends.len() > depth_max {
                part.extend(ends.drain(..).rev());
            }
        }
        eprintln!("{} bytes of {few:?}, at most {depth_max} deep", part.len());
        // The earlier parts precede this one, or are in its innermost token.
        text = if random.bool() { text + &part } else { part + &text };
        text.extend(ends.into_iter().rev());
    }
    text
}

/// A version of a text, with few or many of its lines or list items changed.
pub fn edited(random: &mut Rng, text: &str) -> String {
    let mut pieces: Vec<_> = text.split_inclusive(['\n', ',']).collect();
    let (count, step) = (pieces.len(), 1 << random.usize(1..16));
    match random.u8(..6) {
        0 => random.shuffle(&mut pieces),
        1 => pieces.chunks_mut(step).for_each(<[_]>::reverse),
        2 => pieces.rotate_left(random.usize(..=count)),
        3 => pieces.retain(|_| random.usize(..step) > 0),
        4 => pieces.retain(|_| random.usize(..step) == 0),
        _ => pieces.insert(random.usize(..=count), "new\n"),
    }
    pieces.concat()
}
