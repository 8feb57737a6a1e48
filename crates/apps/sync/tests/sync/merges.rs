//! A merge is right, or it is a conflict: examples, and properties of generated notes and canvases.

use std::collections::BTreeSet;

use ranch_sync::merge::{is_conversion, merge};
use ranch_sync::trees::Digest;

use crate::notes::{Author, canvas, expected, markdown, tokens};

const CASES: usize = 3_000;

pub fn merged(path: &str, versions: [&str; 3]) -> Option<String> {
    let [base, local, remote] = versions.map(str::as_bytes);
    merge(path, Some(base), local, remote).map(|text| String::from_utf8(text).unwrap())
}

/// Each case has the base, the local and the remote version, and the result.
#[track_caller]
fn assert_merges(path: &str, cases: &[[&str; 4]]) {
    for &[base, local, remote, result] in cases {
        let versions = [base, local, remote];
        assert_eq!(merged(path, versions).as_deref(), Some(result), "{versions:?}");
    }
}

#[track_caller]
fn assert_conflicts(path: &str, cases: &[[&str; 3]]) {
    for &[base, local, remote] in cases {
        for versions in [[base, local, remote], [base, remote, local]] {
            assert_eq!(merged(path, versions), None, "{versions:?}");
        }
    }
}

#[test]
fn changes_of_different_lines_are_merged() {
    let merges = [
        ["a\nb\nc\n", "A\nb\nc\n", "a\nb\nC\n", "A\nb\nC\n"],
        ["a\nb\n", "A\nb\n", "a\nB\n", "A\nB\n"],
        ["a\nb\nc\n", "b\nc\n", "a\nb\nc\nd\n", "b\nc\nd\n"],
        ["a\nb\n", "a\nB\n", "a\nb\nc\n", "a\nB\nc\n"],
        ["a", "A", "a\nb\n", "A\nb\n"],
        ["a\n", "a\nb\nc\n", "a\nb\n", "a\nb\nc\n"],
        ["a\nb\n", "A\nB\n", "A\nb\n", "A\nB\n"],
        ["a\n", "A\nb\n", "a\nb\n", "A\nb\n"],
    ];
    let conflicts = [
        ["a\nb\nc\n", "c\n", "a\nnew\nb\nc\n"],
        ["a\nb\n", "a\nlocal\n", "a\nremote\n"],
        ["a\nb\n", "a\n", "a\nB\n"],
        ["a\nb\nc\nd\ne\nf\n", "b\nc\nd\na\ne\nf\n", "b\nc\nd\ne\nf\na\n"],
        ["a\n", "new\nother\n", "new\na\n"],
    ];
    for path in ["a.md", "a.py"] {
        assert_merges(path, &merges);
        assert_conflicts(path, &conflicts);
    }
    assert_merges("a.txt", &[["a", "a\nlocal", "a\nremote", "a\nremote\nlocal"]]);
    assert_conflicts("a.py", &[["a", "a\nlocal", "a\nremote"]]);
}

#[test]
fn repeated_values_are_not_mistaken_for_each_other() {
    assert_conflicts("a.json", &[["[5,3,0,0]", "[5,3,3,0]", "[5,0,0,0]"]]);
    assert_conflicts("a.csv", &[["0\n0\n0\n", "0\n0\n", "0\n5\n0\n"]]);
    // The new line belongs either before or after the one that has replaced two.
    assert_conflicts("a.md", &[["a\nb\n", "c\n", "a\nnew\nb\n"]]);
    assert_conflicts("a.md", &[["a\n\nb\n\nc\n", "a\n\nc\n", "a too\n\nc\n"]]);
    let swapped = [[1, 2, 3], [2, 1, 3], [1, 3, 2]]
        .map(|[a, b, c]| format!(r#"[{{"id":{a}}},{{"id":{b}}},{{"id":{c}}}]"#));
    assert_conflicts("a.json", &[swapped.each_ref().map(String::as_str)]);
    let records = |first: &str, done: usize| -> String {
        let record = |n| format!("name {n}\nsize 1\ndone {}\n", (5..done).contains(&n));
        [first.to_owned()].into_iter().chain((0..300).map(record)).collect()
    };
    let many = [("a\n", 0), ("b\n", 0), ("a\n", 300), ("b\n", 300)].map(|it| records(it.0, it.1));
    assert_merges("a.conf", &[many.each_ref().map(String::as_str)]);
    let doses = |ticked: &[usize]| {
        let line = |day| if ticked.contains(&day) { "- [x] Pill\n" } else { "- [ ] Pill\n" };
        (0..100).map(line).collect::<String>()
    };
    let far_apart = [&[][..], &[10, 12], &[90], &[10, 12, 90]].map(doses);
    assert_merges("a.md", &[far_apart.each_ref().map(String::as_str)]);
    // The heading tells equal tasks apart.
    let day = |name, mark| format!("## {name}\n- [ ] Feed\n- [{mark}] Water\n");
    let [open, done, next] = [day("Mon", ' '), day("Mon", 'x'), day("Tue", ' ')];
    assert_merges("a.md", &[[&open, &done, &(open.clone() + &next), &(done.clone() + &next)]]);
}

#[test]
fn an_added_line_stays_under_its_parent_and_heading() {
    let merges = [
        ["- a\n", "- a\n  - 500\n", "- a\n- b\n", "- a\n  - 500\n- b\n"],
        ["- a\n", "- a\n- b\n", "- a\n\t- 500\n", "- a\n\t- 500\n- b\n"],
        ["- [ ] a\n", "- [x] a\n- b\n", "- [ ] a\n  5\n", "- [x] a\n  5\n- b\n"],
        ["# A\na\n", "# A\na\nb\n", "# A\na\n# C\nc\n", "# A\na\nb\n# C\nc\n"],
        ["# A\na\n", "# B\na\n", "# A\na\nb\n", "# B\na\nb\n"],
        ["a\n", "a\nb\n", "a\n\nc\n", "a\nb\n\nc\n"],
        ["|a|\n|-|\n", "|a|\n|-|\n|1|\n", "|a|\n|-|\n\nb\n", "|a|\n|-|\n|1|\n\nb\n"],
        ["> a\n", "> a\n> b\n", "> a\n\n> c\n", "> a\n> b\n\n> c\n"],
        ["a\n", "a\n```\nb\n```\n", "a\n```\nc\n```\n", "a\n```\nc\n```\n```\nb\n```\n"],
    ];
    assert_merges("a.MD", &merges);
    let conflicts = [
        ["- a\n- b\n", "- a\n- b\n  - 500\n", "- a\n"],
        ["- pay Ann\n", "- pay Ann\n  - 500\n", "- pay Will\n"],
        ["# A\na\nb\n", "# A\na\nb\nc\n", "# A\na\n# B\nb\n"],
        ["A\n==\na\nB\n==\nb\n", "A\n==\na\nB\n==\nb\nc\n", "A\n==\na\nb\n"],
        ["# A\na\n# B\nb\n", "# B\na\n# A\nb\n", "# A\na\n# B\nb\nc\n"],
        ["|a|b|\n|-|-|\n", "|b|a|\n|-|-|\n", "|a|b|\n|-|-|\n|1|2|\n"],
        ["a\nb\n", "```\na\nb\n```\n", "a\nc\nb\n"],
        ["```\na\n```\n", "```\na\nb\n```\n", "```\na\nc\n```\n"],
        ["a\n", "a\n[^1]: b\n", "a\n[^1]: c\n"],
    ];
    assert_conflicts("a.md", &conflicts);
}

#[test]
fn an_old_line_may_get_another_heading_or_parent() {
    let base = "Intro\n\n## Tasks\n\n- Projcet A\n  - one\n  - two\n- [ ] Call\n\n\
                The well is dry.\n\n| a | b |\n|---|---|\n| 1 | 2 |\n";
    let (title, subheading) = (("Intro", "# Farm\n\nIntro"), ("- Projcet", "### Now\n\n- Projcet"));
    let (tick, child, row) =
        (("[ ]", "[x]"), ("two\n", "two\n  - three\n"), ("2 |\n", "2 |\n| 3 | 4 |\n"));
    for (ours, theirs, can_merge) in [
        (title, tick, true),
        (title, child, true),
        (title, ("2 |\n", "2 |\n\n## Notes\n\nRain\n"), true),
        (subheading, ("dry", "full"), true),
        (subheading, ("  - two", "    - two"), true),
        (subheading, child, false),
        (("## Tasks\n\n", ""), tick, true),
        (("## Tasks\n\n", ""), child, false),
        (("## Tasks", "## Done\n\nNothing\n\n## Open"), child, true),
        (("Projcet", "Project"), child, true),
        (("| a |", "| c |"), row, true),
        (("| a | b |", "| b | a |"), row, false),
    ] {
        let [local, remote] = [ours, theirs].map(|(old, new)| base.replace(old, new));
        let both = can_merge.then(|| local.replace(theirs.0, theirs.1));
        assert_eq!(merged("a.md", [base, &local, &remote]), both, "{ours:?} {theirs:?}");
        assert_eq!(merged("a.md", [base, &remote, &local]), both, "{theirs:?} {ours:?}");
    }
    assert_conflicts("a.md", &[["a\n", "# Farm\na\n", "# Ranch\na\n"]]);
}

#[test]
fn entries_that_begin_alike_stay_apart() {
    let merges = [
        ["a\n", "a\n# L\n- b\n", "a\n# L\n- c\n", "a\n# L\n- c\n# L\n- b\n"],
        ["- a\n", "- a\n- b\n  - 5\n", "- a\n- b\n  - 7\n", "- a\n- b\n  - 7\n- b\n  - 5\n"],
    ];
    assert_merges("a.md", &merges);
    let conflicts = [
        ["- a\n", "- a\n- b\n  - 5\n", "- a\n- b\n  - 5\n  - paid\n"],
        ["- a\n-\n", "- a\n- b\n  - 5\n", "- a\n- b\n  - 7\n"],
    ];
    assert_conflicts("a.md", &conflicts);
}

#[test]
fn the_later_time_of_the_last_change_wins() {
    for (key, times, can_merge) in [
        ("updated", ["2026-01-05", "2026-01-09", "2026-02-01"], true),
        ("date modified", ["'2026-01-05 09:00'", "'2026-01-05 09:30'", "'2026-01-05 10:00'"], true),
        ("lastMod", ["", "2026-01-05T09:00+01:00", "2026-01-05T10:00+01:00"], true),
        ("updated_at", ["1767600000000", "1767600009000", "1767700000000"], true),
        ("updated", ["", "2026-01-05T09:00-05:00", "2026-01-05T10:00+01:00"], false),
        ("updated", ["", "2026-01-05T09:00-05:00", "2026-01-05T10:00-01:00"], false),
        ("updated", ["", "2026-01-05 01:00 PM", "2026-01-05 11:00 AM"], false),
        ("updated", ["01/01/2026", "01/02/2026", "02/01/2026"], false),
        ("due", ["2026-01-05", "2026-01-09", "2026-02-01"], false),
        ("next update", ["2026-01-05", "2026-01-09", "2026-02-01"], false),
    ] {
        let note = |time, body| format!("---\n# When\n{key}: {time}\nb: 1\n---\n{body}");
        let [base, early, late] = [(0, "a\nb\n"), (1, "A\nb\n"), (2, "a\nB\n")]
            .map(|(index, body)| note(times[index], body));
        let both = can_merge.then(|| note(times[2], "A\nB\n"));
        assert_eq!(merged("a.md", [&base, &early, &late]), both, "{times:?}");
        assert_eq!(merged("a.md", [&base, &late, &early]), both, "{times:?}");
    }
}

#[test]
fn similar_insertions_are_a_conflict() {
    let base = "# Stable\n\n- Hay\n";
    let long = "Comet has lost a shoe in the river field, and must rest until it is replaced\n";
    for (ours, theirs, is_similar) in [
        ("## Vett\n- Pay\n- One dose\n", "## Vet\n- Pay\n- One dose\n", true),
        ("- Call the vett\n", "- Call the vet\n", true),
        ("- Call the vet\n", "- Call the vet today\n", true),
        ("- a\n- [ ] Oats\n- b\n", "- c\n- [x] Oats\n- d\n", true),
        (long, long.replace("lost", "thrown").replace(", ", ",\n").as_str(), true),
        ("> [!tip] Wet hay\n> Dry it.\n", "> [!tip] Wet hay\n> Let it dry.\n", true),
        ("- Buy straw\n", "- Buy oats\n", false),
        ("- 10:00 fed the horses\n", "- 18:00 fed the horses\n", false),
        ("## Monday\n### Notes\nRain\n", "## Friday\n### Notes\nSun\n", false),
    ] {
        let [local, remote] = [ours, theirs].map(|added| format!("{base}\n{added}"));
        for path in ["a.md", "notes/todo"] {
            assert_eq!(merged(path, [base, &local, &remote]).is_none(), is_similar, "{ours:?}");
        }
    }
    // Insertions at different places are merged, as by git.
    let apart = [format!("{long}\n{base}"), format!("{base}\n{long}")];
    assert_merges("a.md", &[[base, &apart[0], &apart[1], &format!("{}\n{long}", apart[0])]]);
    assert_conflicts("Makefile", &[["a:\n", "a:\n\tb\n", "a:\n\tc\n"]]);
}

#[test]
fn properties_are_merged_by_their_keys() {
    let merges = [
        ["a: 1\n", "a: 1\nb: 2\n", "a: 1\nc: 3\n", "a: 1\nc: 3\nb: 2\n"],
        ["a: 1\n", "b: 2\na: 1\n", "a: 1\nb: 2\n", "b: 2\na: 1\n"],
        ["t:\n- a\n", "t:\n- a\n- b\n", "t:\n- a\nu:\n- c\n", "t:\n- a\n- b\nu:\n- c\n"],
        ["t: [a]\n", "t: [a, b, c]\n", "t: [a, c, 'd']\n", "t: [a, c, 'd', b]\n"],
        ["  a: 1\n", "  a: 1\n  b: 2\n", "  a: 3\n", "  a: 3\n  b: 2\n"],
        [
            "a: b: c\nt: [@a]\n",
            "a: b: d\nt: [@a, @b]\n",
            "a: b: c\nt: [@c, @a]\n",
            "a: b: d\nt: [@c, @a, @b]\n",
        ],
        ["t:\n", "t:\n  - a\n", "t:\n  - b\n", "t:\n  - b\n  - a\n"],
        ["s: |\n a\n b\n c\n", "s: |\n A\n b\n c\n", "s: |\n a\n b\n", "s: |\n A\n b\n"],
        [
            "m:\n  a: 1\n",
            "m:\n  a: 2 # c\n",
            "# d\nm:\n  a: 1\n  b:  3\n",
            "# d\nm:\n  a: 2 # c\n  b:  3\n",
        ],
        [
            "s: |\n  a: 1\n\n  b\n",
            "s: |\n  a: 1\n\n  c\n",
            "z: 1\ns: |\n  a: 1\n\n  b\n",
            "z: 1\ns: |\n  a: 1\n\n  c\n",
        ],
    ];
    let conflicts = [
        ["a: 1\n", "a: 1\nb: 2\n", "b: 3\na: 1\n"],
        ["a: 1\n", "a: 1\nb: 2\n", "a: 1\n\"B\": 3\n"],
        ["a: 1\n", "a: 1\nb: 2\n", "a: 1\n\"\\u0062\": 3\n"],
        ["a: 1\nt:\n- a\n", "a: 1\n", "a: 1\nt:\n- a\n- b\n"],
        ["t:\n- a\n", "t:\n  - a\n", "t:\n- a\n- b\n"],
        ["t:\n- a\n", "t: [a]\n", "t:\n- a\n- b\n"],
        ["a: &one 1\nb: 2\n", "b: 2\n", "a: &one 1\nb: *one\n"],
    ];
    assert_merges("view.base", &merges);
    assert_conflicts("view.base", &conflicts);
    let note = |properties: &str| format!("---\n{properties}---\n# Hay\n");
    for case in merges {
        assert_merges("a.md", &[case.map(note).each_ref().map(String::as_str)]);
    }
    for case in conflicts {
        assert_conflicts("a.md", &[case.map(note).each_ref().map(String::as_str)]);
    }
    let first = ["a: 1\n", "b: 2\n", "b: 2\na: 1\n"].map(note);
    assert_merges("a.md", &[["# Hay\n", first[0].as_str(), first[1].as_str(), first[2].as_str()]]);
}

#[test]
fn json_is_merged_by_members_and_ids() {
    let merges = [
        ["{}", r#"{"a":1}"#, r#"{"b":2}"#, r#"{"b":2,"a":1}"#],
        [
            r#"{ "a" : 1.0 , "b":1e3 }"#,
            r#"{ "a" : 1.0 , "b":2 }"#,
            r#"{ "a" : 1.0 , "b":1e3,"c":3 }"#,
            r#"{ "a" : 1.0 , "b":2,"c":3 }"#,
        ],
        [r#"{"a":1,"b":2}"#, r#"{"a":1}"#, r#"{"b":2}"#, "{}"],
        [r#"{"a":1}"#, "{\n  \"a\": 1\n}\n", r#"{"a":2}"#, "{\n  \"a\": 2\n}\n"],
        [r#"["a"]"#, r#"["a", "b"]"#, r#"["a", "c"]"#, r#"["a", "c", "b"]"#],
        [
            r#"[{"id":1},{"id":2}]"#,
            r#"[{"id":2},{"id":1}]"#,
            r#"[{"id":1,"a":0},{"id":2}]"#,
            r#"[{"id":2},{"id":1,"a":0}]"#,
        ],
    ];
    let conflicts = [
        [r#"{"z":0}"#, r#"{"a":1,"z":0}"#, r#"{"z":0,"\u0061":2}"#],
        [r#"{"a":{"b":1}}"#, "{}", r#"{"a":{"b":2}}"#],
        ["[]", r#"[{"id":1,"a":1}]"#, r#"[{"id":1,"a":2}]"#],
        ["{}", r#"{"a":["b"]}"#, r#"{"a":["c"]}"#],
        ["[1]", "[1,2]", "[1,3]"],
    ];
    for path in ["a.json", "drawing.excalidraw"] {
        assert_merges(path, &merges);
        assert_conflicts(path, &conflicts);
    }
    assert_conflicts("a.json", &[["{}", r#"{"a":1,}"#, r#"{"b":2}"#]]);
}

#[test]
fn json_with_comments_is_merged_if_its_data_stays_right() {
    let base = "{\n  // Font\n  \"a\": 1, /* px */\n  \"url\": \"http://x/*\\\"\",\n  \"b\": 2,\n  \
                \"c\": 3,\n  \"d\": [4,],\n}\n";
    let edited = |edits: &[(&str, &str)]| {
        edits.iter().fold(base.to_owned(), |text, (old, new)| text.replace(old, new))
    };
    let (first, twice) = (("// Font", "\"new\": 0,"), ("\"d\"", "\"new\": 0,\n  \"d\""));
    let comment_out = [("  // Font\n", "  // Font\n/*\n"), ("/* px */", ""), ("3,\n", "3,\n*/\n")];
    for (ours, theirs, can_merge) in [
        (&[("1,", "10,")][..], &[("3,", "30, // Tabs")][..], true),
        (&[("Font", "Size")], &[("  \"c\": 3,\n", "")], true),
        (&[first], &[twice], false),
        (&comment_out, &[("2,", "20,")], false),
        (&[("1,", "1")], &[("3,", "30,")], false),
    ] {
        let wanted = can_merge.then(|| edited(&[ours, theirs].concat()));
        for path in ["settings.json", "a.jsonc"] {
            assert_eq!(merged(path, [base, &edited(ours), &edited(theirs)]), wanted, "{ours:?}");
        }
    }
}

#[test]
fn empty_files_line_endings_and_window_states_make_no_conflict() {
    let merges = [
        ["a\nb\n", "", "a\nnew\nb\n", "a\nnew\nb\n"],
        ["a\nb\n", "c\nb\n", "\n", "c\nb\n"],
        ["a\r\nb\r\n", "a\nb\n", "a\r\nc\r\nd\r\n", "a\nc\nd\n"],
        ["a\nb\n", "c\nb\n", "\u{feff}a\r\nb\r\n", "\u{feff}c\r\nb\r\n"],
        ["a\r\nb", "A\r\nb", "a\r\nb\r\nc", "A\r\nb\r\nc"],
        ["a\r\nb\nc\r\n", "A\r\nb\nc\r\n", "a\r\nb\nc\r\nd\n", "A\r\nb\nc\r\nd\n"],
    ];
    for path in ["a.md", "a.py"] {
        assert_merges(path, &merges);
    }
    let without_base = |path, local: &[u8], remote: &[u8]| merge(path, None, local, remote);
    assert_eq!(without_base("a.png", b"\xff\0", b"").unwrap(), b"\xff\0");
    assert_eq!(without_base("a.txt", b"\xe4\r\n", b"\xe4\n").unwrap(), b"\xe4\n");
    assert_eq!(without_base("v/.obsidian/workspace.json", b"1", b"2").unwrap(), b"1");
    for path in ["a.md", "workspace.json", ".obsidian/workspaces.json"] {
        assert_eq!(without_base(path, b"1", b"2"), None, "{path}");
    }
    assert!(is_conversion(b"\xe4\n", Digest::of(b"\xe4\r\n")));
    assert!(!is_conversion(b"\0\n", Digest::of(b"\0\r\n")));
}

#[test]
fn deep_and_long_files_need_no_large_stack() {
    let nested =
        |depth, inner: &str| format!("{}{inner}{}", "{\"a\":".repeat(depth), "}".repeat(depth));
    for (depth, can_merge) in [(20, true), (20_000, false)] {
        let versions = ["{}", r#"{"b":1}"#, r#"{"c":1}"#].map(|inner| nested(depth, inner));
        assert_eq!(merged("a.json", versions.each_ref().map(String::as_str)).is_some(), can_merge);
    }
    let deep = (0..1_000).map(|depth| " ".repeat(depth) + "- a\n").collect::<Vec<_>>().concat();
    for base in [deep, "- a\n\n".repeat(20_000)] {
        let [local, remote, both] =
            [format!("b\n\n{base}"), format!("{base}# C\n"), format!("b\n\n{base}# C\n")];
        assert!(merged("a.md", [&base, &local, &remote].map(String::as_str)) == Some(both));
    }
}

/// A base of up to 25 edits, and two sides with one or two further edits each.
fn generate(seed: usize, edit: fn(&mut Author, &str) -> String) -> [String; 3] {
    let mut author = Author::new(seed as u64);
    let mut edited = |text: &str, most: usize| {
        let count = author.random.usize(1..=most);
        (0..count).fold(text.to_owned(), |text, _| edit(&mut author, &text))
    };
    let base = edited("", 25);
    let (local, remote) = (edited(&base, 2), edited(&base, 2));
    [base, local, remote]
}

/// Checks the merges of generated versions, and that at least this share of them is no conflict.
fn check_merges(
    path: &str,
    edit: fn(&mut Author, &str) -> String,
    percent: usize,
    check: impl Fn([&str; 3], &str),
) {
    let mut merges = 0;
    for seed in 0..CASES {
        let versions = generate(seed, edit);
        let versions @ [_, local, remote] = versions.each_ref().map(String::as_str);
        let Some(result) = merged(path, versions) else { continue };
        merges += 1;
        if local.trim().is_empty() || remote.trim().is_empty() {
            continue;
        }
        assert_eq!(tokens(&result), expected(&versions.map(tokens)), "{versions:?} {result:?}");
        check(versions, &result);
        let [base, local, remote] = versions.map(|text| text.replace('\n', "\r\n"));
        let with_crlf = merged(path, [&base, &local, &remote].map(String::as_str));
        assert_eq!(with_crlf, Some(result.replace('\n', "\r\n")), "{versions:?}");
        let converted = merged(path, [base.as_str(), versions[1], remote.as_str()]);
        assert_eq!(converted, Some(result), "{versions:?}");
    }
    println!("{path}: {merges} of {CASES} pairs of concurrent edits are merged");
    assert!(100 * merges >= percent * CASES, "only {merges} of {CASES} are merged");
}

#[test]
fn a_long_text_is_merged_unless_most_of_its_lines_repeat_and_have_moved() {
    let lines: Vec<_> = (0..8_000).map(|number| format!("line {number}\n")).collect();
    let framed = |body: &str, last| format!("{body}a\nb\nc\nd\n{last}\n");
    let [base, remote] = ["old", "new"].map(|last| framed(&lines.concat(), last));
    let moved = [&lines[1_000..], &lines[..1_000]].concat().concat();
    let reversed: String = lines.iter().rev().map(String::as_str).collect();
    for body in [moved, reversed.clone(), lines.concat().replace("line", "row")] {
        assert_merges("a.txt", &[[&base, &framed(&body, "old"), &remote, &framed(&body, "new")]]);
    }
    let [base, remote] = ["old", "new"].map(|last| framed(&lines.concat().repeat(3), last));
    assert_conflicts("a.txt", &[[&base, &framed(&reversed.repeat(3), "old"), &remote]]);
}

#[test]
fn merged_notes_have_every_edit_in_its_place() {
    // Two edits of a list in brackets result in a third line.
    let lines = |text: &str| -> BTreeSet<String> {
        let lines = text.lines().filter(|line| !tokens(line).is_empty() && !line.contains(": ["));
        lines.map(str::to_owned).collect()
    };
    check_merges("a.md", markdown::edit, 70, |versions, result| {
        assert_eq!(lines(result), expected(&versions.map(lines)), "{versions:?} {result:?}");
        let ([base, local, remote], found) =
            (versions.map(markdown::places), markdown::places(result));
        for (token, place) in local.iter().chain(&remote).filter(|(it, _)| !base.contains_key(*it))
        {
            assert_eq!(found.get(token), Some(place), "{token}: {versions:?} {result:?}");
        }
    });
}

#[test]
fn merged_canvases_are_valid_and_have_every_edit() {
    check_merges("a.canvas", canvas::edit, 80, |versions, result| {
        let facts = expected(&versions.map(canvas::facts));
        assert_eq!(canvas::facts(result), facts, "{versions:?} {result:?}");
    });
}
