//! An exported phext equals the imported one byte for byte.

use crate::cli::shell::Shell;
use crate::support::assert_refused;

type Coordinate = [u32; 9];

/// Delimiters, from library to scroll.
const BREAKS: [char; 9] =
    ['\u{1}', '\u{1f}', '\u{1e}', '\u{1d}', '\u{1c}', '\u{1a}', '\u{19}', '\u{18}', '\u{17}'];
/// Size of the imported phext: 4.25 MB.
const PHEXT_BYTES: usize = 17 << 18;

/// Writes scrolls, in the order of their coordinates, as a phext, directly by the definition: each
/// step in a dimension is its delimiter, and sets all lower dimensions to 1.
fn phext_text(scrolls: &[(Coordinate, String)]) -> String {
    let mut text = String::new();
    let mut at = [1; 9];
    for (to, scroll) in scrolls {
        for dimension in 0..9 {
            for _ in at[dimension]..to[dimension] {
                text.push(BREAKS[dimension]);
                at[dimension] += 1;
                at[dimension + 1..].fill(1);
            }
        }
        text.push_str(scroll);
    }
    text
}

/// A phext of 4.25 MB with common coordinates and many between them, and texts of various lengths
/// in several scripts.
fn large_phext() -> String {
    let mut coordinates = vec![
        [1, 1, 1, 1, 1, 1, 1, 1, 1],
        [1, 1, 1, 1, 1, 1, 1, 1, 2],
        [7, 11, 13, 3, 8, 5, 1, 12, 1],
        [13; 9],
    ];
    for n in 0..1_500 {
        coordinates.push([2, 1 + n / 300, 1, 1, 1 + n / 20 % 15, 1, 1, 1 + n % 20, 1]);
    }
    coordinates.sort_unstable();
    let mut rng = fastrand::Rng::with_seed(6);
    let words = ["Ranch ", "Weide ", "牧場 ", "ранчо\n", "🐎 ", "grass\t", "\r\n", "  "];
    let each = PHEXT_BYTES / coordinates.len();
    let mut scrolls: Vec<(Coordinate, String)> = Vec::new();
    for coordinate in coordinates {
        let mut text = format!("{coordinate:?} ");
        let length = rng.usize(1..2 * each);
        while text.len() < length {
            text.push_str(words[rng.usize(..words.len())]);
        }
        scrolls.push((coordinate, text));
    }
    // The last scroll fills the remaining size.
    let missing = PHEXT_BYTES.saturating_sub(phext_text(&scrolls).len());
    let last = scrolls.last_mut().expect("there are scrolls");
    last.1.push_str(&"x".repeat(missing));
    phext_text(&scrolls)
}

#[tokio::test]
async fn a_large_phext_is_exported_as_imported() {
    let (shell, text) = (Shell::start().await, large_phext());
    assert!(text.len() >= PHEXT_BYTES, "{}", text.len());
    shell.save("in.phext", &text);
    shell.out("ranch import in.phext --phext large").await;
    shell.out("ranch export out.phext --phext large && cmp in.phext out.phext").await;
    shell.out("ranch export --phext large | cmp in.phext -").await;

    // A second import changes nothing.
    shell.out("ranch import in.phext --phext large").await;
    let mut client = shell.ranch.client(Some(&shell.key));
    let got = client.get("/api/v2/get?p=large").await.unwrap();
    assert!(got.body == text.as_bytes(), "`get` differs");
    for (at, start) in [
        ("1.1.1/1.1.1/1.1.2", "[1, 1, 1, 1, 1, 1, 1, 1, 2]"),
        ("7.11.13/3.8.5/1.12.1", "[7, 11, 13, 3, 8, 5, 1, 12, 1]"),
        ("13.13.13/13.13.13/13.13.13", "[13, 13, 13, 13, 13, 13, 13, 13, 13]"),
    ] {
        let scroll = client.select("large", at).await.unwrap().text();
        assert!(scroll.starts_with(start), "{at}: {}", &scroll[..40]);
    }
}

#[tokio::test]
async fn a_directory_of_phexts_is_imported_without_other_files() {
    let shell = Shell::start().await;
    for name in ["a", "b"] {
        shell.save(&format!("phexts/{name}.phext"), format!("{name} one\u{17}two\u{1}three"));
    }
    shell.out("ranch import phexts").await;
    for name in ["a", "b"] {
        shell.out(&format!("ranch export --phext {name} | cmp phexts/{name}.phext -")).await;
    }

    shell.save("c.phext", b"fine\x17not \xff UTF-8");
    assert_refused(&shell.run("ranch import c.phext").await, &["c.phext", "UTF-8"]);
    assert_eq!(shell.out("ranch list").await, "");
    shell.fails("ranch import no-such.phext", "no-such.phext").await;
}

#[test]
fn phext_text_matches_libphext() {
    let scrolls = [
        ([1, 1, 1, 1, 1, 1, 1, 1, 2], "two".to_owned()),
        ([1, 1, 1, 1, 1, 1, 1, 2, 1], "section".to_owned()),
        ([2, 1, 1, 1, 1, 1, 1, 1, 3], "library".to_owned()),
    ];
    assert_eq!(phext_text(&scrolls), "\u{17}two\u{18}section\u{1}\u{17}\u{17}library");
}
