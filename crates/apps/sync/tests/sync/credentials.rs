//! R20: each known kind of credential is found wherever it stands, and stops a file only while the
//! cluster's version lacks it.

use std::collections::BTreeMap;

use fastrand::Rng;
use ranch_api::secrets::Secrets;
use ranch_sync::Problem;
use serde::Deserialize;

use crate::protection::Setup;
use crate::world::folder::Folder as _;

/// The explorer's tests generate the same contexts from this file.
const DATA: &str = include_str!("../../../../../tests/explorer/credentials.json");

#[derive(Deserialize)]
struct Data {
    alphabets: BTreeMap<String, String>,
    /// Credentials in pieces, so that no file looks as if it had one.
    kinds: Vec<Vec<Piece>>,
    /// The text around a credential `@`.
    places: Vec<String>,
    /// What precedes each line.
    margins: Vec<String>,
    /// How JSON, URLs, HTML and Markdown write certain characters.
    escapes: Vec<BTreeMap<char, String>>,
    names: Vec<String>,
    /// The names and contents of files that are credentials as a whole.
    files: Vec<(Vec<String>, Vec<Piece>)>,
    /// The names that tools give to a copy of the file `@`.
    copies: Vec<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Piece {
    Text(String),
    /// An alphabet, and a number of characters.
    Random(String, usize),
}

impl Data {
    fn load() -> Self {
        serde_json::from_str(DATA).unwrap()
    }

    fn build(&self, random: &mut Rng, pieces: &[Piece]) -> String {
        let texts = pieces.iter().map(|piece| match piece {
            Piece::Text(text) => text.clone(),
            Piece::Random(alphabet, length) => {
                let letters = self.alphabets[alphabet].as_bytes();
                (0..*length).map(|_| char::from(*random.choice(letters).unwrap())).collect()
            }
        });
        texts.collect()
    }
}

fn is_found(random: &mut Rng, name: &str, text: &str) -> bool {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let bytes: Vec<u8> = random.choice([text.into(), windows.into(), utf16]).unwrap();
    Secrets::default().in_file(name, &bytes).is_some()
}

#[test]
fn each_kind_is_found_in_each_context() {
    let (data, random, mut wrong) = (Data::load(), &mut Rng::with_seed(1), Vec::new());
    let ordinary = vec![Piece::Text("an ordinary sentence about hay".to_owned())];
    for place in &data.places {
        for escapes in &data.escapes {
            for kind in data.kinds.iter().chain([&ordinary]) {
                let placed = format!("Notes\n{}", place.replace('@', &data.build(random, kind)));
                let margin = format!("\n{}", random.choice(&data.margins).unwrap());
                let escaped = |it| escapes.get(&it).cloned().unwrap_or_else(|| String::from(it));
                let text: String = placed.replace('\n', &margin).chars().map(escaped).collect();
                let name = random.choice(&data.names).unwrap();
                if is_found(random, name, &text) != (kind.len() > 1) {
                    wrong.push(text);
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{} are wrong: {wrong:#?}", wrong.len());
}

#[test]
fn a_copy_of_a_file_of_credentials_is_found() {
    let (data, random) = (Data::load(), &mut Rng::with_seed(1));
    for (names, pieces) in &data.files {
        for name in names.iter().flat_map(|it| data.copies.iter().map(|copy| copy.replace('@', it)))
        {
            let text = data.build(random, pieces);
            assert!(is_found(random, &name, &text), "{name}: {text}");
        }
    }
}

#[test]
fn only_a_credential_that_the_scroll_lacks_stops_an_edit() {
    let (data, random) = (Data::load(), &mut Rng::with_seed(1));
    // Any part of a password manager's export may be secret.
    for kind in
        data.kinds.iter().filter(|it| !matches!(&it[0], Piece::Text(it) if it.contains('<')))
    {
        let [old, new] = [(); 2].map(|()| data.build(random, kind));
        let note = |first: &str, last: &str| format!("{first}\n\n{old}\n\n{last}\n");
        let setup = Setup::new(&[]);
        setup.put("a.md", Some(&note("one", "two")));
        setup.sync();
        setup.save("a.md", &note("edited", "two"));
        assert!(matches!(setup.sync().problems["a.md"], Problem::Exposed(_)), "{old}");
        assert_eq!(setup.scroll("a.md"), Some(note("edited", "two")));

        setup.save("a.md", &note("mine", "two"));
        setup.put("a.md", Some(&note("edited", "theirs")));
        setup.sync();
        assert_eq!(setup.scroll("a.md"), Some(note("mine", "theirs")));

        setup.save("a.md", &note("mine", &new));
        setup.save("copy.md", &note("copy", "theirs"));
        setup.sync();
        assert_eq!(setup.scroll("a.md"), Some(note("mine", "theirs")));
        assert_eq!(setup.scrolls(), ["a.md"]);
    }
}

fn token(digit: &str) -> String {
    format!("{}_{}", "ghp", digit.repeat(36))
}

#[test]
fn the_notice_names_the_new_credential() {
    let setup = Setup::new(&[]);
    setup.put("a.md", Some(&token("1")));
    setup.sync();
    setup.save("a.md", &format!("{}\n{}", token("1"), token("2")));
    assert!(setup.sync().problems["a.md"].to_string().contains("in line 2"));
}

#[test]
fn an_edit_does_not_bring_back_a_credential_that_was_removed_from_the_cluster() {
    for removal in [None, Some(""), Some("one\n\ntwo\n"), Some("theirs\n\ntwo\n")] {
        let setup = Setup::new(&[]);
        setup.put("a.md", Some(&format!("one\n\ntwo\n{}\n", token("1"))));
        setup.sync();
        setup.save("a.md", &format!("mine\n\ntwo\n{}\n", token("1")));
        setup.put("a.md", removal);
        setup.sync();
        let has = |paths: Vec<Option<String>>, text: &str| {
            paths.into_iter().flatten().any(|it| it.contains(text))
        };
        let scrolls = setup.scrolls().iter().map(|it| setup.scroll(it)).collect();
        assert!(!has(scrolls, &token("1")), "the credential is back after {removal:?}");
        let files = setup.folder.files().keys().map(|it| setup.file(it)).collect();
        assert!(has(files, "mine"), "{removal:?}");
    }
}

#[test]
fn a_list_of_passwords_gets_no_further_rows() {
    let (setup, list) = (Setup::new(&[]), "username,password\nann,hay\n");
    setup.put("a.csv", Some(list));
    setup.sync();
    setup.save("a.csv", &format!("{list}will,oats\n"));
    setup.sync();
    assert_eq!(setup.scroll("a.csv").as_deref(), Some(list));
}

#[test]
fn a_note_with_a_stored_credential_follows_its_scroll() {
    let note = |first: &str| format!("{first}\n\ntwo\n{}\n", token("1"));
    for (first, follows) in [("one", true), ("mine", true), (&token("2"), false)] {
        let setup = Setup::new(&[]);
        setup.put("a.md", Some(&note("one")));
        setup.sync();
        setup.save("a.md", &note(first));
        setup.move_scroll("a.md", "d/b.md");
        setup.sync();
        assert_eq!(setup.scrolls(), ["d/b.md"]);
        assert_eq!(setup.scroll("d/b.md"), Some(note(if follows { first } else { "one" })));
        assert_eq!(setup.file("a.md"), (!follows).then(|| note(first)));
    }
}
