//! Moves that update links, their undoing, and backlinks.

use std::collections::BTreeMap;

use http::Method;
use ranch_router::Options;
use serde_json::{Value, json};

use crate::support::client::Reply;
use crate::support::{ADMIN, Client, Fault, READER, Router, TINY, Trigger, WILL};

const BUSY: [(&str, &str); 3] = [("a", "1"), ("a", "2"), ("a", "3")];
const MOVE: &str = "/api/v2/move?from=p/Plan.md&to=old/Goals.md&update_links=true";
const BEFORE: [(&str, &str); 4] = [
    ("Home.md", "[[Plan#a|b]] [all](p/Plan.md) `[[Plan]]`"),
    ("build.sh", "[[Plan]]"),
    ("p/Hay.md", "No links."),
    ("p/Plan.md", "[hay](Hay.md)"),
];
const AFTER: [(&str, &str); 4] = [
    ("Home.md", "[[Goals#a|b]] [all](old/Goals.md) `[[Plan]]`"),
    ("build.sh", "[[Plan]]"),
    ("old/Goals.md", "[hay](../p/Hay.md)"),
    ("p/Hay.md", "No links."),
];

/// A router with [`BEFORE`] at revisions 1 to 4.
async fn filled() -> (Router, Client) {
    let (router, client) = Router::with_client(WILL).await;
    write(&client, BEFORE).await;
    (router, client)
}

async fn write<C: Into<Value>>(client: &Client, notes: impl IntoIterator<Item = (C, &str)>) {
    let op = |c: Value, text| json!({"op": "write", "p": "index", "c": c, "text": text});
    let ops: Vec<_> = notes.into_iter().map(|(c, text)| op(c.into(), text)).collect();
    ok(&client.post("/api/v2/batch", json!({ "ops": ops }).to_string()).await);
}

/// Lets another client write one of these notes before each of the next attempts to edit links.
fn write_before_edits(router: &Router, notes: &[(&'static str, &str)]) {
    router.shards.script.lock().clear();
    for &(path, text) in notes {
        router.shards.fail_at(Trigger::PlannedMove, &[Fault::Write(path, text.to_owned().leak())]);
    }
}

#[track_caller]
fn ok(reply: &Reply) -> Value {
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}

async fn notes(client: &Client) -> BTreeMap<String, String> {
    let all = ok(&client.get("/api/v2/json-export").await);
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    all.as_array().unwrap().iter().map(|it| (text(&it["coord"]), text(&it["scroll"]))).collect()
}

/// The addresses of the notes that link to a scroll, with spaces between them.
async fn backlinks(client: &Client, c: &str) -> String {
    let found = ok(&client.get(&format!("/api/v2/backlinks?c={c}")).await);
    let results = found["results"].as_array().unwrap().iter();
    results.map(|it| it["coordinate"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

fn map(notes: &[(&str, &str)]) -> BTreeMap<String, String> {
    notes.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect()
}

#[tokio::test]
async fn a_dry_run_shows_the_links_that_the_move_changes() {
    let (_router, client) = filled().await;
    let link = |c, old, new| json!({"coordinate": c, "c": c, "old": old, "new": new});
    let changes = [
        link("Home.md", "Plan", "Goals"),
        link("Home.md", "p/Plan.md", "old/Goals.md"),
        link("p/Plan.md", "Hay.md", "../p/Hay.md"),
    ];
    let planned = ok(&client.post(&format!("{MOVE}&dry_run=true"), "").await);
    assert_eq!(planned["links"], json!({"updated": 3, "notes": 2, "changes": changes}));
    assert_eq!(notes(&client).await, map(&BEFORE));

    ok(&client
        .post("/api/v2/batch", r#"{"ops":[{"op":"touch","p":"index","c":"Home.md","ttl_s":900}]}"#)
        .await);
    let done = ok(&client.post(MOVE, "").await);
    assert_eq!(done["links"], json!({"updated": 3, "notes": 2, "changes": []}));
    assert_eq!(
        (&done["scrolls"], &done["undo_at"], &done["revision"]),
        (&json!(1), &json!(4), &json!(8))
    );
    assert_eq!(notes(&client).await, map(&AFTER));
    assert_ne!(client.get("/api/v2/read/Home.md").await.header("x-ranch-ttl"), "");
    let history = ok(&client.get("/api/v2/history/old/Goals.md").await);
    assert_eq!(history["results"][2]["c"], "p/Plan.md");
    let deleted = client.with("accept", "application/json").get("/api/v2/list?deleted=true").await;
    assert_eq!(ok(&deleted)["results"][0]["cause"], "move");
}

#[tokio::test]
async fn undoing_a_move_keeps_later_changes_or_changes_nothing() {
    let (_router, client) = filled().await;
    let undo = async |done: Value| {
        let query = format!("recursive=true&at={}&until={}", done["undo_at"], done["revision"]);
        client.post(&format!("/api/v2/restore/*?{query}"), "").await
    };
    let done = ok(&client.post(MOVE, "").await);
    write(&client, [("Later.md", "new"), ("p/Hay.md", "edited")]).await;
    ok(&client
        .post("/api/v2/batch", r#"{"ops":[{"op":"delete","p":"index","c":"build.sh"}]}"#)
        .await);
    assert_eq!(ok(&undo(done).await)["scrolls"], 3);
    let expected = [BEFORE[0], BEFORE[3], ("Later.md", "new"), ("p/Hay.md", "edited")];
    assert_eq!(notes(&client).await, map(&expected));

    let done = ok(&client.post(MOVE, "").await);
    write(&client, [("old/Goals.md", "edited")]).await;
    let before = notes(&client).await;
    undo(done).await.says(409, "old/Goals.md");
    assert_eq!(notes(&client).await, before);
    // A note that has moved on is not at either address.
    let request = "/api/v2/move?from=Later.md&to=Soon.md&update_links=true";
    let done = ok(&client.post(request, "").await);
    ok(&client.post("/api/v2/move?from=Soon.md&to=x/Soon.md", "").await);
    undo(done).await.says(409, "Soon.md");
    let done = ok(&client.post(&request.replace("Later", "x/Soon"), "").await);
    assert_eq!(ok(&undo(done.clone()).await)["scrolls"], 2);
    assert_eq!(ok(&undo(done).await)["scrolls"], 0);
    for request in
        ["Home.md?at=1&until=2", "*?recursive=true&at=5&until=2", "*?recursive=true&at=1&until="]
    {
        client.post(&format!("/api/v2/restore/{request}"), "").await.says(400, "until");
    }
}

#[tokio::test]
async fn a_repeated_restore_gets_its_first_response_although_at_has_passed_until() {
    let (_router, client) = filled().await;
    let keyed = client.with("idempotency-key", "restore");
    // An age moves on. This one means revision 4 at first.
    let request = "/api/v2/restore/*?recursive=true&at=0s&until=4";
    let first = ok(&keyed.post(request, "").await);
    write(&client, [("Later.md", "new")]).await;
    assert_eq!(ok(&keyed.post(request, "").await), first);
    client.post(request, "").await.says(400, "until");
}

#[tokio::test]
async fn a_scroll_that_was_deleted_after_until_makes_a_pattern_ambiguous() {
    let (_router, client) = filled().await;
    write(&client, [("2.1/a", "path"), ("2.1.1/1.1.1/1.1.1", "coordinate")]).await;
    let delete = r#"{"ops":[{"op":"delete","p":"index","c":"2.1/a"}]}"#;
    ok(&client.post("/api/v2/batch", delete).await);
    for period in ["at=5", "at=5&until=6"] {
        let request = format!("/api/v2/restore/2.1?recursive=true&{period}");
        client.post(&request, "").await.says(409, "./2.1");
    }
}

#[tokio::test]
async fn a_retry_applies_once_whichever_reply_is_lost() {
    for lost in 0..8 {
        let (router, client) = filled().await;
        let client = client.with("idempotency-key", "move");
        router.learn_leaders().await;
        router.shards.fail_next(&[vec![Fault::None; lost], vec![Fault::LostAnswer]].concat());
        let first = ok(&client.post(MOVE, "").await);
        assert_eq!(ok(&client.post(MOVE, "").await), first);
        assert_eq!((&first["revision"], notes(&client).await), (&json!(8), map(&AFTER)));
        let plain = MOVE.replace("&update_links=true", "");
        assert_eq!(client.post(&plain, "").await.status, 422);
    }
}

#[tokio::test]
async fn concurrent_changes_are_neither_lost_nor_missed() {
    let appended = format!("{} [[Plan]]", BEFORE[0].1);
    let with_appended = format!("{} [[Goals]]", AFTER[0].1);
    let changes = [
        ("Home.md", "First, [[Plan]].", "Home.md", "First, [[Goals]]."),
        ("Home.md", &appended, "Home.md", &with_appended),
        ("New.md", "[[Plan]]", "New.md", "[[Goals]]"),
        ("p/Plan.md", "[a](../Home.md) [[Plan]]", "old/Goals.md", "[a](../Home.md) [[Goals]]"),
        ("Goals.md", "A namesake.", "Home.md", "[[old/Goals#a|b]] [all](old/Goals.md) `[[Plan]]`"),
    ];
    for (path, text, checked, expected) in changes {
        // After three other writes, the shard accepts edits although the tenant has changed.
        for earlier in [&[][..], &BUSY] {
            let (router, client) = filled().await;
            write_before_edits(&router, &[earlier, &[(path, text)]].concat());
            assert_eq!(ok(&client.post(MOVE, "").await)["links"]["warning"], Value::Null);
            assert_eq!(notes(&client).await[checked], expected, "{earlier:?}");
        }
    }
}

#[tokio::test]
async fn a_late_link_that_cannot_be_updated_is_reported() {
    let (router, client) = filled().await;
    let scope = json!([{"in": "p/"}, {"in": "old/"}, {"in": "Home.md"}, {"in": "*", "role": "ro"}]);
    let (scoped, _) = crate::scopes::add_key(&router, scope).await;
    write_before_edits(&router, &[&BUSY[..], &[("New.md", "[[Plan]]")]].concat());
    let report = ok(&scoped.post(MOVE, "").await);
    assert!(report["links"]["warning"].as_str().unwrap().ends_with("in New.md"), "{report}");
    assert_eq!(notes(&client).await["New.md"], "[[Plan]]");
}

#[tokio::test]
async fn notes_that_keep_growing_or_being_replaced_do_not_stop_the_move() {
    let (router, client) = filled().await;
    let texts: Vec<_> = (0..20).map(|count| format!("{}[[Plan]]", "x".repeat(count))).collect();
    let writes: Vec<_> = texts.iter().map(|text| ("Home.md", text.as_str())).collect();
    write_before_edits(&router, &writes);
    let report = ok(&client.post(MOVE, "").await);
    assert_eq!(report["links"], json!({"updated": 2, "notes": 2, "changes": []}));
    assert_eq!(notes(&client).await["Home.md"].trim_start_matches('x'), "[[Goals]]");

    let (router, client) = filled().await;
    let texts: Vec<_> = (1..20).map(|count| format!("[[Plan]]{}", "x".repeat(count))).collect();
    let writes: Vec<_> = texts.iter().map(|text| ("Home.md", text.as_str())).collect();
    write_before_edits(&router, &writes);
    ok(&client.post(MOVE, "").await);
    assert_eq!(notes(&client).await["Home.md"], "[[Goals]]xxxx");
}

#[tokio::test]
async fn a_link_that_is_written_while_long_texts_are_copied_is_updated() {
    let (router, client) = filled().await;
    // More than one job copies.
    let text = "hay ".repeat(5_000_000);
    assert_eq!(client.post("/api/v2/write/p/Plan.md", text).await.status, 200);
    let writes = [("a", "1"), ("a", "2"), ("a", "3"), ("New.md", "[[Plan]]")];
    write_before_edits(&router, &writes);
    ok(&client.post(MOVE, "").await);
    client.get("/api/v2/read/New.md").await.is(200, "[[Goals]]");
}

#[tokio::test]
async fn a_scope_limits_the_notes_that_are_read_and_edited() {
    let (router, client) = filled().await;
    let key = async |scope: Value| {
        let body = json!({"role": "rw", "scope": scope}).to_string();
        let made = router.client(ADMIN).post("/api/v2/admin/tenants/will/keys", body).await;
        router.client(made.json()["api_key"].as_str().unwrap())
    };
    let reading = key(json!([{"in": "p/"}, {"in": "old/"}, {"in": "*", "role": "ro"}])).await;
    reading.post(MOVE, "").await.says(403, "Home.md");
    assert_eq!(notes(&client).await, map(&BEFORE));
    for (asker, query, write, scoped) in [
        (&reading, "", true, true),
        (&reading, "?c=Home.md", false, true),
        (&reading, "?c=p/New.md", true, true),
        (&client, "?c=Home.md", true, false),
        (&router.client(READER), "", false, false),
    ] {
        let answer = ok(&asker.get(&format!("/api/v2/permissions{query}")).await);
        assert_eq!(answer, json!({"write": write, "scoped": scoped}), "{query}");
    }

    let blind = key(json!([{"in": "p/"}, {"in": "old/"}])).await;
    assert_eq!(backlinks(&reading, "p/Plan.md").await, "Home.md");
    assert_eq!(backlinks(&blind, "p/Plan.md").await, "");
    assert_eq!(ok(&blind.post(MOVE, "").await)["links"]["notes"], 1);
    assert_eq!(notes(&client).await, map(&[BEFORE[0], AFTER[1], AFTER[2], AFTER[3]]));
}

#[tokio::test]
async fn a_note_in_another_encoding_is_named_only_if_it_may_link_to_the_moved_one() {
    let (_router, client) = Router::with_client(WILL).await;
    write(&client, [("Hay.md", "."), ("Oats.md", "."), ("Süd.md", ".")]).await;
    let wide = "\u{feff}[[Hay]]".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files = [
        ("Plain.md", b"S\xfcd".to_vec()),
        ("Hay-link.md", b"S\xfcd [[Hay]]".to_vec()),
        ("South-link.md", b"[[S\xfcd]]".to_vec()),
        ("Wide.md", wide),
    ];
    for (name, bytes) in files {
        assert_eq!(
            client.send(Method::PUT, &format!("/api/v2/files/{name}"), bytes).await.status,
            200
        );
    }
    for (from, named) in
        [("Oats", None), ("Hay", Some("Hay-link.md, Wide.md")), ("S%C3%BCd", Some("South-link.md"))]
    {
        let path = format!("/api/v2/move?from={from}.md&to={from}2.md&update_links=true");
        let warning = named.map(|named| format!("could not update all links in {named}"));
        assert_eq!(ok(&client.post(&path, "").await)["links"]["warning"], json!(warning), "{from}");
    }
}

#[tokio::test]
async fn the_changes_of_a_move_say_how_to_undo_it_with_its_links() {
    let (_router, client) = filled().await;
    ok(&client.post(MOVE, "").await);
    let polled = ok(&client.get("/api/v2/watch?from=4&wait=0").await);
    let changes = polled["changes"].as_array().unwrap();
    let at = &changes[0]["undo_at"];
    assert!(changes.len() == 3 && changes.iter().all(|it| it["undo_at"] == *at), "{polled}");
    let undo = format!("/api/v2/restore/*?recursive=true&operation=true&at={at}");
    ok(&client.post(&undo, "").await);
    assert_eq!(notes(&client).await, map(&BEFORE));
}

#[tokio::test]
async fn long_notes_and_folders_move_with_their_links() {
    let (_router, client) = filled().await;
    let long = |link: &str| format!("{link} {} {link}", "hay ".repeat(400_000));
    let dense = "[[Plan]] ".repeat(70_000);
    write(&client, [("p/Long.md", long("[a](../Home.md)").as_str()), ("Dense.md", &dense)]).await;
    write(&client, (0..600).map(|number| (format!("p/many/{number}.md"), "[a](../../Home.md)")))
        .await;
    let file =
        client.send(Method::PUT, "/api/v2/files/p/file.md", &b"[a](../Home.md)\xff"[..]).await;
    assert_eq!(file.status, 200);
    let done = ok(&client.post("/api/v2/move?from=p&to=a/b&update_links=true", "").await);
    assert_eq!((&done["links"]["updated"], &done["skipped"]), (&json!(603), &json!(2)));
    assert_eq!(done["links"]["warning"], "could not update all links in Dense.md, a/b/file.md");
    let found = notes(&client).await;
    assert!(found["a/b/Long.md"] == long("[a](../../Home.md)") && found["Dense.md"] == dense);
    assert_eq!(found["a/b/many/599.md"], "[a](../../../Home.md)");
    let moved = &ok(&client.get("/api/v2/history/a/b/Long.md").await)["results"][1]["revision"];
    let first = client.get(&format!("/api/v2/read/a/b/Long.md?at={moved}")).await;
    assert!(first.text() == long("[a](../Home.md)"));

    // `a` exists, so the note keeps its name.
    ok(&client.post("/api/v2/move?from=Home.md&to=a&update_links=true", "").await);
    assert_eq!(notes(&client).await["a/b/many/0.md"], "[a](../../Home.md)");
}

#[tokio::test]
async fn a_move_whose_links_cannot_be_updated_changes_nothing() {
    let (router, client) = filled().await;
    write(&client, [("Hub.md", "[[Hay]] ".repeat(30_000).as_str())]).await;
    let before = notes(&client).await;
    for (request, status, words) in [
        ("move?from=p/Plan.md&to=C%23.md", 409, "Home.md"),
        ("move?from=p/Hay.md&to=p/A%20much%20longer%20name.md", 409, "move fewer"),
        ("move?from=p/Plan.md&to=Home.md", 409, "target-exists"),
        ("move?from=none&to=x", 404, "no-scroll"),
        ("move?from=p/Plan.md&to_p=other", 400, "update_links"),
        ("copy?from=p/Plan.md&to=x.md", 400, "update_links"),
    ] {
        client.post(&format!("/api/v2/{request}&update_links=true"), "").await.says(status, words);
    }
    assert_eq!(notes(&client).await, before);

    let tiny = router.client(TINY);
    for (path, text) in [("a", "x"), ("b", "[[a]] [[a]] [[a]] [[a]]")] {
        assert_eq!(
            tiny.send(Method::PUT, &format!("/api/v2/write/{path}"), text).await.status,
            200
        );
    }
    let rename = format!("/api/v2/move?from=a&to={}", "a".repeat(20));
    assert_eq!(tiny.post(&format!("{rename}&update_links=true"), "").await.status, 507);
    ok(&tiny.post(&rename, "").await);
}

#[tokio::test]
async fn the_error_names_a_note_that_its_links_would_make_too_large() {
    let scroll_max_bytes = BEFORE[0].1.len() as u64;
    let router = Router::with(Options { scroll_max_bytes, ..Router::options() }).await;
    let client = router.client(WILL);
    write(&client, BEFORE).await;
    client.post(MOVE, "").await.says(409, "would make Home.md larger than");
    assert_eq!(notes(&client).await, map(&BEFORE));
}

#[tokio::test]
async fn a_move_updates_canvases_and_bases_of_its_own_vault_or_names_them() {
    let canvas = |file: &str| json!({"nodes": [{"type": "file", "file": file}]}).to_string();
    let (old_canvas, new_canvas) = (canvas("a/Plan.md"), canvas("Sale.md"));
    let staying = [
        ("home/.ranch-vault", "."),
        ("home/Diary.md", "[[Plan]]"),
        ("home/Map.canvas", old_canvas.as_str()),
        ("work/.obsidian/app.json", "{}"),
        ("work/Named.base", r#"filters: file.name == "Plan""#),
        ("work/b/Hay.md", "."),
    ];
    let before = [
        ("work/All.base", r#"filters: up == link("Plan")"#),
        ("work/Map.canvas", old_canvas.as_str()),
        ("work/a/Plan.md", "[hay](../b/Hay.md)"),
    ];
    let after = [
        ("work/All.base", r#"filters: up == link("Sale")"#),
        ("work/Map.canvas", new_canvas.as_str()),
        ("work/Sale.md", "[hay](b/Hay.md)"),
    ];
    let (_router, client) = Router::with_client(WILL).await;
    write(&client, staying.into_iter().chain(before)).await;
    let wide: Vec<u8> =
        format!("\u{feff}{old_canvas}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for path in ["home/Wide.canvas", "work/Wide.canvas"] {
        let url = format!("/api/v2/files/{path}");
        assert_eq!(client.send(Method::PUT, &url, wide.clone()).await.status, 200);
    }
    let request = "/api/v2/move?from=work/a/Plan.md&to=work/Sale.md&update_links=true";
    for dry_run in [true, false] {
        let report = ok(&client.post(&format!("{request}&dry_run={dry_run}"), "").await);
        let warning = "could not update all links in work/Named.base, work/Wide.canvas";
        assert_eq!(report["links"]["warning"], warning);
    }
    assert_eq!(notes(&client).await, map(&[&staying[..], &after].concat()));
}

#[tokio::test]
async fn backlinks_are_the_links_that_lead_to_a_scroll() {
    let (_router, client) = Router::with_client(WILL).await;
    let far = format!("[[Plan B]] {} [[Plan|it]]", "hay ".repeat(100));
    let all = [
        ("p/Plan.md", "---\naliases: [Goals, Taken]\n---\n[[Plan]] [[1.1.1/1.1.1/1.1.2]]"),
        ("Taken.md", "Its name wins over the alias: [[Taken]]"),
        ("a.md", "One\nSee [[goals]].\nThree"),
        ("b.md", far.as_str()),
        ("c.md", "![[Plan#Spring]]"),
        ("d.md", "[it](p/Pl%61n.md)"),
        ("e.canvas", r#"{"nodes": [{"type": "file", "file": "p/Plan.md"}]}"#),
        ("code.md", "`[[Plan]]`\n\n```\n[[Plan]]\n```\n"),
        ("q/Plan.md", "A namesake."),
        ("q/Near.md", "[[Plan]]"),
        ("v/.ranch-vault", "."),
        ("v/Other.md", "[[Plan]] [[Goals]]"),
    ];
    write(&client, all).await;
    assert_eq!(backlinks(&client, "p/Plan.md").await, "a.md b.md c.md d.md e.canvas");
    assert_eq!(backlinks(&client, "q/Plan.md").await, "q/Near.md");
    assert_eq!(backlinks(&client, "1.1.1/1.1.1/1.1.2").await, "p/Plan.md");
    let found = ok(&client.get("/api/v2/backlinks?c=p/Plan.md").await);
    let first = json!({"coordinate": "a.md", "before": "See [[", "after": "goals]]."});
    assert_eq!((&found["results"][0], &found["complete"]), (&first, &json!(true)));

    write(&client, (0..600).map(|number| (format!("many/{number}.md"), "[[Hub]]"))).await;
    let found = ok(&client.get("/api/v2/backlinks?c=Hub.md").await);
    assert_eq!(found["results"].as_array().unwrap().len(), 500);
    assert_eq!(found["complete"], false);
}

#[tokio::test]
async fn a_heading_belongs_to_the_name_if_the_link_leads_nowhere_without_it() {
    let (_router, client) = Router::with_client(WILL).await;
    let home = "[[C# tips]] ![[p/C# tips|it]] [[C# tricks]] [[F# tips]]";
    let others = [("F.md", "# tips"), ("F# tips.md", "Hidden by the heading.")];
    write(&client, [("Home.md", home), ("p/C# tips.md", "Hay")].into_iter().chain(others)).await;
    assert_eq!(backlinks(&client, "p/C%23%20tips.md").await, "Home.md");
    assert_eq!(backlinks(&client, "F%23%20tips.md").await, "");
    for (names, expected) in [
        ("from=p/C%23%20tips.md&to=p/Q%23.md", "[[Q#]] ![[p/Q#|it]]"),
        ("from=p/Q%23.md&to=p/Tips.md", "[[Tips]] ![[p/Tips|it]]"),
    ] {
        ok(&client.post(&format!("/api/v2/move?{names}&update_links=true"), "").await);
        let expected = format!("{expected} [[C# tricks]] [[F# tips]]");
        assert_eq!(notes(&client).await["Home.md"], expected);
    }
}
