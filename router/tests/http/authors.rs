//! Differences and restores of one key's changes. The model covers their combinations.

use serde_json::{Value, json};

use crate::child_keys;
use crate::mcp::answer_of;
use crate::scopes::add_key;
use crate::support::{ADMIN, Client, Router, WILL, send, succeed};

/// A router, and clients with the owner's key and with a key whose label is `Anna`.
async fn with_anna() -> (Router, Client, Client) {
    let (router, will) = Router::with_client(WILL).await;
    let (anna, _) = add_key(&router, json!([{"p": "index"}])).await;
    (router, will, anna)
}

#[tokio::test]
async fn an_undo_keeps_and_lists_the_work_of_others() {
    let (router, will) = Router::with_client(WILL).await;
    let (anna, id) = add_key(&router, json!([{"p": "index"}])).await;
    for name in ["between", "deleted", "later", "reused"] {
        succeed(&will, &format!("PUT write/{name} old")).await;
    }
    for (client, request) in [
        (&anna, "PUT write/between anna"),
        (&will, "PUT write/between will"),
        (&anna, "DELETE delete/between"),
        (&anna, "PUT write/created anna"),
        (&anna, "DELETE delete/deleted"),
        (&anna, "PUT write/later anna"),
        (&will, "PUT write/later will"),
        (&will, "PUT write/own will"),
        (&anna, "POST move?from=reused&to=moved"),
        (&will, "PUT write/reused will"),
    ] {
        succeed(client, request).await;
    }
    let recent = answer_of(&will, "recent_changes", json!({"pattern": "created"})).await;
    assert_eq!(recent["results"][0]["key_label"], "Anna");
    succeed(&router.client(ADMIN), &format!("DELETE admin/tenants/will/keys/{id}")).await;
    let diff = succeed(&will, &format!("GET diff?at=4&by={id}")).await.json();
    let report = succeed(&will, "POST restore/*?recursive=true&at=4&by=Anna").await.json();
    let texts = succeed(&will, "GET list").await;
    assert_eq!(texts.text().lines().count(), 6, "the undo has lost a scroll: {}", texts.text());
    for (name, text) in [("between", "will"), ("deleted", "old"), ("later", "will")] {
        let found = send(&will, &format!("GET read/{name}")).await;
        assert_eq!(found.text(), text, "the undo has changed the work of others");
    }
    let reasons = |list: &Value, member: &str| -> Vec<_> {
        let kept = list.as_array().unwrap().iter().filter(|it| !it[member].is_null());
        kept.map(|it| json!([it["coordinate"], it[member]])).collect()
    };
    let expected = [
        json!(["between", "changed-between"]),
        json!(["later", "changed-later"]),
        json!(["moved", "moved-here"]),
        json!(["reused", "changed-later"]),
    ];
    assert_eq!(reasons(&diff["results"], "kept"), expected);
    assert_eq!(reasons(&report["kept"]["scrolls"], "reason"), expected);
}

#[tokio::test]
async fn an_undo_can_be_extended_and_repeated() {
    let (_router, will, anna) = with_anna().await;
    for (client, text) in [(&will, "one"), (&anna, "two"), (&anna, "three")] {
        succeed(client, &format!("PUT write/a {text}")).await;
    }
    for (at, scrolls, text) in [(2, 1, "two"), (0, 1, "one"), (0, 0, "one")] {
        let undo = json!({"pattern": "*", "at": at, "by": "Anna"});
        let report = answer_of(&will, "restore_scrolls", undo).await;
        assert!(report["scrolls"] == scrolls && report["kept"].is_null(), "{report}");
        send(&will, "GET read/a").await.is(200, text);
    }
}

#[tokio::test]
async fn an_agent_sees_the_first_100_missed_scrolls() {
    let (_router, will, anna) = with_anna().await;
    for number in 0..=100 {
        succeed(&will, &format!("PUT write/n{number} hay")).await;
        succeed(&anna, &format!("POST touch/n{number}?ttl_s=3600")).await;
    }
    let undo = json!({"pattern": "*", "at": 0, "by": "Anna"});
    let report = answer_of(&will, "restore_scrolls", undo).await;
    assert_eq!(report["missed"].as_array().map(Vec::len), Some(100), "{report}");
}

#[tokio::test]
async fn an_author_is_never_ignored() {
    let (router, will) = Router::with_client(WILL).await;
    add_key(&router, json!([{"p": "index"}])).await;
    succeed(&will, "PUT write/a hay").await;
    for query in ["recursive=true&by=", "recursive=true&by=Ana", "by=Anna"] {
        assert_eq!(send(&will, &format!("POST restore/a?at=0&{query}")).await.status, 400);
    }
    send(&will, "GET read/a").await.is(200, "hay");
}

#[tokio::test]
async fn an_undo_never_leaves_two_copies_of_a_moved_note() {
    let (router, will, anna) = with_anna().await;
    // With an exclusion, an edited scroll may not move back.
    router
        .patch_tenant("will", json!({"embeddings_exclude": [{"in": "diary/"}]}))
        .await
        .with_status(200);
    for (client, request) in [
        (&will, "PUT write/notes/edited old"),
        (&will, "PUT write/notes/outside old"),
        (&anna, "POST move?from=notes/edited&to=notes/new"),
        (&anna, "POST move?from=notes/outside&to=archive"),
        (&will, "PUT write/notes/new will"),
    ] {
        succeed(client, request).await;
    }
    let report = succeed(&will, "POST restore/notes/?recursive=true&at=2&by=Anna").await.json();
    assert_eq!(report["scrolls"], 0, "the undo has duplicated a scroll: {report}");
    assert_eq!(report["kept"]["total"], 3, "{report}");
    succeed(&will, "POST restore/*?recursive=true&at=2&by=Anna").await;
    for (name, status) in [("notes/edited", 404), ("notes/outside", 200), ("archive", 404)] {
        assert_eq!(send(&will, &format!("GET read/{name}")).await.status, status, "{name}");
    }
    send(&will, "GET read/notes/new").await.is(200, "will");
}

#[tokio::test]
async fn a_shorter_undo_leaves_a_note_that_a_longer_one_has_moved_back() {
    for last in ["", "PUT write/c will", "DELETE delete/c"] {
        let (_router, will, anna) = with_anna().await;
        succeed(&will, "PUT write/a old").await;
        succeed(&anna, "POST move?from=a&to=b").await;
        succeed(&anna, "POST move?from=b&to=c").await;
        if !last.is_empty() {
            succeed(if last.starts_with("PUT") { &will } else { &anna }, last).await;
        }
        for at in [1, 3, 5] {
            succeed(&will, &format!("POST restore/*?recursive=true&at={at}&by=Anna")).await;
            let notes = notes(&will).await;
            assert!(notes.len() == 1 && notes[0][0] == "a", "{last}, at {at}: {notes:?}");
        }
    }
}

#[tokio::test]
async fn an_undo_need_not_select_the_path_at_which_a_moved_note_was_deleted() {
    let (_router, will, anna) = with_anna().await;
    succeed(&will, "PUT write/notes/plan old").await;
    succeed(&anna, "POST move?from=notes/plan&to=trash/plan").await;
    succeed(&anna, "DELETE delete/trash/plan").await;
    succeed(&will, "POST restore/notes/?recursive=true&at=1&by=Anna").await;
    send(&will, "GET read/notes/plan").await.is(200, "old");
}

#[tokio::test]
async fn an_undo_finds_a_note_under_its_current_name() {
    let (_router, will, anna) = with_anna().await;
    for (client, request) in [
        (&will, "PUT write/inbox/plan one"),
        (&anna, "PUT write/inbox/plan two"),
        (&anna, "PUT write/inbox/plan three"),
        (&anna, "PUT write/inbox/created anna"),
        (&will, "POST move?from=inbox/&to=drafts/"),
        (&will, "POST move?from=drafts/&to=projects/"),
    ] {
        succeed(client, request).await;
    }
    for (at, scrolls, text) in [(2, 1, "two"), (1, 1, "one"), (1, 0, "one")] {
        let undo = format!("POST restore/*?recursive=true&at={at}&by=Anna");
        let report = succeed(&will, &undo).await.json();
        let found = send(&will, "GET read/projects/plan").await;
        assert_eq!(found.text(), text, "the undo has missed a moved note: {report}");
        let kept = &report["kept"];
        assert!(report["scrolls"] == scrolls && kept["total"] == 1, "{report}");
        assert_eq!(kept["scrolls"][0]["coordinate"], "projects/created");
    }
    succeed(&will, "POST move?from=projects/&to=done/").await;
    succeed(&will, "DELETE history/done/plan").await;
    assert_eq!(send(&will, "GET read/inbox/plan?at=1").await.status, 410);
}

#[tokio::test]
async fn an_undo_merges_with_edits_of_other_lines_exactly_once() {
    let (router, will, anna) = with_anna().await;
    let (bob, _) = child_keys::create(&router, &will, json!({"label": "bob"})).await;
    let note = |[budget, idea, day]: [&str; 3]| format!("Budget: {budget}\n\n{idea}\n\n- {day}\n");
    for (client, lines) in [
        (&will, ["400", "None", "Monday"]),
        (&anna, ["900", "None", "Monday"]),
        (&will, ["900", "None", "Tuesday"]),
        (&anna, ["950", "None", "Tuesday"]),
        (&bob, ["950", "Goats", "Tuesday"]),
    ] {
        succeed(client, &format!("PUT write/a.md {}", note(lines))).await;
    }
    let diff = succeed(&will, "GET diff?at=1&by=Anna").await.json();
    assert!(diff["results"][0]["after"]["revision"] == 4 && diff["results"][0]["kept"].is_null());
    for (query, scrolls, lines) in [
        ("at=1&by=Anna&dry_run=true", 1, ["950", "Goats", "Tuesday"]),
        ("at=3&by=Anna", 1, ["900", "Goats", "Tuesday"]),
        ("at=5&operation=true", 1, ["950", "Goats", "Tuesday"]),
        ("at=1&by=Anna", 1, ["400", "Goats", "Tuesday"]),
        ("at=1&by=Anna", 0, ["400", "Goats", "Tuesday"]),
        ("at=1&by=bob", 1, ["400", "None", "Tuesday"]),
    ] {
        let report = succeed(&will, &format!("POST restore/*?recursive=true&{query}")).await.json();
        let found = send(&will, "GET read/a.md").await;
        assert_eq!(found.text(), note(lines), "a wrong merge after {query}");
        assert!(report["scrolls"] == scrolls && report["kept"].is_null(), "{query}: {report}");
    }
}

#[tokio::test]
async fn a_merged_note_moves_back_without_a_second_copy() {
    let (_router, will, anna) = with_anna().await;
    // Each note fills a step, so the undo plans the move's target after it has written the source.
    let filler = "hay".repeat(80_000);
    for (client, top) in [(&will, "old\n\nmine"), (&anna, "new\n\nmine"), (&will, "new\n\nours")] {
        for name in ["a", "b", "c", "d", "e", "f"] {
            succeed(client, &format!("PUT write/notes/{name}.md {top}\n\n{filler}")).await;
        }
    }
    succeed(&anna, "POST move?from=notes/&to=old/").await;
    let report = succeed(&will, "POST restore/*?recursive=true&at=6&by=Anna").await.json();
    let left = succeed(&will, "GET list/old/").await;
    assert_eq!(left.text(), "", "the undo has duplicated a scroll: {report}");
    assert!(
        succeed(&will, "GET read/notes/a.md").await.text() == format!("old\n\nours\n\n{filler}")
    );
}

#[tokio::test]
async fn an_undo_merges_nothing_into_another_note() {
    let (_router, will, anna) = with_anna().await;
    succeed(&will, "PUT write/a.md one\ntwo\n").await;
    succeed(&anna, "PUT write/a.md one\n").await;
    succeed(&will, "DELETE delete/a.md").await;
    succeed(&will, "PUT write/a.md zero\none\n").await;
    let report = succeed(&will, "POST restore/*?recursive=true&at=1&by=Anna").await.json();
    assert_eq!(report["kept"]["total"], 1);
}

#[tokio::test]
async fn a_merge_spares_what_the_owner_has_written_again() {
    let (router, will, anna) = with_anna().await;
    let (bob, _) = child_keys::create(&router, &will, json!({"label": "bob"})).await;
    let undo = |by| format!("POST restore/*?recursive=true&at=2&by={by}");
    for (client, request) in [
        (&will, "PUT write/a.md a\nb\nc\nd\n"),
        (&will, "PUT write/price.md a\nprice: 5\nc\n"),
        (&anna, "PUT write/price.md a\nc\n"),
        (&will, "PUT write/price.md a\nprice: 6\nc\n"),
        (&anna, "PUT write/a.md a1\nb\nc\nd\n"),
        (&bob, "PUT write/a.md a1\nb1\nc\nd\n"),
        (&anna, "PUT write/a.md a1\nb1\nc1\nd\n"),
        (&will, "PUT write/a.md a1\nb1\nc1\nd1\n"),
        (&will, undo("bob").as_str()),
        (&will, "PUT write/a.md a1\nb1\nc1\nd1\n"),
    ] {
        succeed(client, request).await;
    }
    let report = succeed(&will, &undo("Anna")).await.json();
    send(&will, "GET read/a.md").await.is(200, "a\nb1\nc\nd1\n");
    send(&will, "GET read/price.md").await.is(200, "a\nprice: 6\nc\n");
    assert_eq!(report["kept"]["scrolls"][0]["coordinate"], "price.md", "{report}");
}

#[tokio::test]
async fn an_undo_removes_a_deadline_even_if_it_cannot_merge() {
    let (_router, will, anna) = with_anna().await;
    let long = "hay ".repeat(80_000);
    for (name, old, new) in [("short", "old", "new"), ("long", long.as_str(), long.as_str())] {
        let at = succeed(&will, &format!("PUT write/{name} {old}")).await;
        succeed(&anna, &format!("PUT write/{name}?ttl_s=3600 {new}")).await;
        succeed(&will, &format!("POST insert?c={name} er")).await;
        let at = at.header("x-ranch-revision");
        succeed(&will, &format!("POST restore/{name}?recursive=true&at={at}&by=Anna")).await;
        let found = succeed(&will, &format!("GET read/{name}")).await;
        assert!(!found.headers.contains_key("x-ranch-ttl"), "the key's deadline remains: {name}");
        assert!(found.text() == format!("{new}er"), "{name}");
    }
}

/// The paths and texts of all notes.
async fn notes(client: &Client) -> Vec<[String; 2]> {
    let mut notes = Vec::new();
    for path in succeed(client, "GET list").await.text().lines() {
        let path = path.split(':').next().unwrap();
        let text = succeed(client, &format!("GET read/{path}")).await.text().to_owned();
        notes.push([path.to_owned(), text]);
    }
    notes
}

#[tokio::test]
async fn an_edited_note_moves_back_with_its_edit_and_its_links() {
    // The undo visits the new folder before or after the old one. Each note fills a step.
    for (to, filler) in [("a/old", 0), ("a/old", 80_000), ("z/old", 80_000)] {
        let (_router, will, anna) = with_anna().await;
        let filler = "hay".repeat(filler);
        let plan = |up: &str, folder: &str| {
            let new = format!("[x]({up}todo.md), [[{folder}/seeds]], [y](seeds.md)");
            format!("See [home]({up}index.md) first.\n\n{new}\n\n{filler}")
        };
        for (client, request) in [
            (&will, "PUT write/index.md [plan](farm/plan.md)".to_owned()),
            (&will, format!("PUT write/farm/plan.md See [home](../index.md).\n\n{filler}")),
            (&will, format!("PUT write/farm/seeds.md Oats{filler}")),
            (&anna, format!("POST move?from=farm/&to={to}/&update_links=true")),
            (&will, format!("PUT write/{to}/plan.md {}", plan("../../", to))),
            (&will, format!("PUT write/{to}/new.md Mine")),
            (&will, format!("PUT write/index.md The [plan]({to}/plan.md)")),
        ] {
            succeed(client, &request).await;
        }
        let (edited, mut reports) = (notes(&will).await, Vec::new());
        let mut expected = [
            ["farm/plan.md".to_owned(), plan("../", "farm")],
            ["farm/seeds.md".to_owned(), format!("Oats{filler}")],
            ["index.md".to_owned(), "The [plan](farm/plan.md)".to_owned()],
            [format!("{to}/new.md"), "Mine".to_owned()],
        ];
        expected.sort();
        for (query, scrolls) in [("&dry_run=true", 5), ("", 5), ("", 0)] {
            let undo = format!("POST restore/*?recursive=true&at=3&by=Anna{query}");
            let report = succeed(&will, &undo).await.json();
            assert!(report["scrolls"] == scrolls && report["kept"].is_null(), "{report}");
            reports.push(report);
        }
        assert!(
            notes(&will).await == expected,
            "{to}: {:.999}",
            json!(notes(&will).await).to_string()
        );
        let at = &reports[1]["undo_at"];
        succeed(&will, &format!("POST restore/*?recursive=true&at={at}&operation=true")).await;
        assert!(notes(&will).await == edited, "the undo cannot be undone");
        succeed(&will, "POST restore/*?recursive=true&at=3&by=Anna").await;
        assert!(notes(&will).await == expected, "the undo cannot be repeated");
    }
}

#[tokio::test]
async fn a_note_returns_from_several_moves_and_keeps_its_authors() {
    let (router, will, anna) = with_anna().await;
    let (bob, _) = child_keys::create(&router, &will, json!({"label": "bob"})).await;
    for (client, request) in [
        (&will, "PUT write/a.md one\n\ntwo\n\nthree\n"),
        (&will, "PUT write/other.md old"),
        (&anna, "PUT write/a.md anna\n\ntwo\n\nthree\n"),
        (&anna, "POST move?from=a.md&to=b.md"),
        (&bob, "PUT write/b.md anna\n\nbob\n\nthree\n"),
        (&anna, "POST move?from=b.md&to=c.md"),
        (&will, "POST insert?c=c.md \nwill\n"),
        (&anna, "PUT write/c.md anna\n\nbob\n\nanna\n\nwill\n"),
        (&anna, "POST move?from=other.md&to=conflict.md"),
        (&anna, "PUT write/conflict.md anna"),
        (&will, "PUT write/conflict.md will"),
    ] {
        succeed(client, request).await;
    }
    for (query, scrolls, kept, [name, text]) in [
        ("c.md?by=Anna&dry_run=true", 1, 1, ["c.md", "anna\n\nbob\n\nanna\n\nwill\n"]),
        // Each undo goes back to the previous address at which the note was edited.
        ("*?by=Anna", 4, 3, ["b.md", "anna\n\nbob\n\nthree\n\nwill\n"]),
        ("*?by=Anna", 2, 1, ["a.md", "one\n\nbob\n\nthree\n\nwill\n"]),
        ("*?by=Anna", 0, 1, ["other.md", "will"]),
        ("*?by=bob", 1, 0, ["a.md", "one\n\ntwo\n\nthree\n\nwill\n"]),
    ] {
        let report =
            succeed(&will, &format!("POST restore/{query}&recursive=true&at=2")).await.json();
        let total = report["kept"]["total"].as_u64().unwrap_or(0);
        assert!(report["scrolls"] == scrolls && total == kept, "{query}: {report}");
        send(&will, &format!("GET read/{name}")).await.is(200, text);
        assert_eq!(notes(&will).await.len(), 2);
    }
    succeed(&anna, "POST move?from=a.md&to=d.md").await;
    succeed(&will, "POST restore/*?by=Anna&recursive=true&at=2").await;
    assert_eq!(notes(&will).await.len(), 2, "the undo has duplicated a scroll");
    succeed(&will, "DELETE history/other.md").await;
    assert_eq!(send(&will, "GET read/conflict.md?at=14").await.status, 410);
}
