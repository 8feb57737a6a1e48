//! An ordinary sentence in each of the most used languages. A model wrote the sentences.

use ranch_search::{Language, Mode, Plan, Request};

use super::questions::{found, notes, request};
use super::*;

/// The language, a sentence, a word of it as people type it, and a question about it.
const SENTENCES: &[[&str; 4]] = &[
    ["en", "We buy hay from the mill.", "MILL", "Where was our hay bought?"],
    ["zh", "我们每天早上在市场买新鲜的蔬菜。", "蔬菜", "在哪里买蔬菜？"],
    ["hi", "हम हर सुबह बाज़ार से २० केले खरीदते हैं।", "बा\u{95b}ार 20", "केले कहाँ मिलते हैं?"],
    ["es", "Mañana compramos pan en la estación.", "estacion", "¿Dónde está el pan?"],
    ["ar", "ذَهَبَ أحمد إلى المدرسة في الساعة ٨", "احمد الي المدرسه 8", "أين المدرسة؟"],
    ["fr", "L’école ouvre à huit heures.", "ecole", "Quand l'école ouvre-t-elle ?"],
    ["bn", "আমি প্রতিদিন সকালে ৭ টায় দোকানে যাই।", "দে\u{9be}কানে 7", "কখন দোকানে যাও?"],
    ["pt", "A reunião começa às nove.", "reuniao", "Quando é a reunião?"],
    ["ru", "Ёлка стоит в большой комнате.", "елка", "Где наша ёлка?"],
    ["ur", "میں روز صبح کتاب پڑھتا ہوں۔", "\u{643}تاب روز", "صبح کیا کرتے ہو؟"],
    ["id", "Anak-anak bermain di pantai.", "anak", "Siapa yang bermain?"],
    ["de", "Die Straße führt zur Mühle.", "strasse", "Wo ist die Mühle?"],
    ["ja", "明日は東京でコーヒーを飲みます。", "ｺｰﾋｰ", "どこでコーヒーを飲みますか？"],
    ["mr", "मी दररोज शाळेत जातो.", "शाळेत", "शाळेत कोण जाते?"],
    ["vi", "Tôi đi chợ mua rau mỗi sáng.", "di cho", "Mua rau ở đâu?"],
    ["te", "నేను ప్రతిరోజు పుస్తకం చదువుతాను.", "పుస్తకం", "పుస్తకం ఎక్కడ ఉంది?"],
    ["tr", "IŞIK İstanbul'da çok güzel.", "ışık istanbul", "İstanbul nasıl?"],
    ["ta", "நான் தினமும் கோயில் செல்கிறேன்.", "க\u{bc7}\u{bbe}யில்", "கோயில் எங்கே?"],
    ["ko", "오늘 학교에서 Redis를 배웠다.", "학교 redis", "학교는 어디에 있나요?"],
    ["fa", "کتاب\u{200c}ها را در سال ۱۴۰۳ خریدیم.", "\u{643}تاب 1403", "کتابی که خریدیم کجاست؟"],
    ["th", "ฉันกิน\u{200b}ข้าวที่ตลาดทุกวัน", "กินข้าว", "ตลาดอยู่ที่ไหน"],
    ["it", "Il caffè è già pronto.", "caffe", "Dov'è il caffè?"],
];

#[test]
fn words_and_questions_find_their_sentence() {
    let keys: Vec<_> = (0..SENTENCES.len()).map(|number| format!("n{number}")).collect();
    let texts: Vec<_> = keys.iter().zip(SENTENCES).map(|(key, row)| (&**key, row[1])).collect();
    let texts = notes(&texts);
    for (key, &[code, _, words, question]) in keys.iter().zip(SENTENCES) {
        let all = Request { mode: Mode::All(Case::Ignore), ..request(words) };
        assert_eq!(found(&all, &texts), [&**key], "{words}");
        for language in [Language::parse(code).unwrap(), Language::default()] {
            for text in [words, question] {
                let found = found(&Request { language, ..request(text) }, &texts);
                assert_eq!(found.first(), Some(key), "{text} in {}", language.name());
            }
        }
    }
}

#[test]
fn stemmers_relate_forms_without_their_accents() {
    for (language, one, other) in [
        ("english", "pony", "ponies"),
        ("english", "running", "ran"),
        ("english", "children", "child"),
        ("english", "possibility", "possible"),
        ("german", "Häusern", "Haus"),
        ("french", "mangées", "manger"),
        ("french", "cheval", "chevaux"),
        ("spanish", "información", "informaciones"),
        ("portuguese", "informação", "informações"),
        ("italian", "mangiare", "mangiato"),
        ("dutch", "boeken", "boek"),
        ("russian", "красивый", "красивая"),
        ("turkish", "kitapları", "kitap"),
        ("turkish", "gözlerden", "göz"),
        ("arabic", "بالكتاب", "كتاب"),
        ("greek", "άνθρωπος", "ανθρώπων"),
        ("korean", "말이", "말을"),
    ] {
        let language = Language::parse(language).unwrap();
        for (asked, stored) in [(one, other), (other, one)] {
            // The word itself occurs, so it is not corrected.
            let texts = notes(&[("n1", stored), ("n2", asked)]);
            assert_eq!(
                found(&Request { language, ..request(asked) }, &texts),
                ["n2", "n1"],
                "{asked}"
            );
        }
    }
    let texts = notes(&[("n1", "ponies"), ("n2", "pony")]);
    let language = Language::parse("none").unwrap();
    assert_eq!(found(&Request { language, ..request("pony") }, &texts), ["n2"]);
}

#[test]
fn no_word_makes_a_stemmer_panic() {
    let mut random = Rng::with_seed(1);
    let letters: Vec<_> =
        SENTENCES.iter().map(|row| row[1]).chain(["άνθρωπος ειναι ουμε"]).collect();
    let words = (0..4_000).map(|_| {
        let sources = [*random.choice(&letters).unwrap(), *random.choice(&letters).unwrap()];
        let sources = sources.map(|source| source.chars().collect::<Vec<_>>());
        let length = random.usize(1..9);
        let letter = |_| {
            let source = &sources[usize::from(random.u8(..9) == 0)];
            *random.choice(source).unwrap()
        };
        (0..length).map(letter).collect::<String>()
    });
    let text = words.collect::<Vec<_>>().join(" ") + " αντίθετε ισαισα";
    for code in "ar da nl en fi fr de el hu it no pt ro ru es sv ta tr".split(' ') {
        let language = Language::parse(code).unwrap();
        assert!(Plan::new(&Request { language, ..request(&text) }).is_ok());
    }
}

#[test]
fn line_ends_may_be_crlf() {
    let texts = notes(&[("n", "one\r\ntwo\r\n")]);
    assert_eq!(
        found(&Request { mode: Mode::Regex(Case::Ignore), ..request("^one$") }, &texts),
        ["n"]
    );
}
