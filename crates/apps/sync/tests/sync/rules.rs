//! The pure functions: steps, names and the ignore file.

use ranch_sync::names::{Naming, conflict_names};
use ranch_sync::plan::Step;
use ranch_sync::trees::Digest;
use ranch_sync::{Ignore, Problem};

#[test]
fn the_side_that_has_changed_wins() {
    // The synced version, the file and the scroll; `-` is a missing one.
    for (versions, step) in [
        ("a-- abb -bb", Step::Nothing),
        ("aba ab- -b-", Step::Upload),
        ("aab a-b --b", Step::Download),
        ("a-a", Step::DeleteRemote),
        ("aa-", Step::RemoveLocal),
        ("abc -bc", Step::Merge),
    ] {
        for case in versions.split(' ') {
            let version = |index| case.chars().nth(index).filter(|version| *version != '-');
            assert_eq!(Step::of(version(0), version(1), version(2)), step, "{case}");
        }
    }
}

#[test]
fn dangerous_names_do_not_become_files() {
    let (linux, windows) = (Naming::default(), Naming { ignores_case: true, is_windows: true });
    for path in ["../x", "a/../../x", "/etc/passwd", "a//b", "a/.", ""] {
        assert_eq!(linux.check(path), Err(Problem::OutsideOfFolder), "{path}");
    }
    for path in [".git/hooks/x", "a/.GIT/x", ".g\u{200c}it/x", ".git. /x", ".Ranch-Sync/state"] {
        assert_eq!(linux.check(path), Err(Problem::Reserved), "{path}");
    }
    for path in ["a:b", "a\\..\\b", "nul", "d/COM1.txt", "Aux .md", "dot.", "GIT~1/config", "a?"] {
        assert_eq!(windows.check(path), Err(Problem::ForbiddenOnWindows), "{path}");
        assert_eq!(linux.check(path), Ok(()), "{path}");
    }
    for path in [".gitignore", ".obsidian/app.json", "console.md", "com10", "a~b.md", "..a"] {
        assert_eq!(windows.check(path), Ok(()), "{path}");
    }
}

#[test]
fn a_conflict_copy_keeps_its_extension_and_has_a_valid_name() {
    let names = |path| conflict_names(path, "2026-01-31", Digest::from_bytes([0xab; 16]));
    assert_eq!(names("d.x/plan.md").next().unwrap(), "d.x/plan (conflict 2026-01-31 ababab).md");
    assert_eq!(names(".env").nth(1).unwrap(), ".env (conflict 2026-01-31 ababab 2)");
    let long = format!("{}.md", "ü".repeat(126));
    assert!(names(&long).next().unwrap().len() <= 255);
}

#[test]
fn the_ignore_file_has_the_syntax_of_git() {
    let file =
        "\u{feff}# notes\r\n*.tmp \r\n!keep.tmp\n/top\nbuild/\nd/**/x\n\\#1\ncafe\u{301}\n!*~\n";
    let ignore = Ignore::parse(file.as_bytes(), Naming::default()).unwrap();
    for path in ["a/b.tmp", "top/a", "a/build/b", "d/x", "d/e/f/x", "#1", "café", "a/.DS_Store"] {
        assert!(ignore.contains(path), "{path}");
    }
    for path in ["a/keep.tmp", "a/top", "build", "e/d/x", "# notes", "a.md~", ".obsidian/app.json"]
    {
        assert!(!ignore.contains(path), "{path}");
    }
    let error = Ignore::parse(b"fine\n[a", Naming::default()).unwrap_err().to_string();
    assert!(error.starts_with("line 2 of .ranchignore"), "{error}");
    assert!(Ignore::parse(b"a\0\n\0", Naming::default()).is_err(), "UTF-16 without a mark");
}

#[test]
fn any_line_end_separates_rules() {
    for file in ["a\rb\r!c~\rx[\r]", "a\r\nb\r!c~\nx[\r]\r\n"] {
        let ignore = Ignore::parse(file.as_bytes(), Naming::default()).unwrap();
        assert_eq!(
            ["a", "b", "x\r", "c~"].map(|it| ignore.contains(it)),
            [true, true, true, false]
        );
    }
    let error = Ignore::parse(b"fine\r\r[a", Naming::default()).unwrap_err().to_string();
    assert!(error.starts_with("line 3 of"), "{error}");
}

#[test]
fn temporary_files_are_ignored_by_default() {
    let ignore = Ignore::parse(b"", Naming::default()).unwrap();
    for path in [
        "a/Icon\r",
        "a.pdf.crdownload",
        "a.pdf.part",
        "lu4711x.tmp",
        "#a.md#",
        "a.md.tmp.123",
        "a.md.tmp",
        "a.tmp.1.2",
    ] {
        assert!(ignore.contains(path), "{path}");
    }
    for path in ["Icon", "Icons", "Iconé", "gear.part", "lunch.md", "a.html.tmpl", "a.tmp.md"] {
        assert!(!ignore.contains(path), "{path}");
    }
}

#[test]
fn patterns_count_characters_and_have_no_alternatives() {
    for (pattern, ignored, kept) in [
        ("**.log", "a/b.log", "a/blog"),
        ("./top", "top", "a/top"),
        ("{a,b}.md", "{a,b}.md", "a.md"),
        ("{{date", "{{date", "date"),
        ("etc.", "a/etc.", "etc"),
        ("tab\t", "tab", "tab\t"),
        ("space\\ ", "space ", "space"),
        ("?.md", "🐎.md", "да.md"),
        ("??.md", "é.md", "дать.md"),
        ("M?ller/", "Müller/a", "Mueller/a"),
        ("[äö]l", "öl", "ül"),
        ("[^ä]l", "öl", "äl"),
        ("[а-я]?", "да", "Да"),
        ("Заметки", "a/Заметки", "a/Записки"),
        ("*.md\n!Süd.md\n!?ü.md\nSüd*", "Süd.md", "Mü.md"),
    ] {
        let ignore = Ignore::parse(pattern.as_bytes(), Naming::default()).unwrap();
        assert!(ignore.contains(ignored) && !ignore.contains(kept), "{pattern}");
    }
    let ignoring_case = Naming { ignores_case: true, is_windows: false };
    assert!(Ignore::parse("/SÜD/".as_bytes(), ignoring_case).unwrap().contains("süd/a.md"));
}
