//! Erasing the history of a scroll: under all its names, and of no other scroll.

use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::versions::Feature;
use serde_json::{Value, json};

use crate::scopes::add_key;
use crate::support::{Client, Router, WILL, send, succeed};

/// Sends requests that are separated by semicolons. A move takes two revisions.
async fn run(client: &Client, script: &str) {
    for request in script.split(';') {
        let words: Vec<_> = request.split_whitespace().collect();
        let request = match words[..] {
            ["write", path, text] => format!("PUT write/{path} {text}"),
            ["append", path, text] => format!("POST insert?c={path} {text}"),
            ["rm", path] => format!("DELETE delete/{path}"),
            ["mv", from, to] => format!("POST move?from={from}&to={to}&overwrite=true"),
            ["cp", from, to] => format!("POST copy?from={from}&to={to}&overwrite=true"),
            _ => words.join(" "),
        };
        succeed(client, &request).await;
    }
}

async fn after(script: &str) -> (Router, Client) {
    let (router, client) = Router::with_client(WILL).await;
    run(&client, script).await;
    (router, client)
}

/// Erases, and returns the sorted entries of the report, such as `a 2` and `b copy`.
async fn erase(client: &Client, path: &str) -> String {
    let report = succeed(client, &format!("DELETE history/{path}")).await.json();
    let entries = |list: &str, member: &str| -> Vec<String> {
        let list = report["erasure"][list].as_array().unwrap().iter();
        list.map(|it| format!("{} {}", it["coordinate"], it[member]).replace('"', "")).collect()
    };
    let mut entries = [entries("erased", "versions"), entries("kept", "reason")].concat();
    entries.sort_unstable();
    entries.join(", ")
}

/// The texts of all versions that `history` lists, newest first.
async fn texts(client: &Client, path: &str) -> String {
    let history = succeed(client, &format!("GET history/{path}")).await.json();
    let (separator, mut texts) = (if path.contains('?') { '&' } else { '?' }, Vec::new());
    for version in history["results"].as_array().unwrap().iter().filter(|it| it["op"] != "delete") {
        let request = format!("GET read/{path}{separator}at={}", version["revision"]);
        texts.push(succeed(client, &request).await.text().to_owned());
    }
    texts.join(" ")
}

/// Checks that no revision of these addresses has a secret.
async fn assert_gone(client: &Client, paths: &[&str]) {
    for path in paths {
        let separator = if path.contains('?') { '&' } else { '?' };
        for revision in 1..=16 {
            let reply = send(client, &format!("GET read/{path}{separator}at={revision}")).await;
            assert!(!reply.text().contains("secret"), "{path} at {revision}");
        }
    }
}

/// R15: only the named folder loses its history.
#[tokio::test]
async fn one_request_deletes_a_folder_and_erases_its_history() {
    let long = "secret".repeat(2_000);
    let script = format!(
        "write f/once secret; write f/twice secret1; write f/twice secret2; write f/long {long}; \
         write f/grown secret; append f/grown more; write old secret; mv old f/moved; \
         write f/gone secret; rm f/gone; write g/other first; write g/other second"
    );
    let paths = ["f/once", "f/twice", "f/long", "f/grown", "f/moved", "f/gone", "old"];
    for version in [Feature::DiskRefusals.since() - 1, Feature::DiskRefusals.since()] {
        let (router, client) = Router::with_client(WILL).await;
        router.set_version(version);
        run(&client, &script).await;
        let request = "DELETE delete/f/?recursive=true&erase=true";
        send(&client, "DELETE delete/f/once?erase=true").await.says(400, "recursive=true");
        send(&client.with("x-ranch-agent", "mcp"), request).await.says(403, "erase");
        assert_eq!(succeed(&client, &format!("{request}&dry_run=true")).await.json()["deleted"], 5);
        assert_eq!(texts(&client, "f/twice").await, "secret2 secret1");

        let keyed = client.with("idempotency-key", "once");
        let report = succeed(&keyed, request).await.json();
        assert_eq!([&report["deleted"], &report["undoable"]], [&json!(5), &json!(false)]);
        assert_eq!(report["erasure"]["kept"], json!([]));
        assert_gone(&client, &paths).await;
        assert_eq!(texts(&client, "g/other").await, "second first");

        run(&client, "write f/new first; write f/new second").await;
        assert_eq!(succeed(&keyed, request).await.json()["deleted"], 5, "a retry");
        assert_eq!(texts(&client, "f/new").await, "second first");
        let nothing = succeed(&client, "DELETE delete/none/?recursive=true&erase=true").await;
        assert_eq!(nothing.json()["deleted"], 0);
    }
}

#[tokio::test]
async fn a_deletion_discards_nothing_if_its_erasure_would_be_refused() {
    let script = "write 2/x first; write 2.1.1/1.1.1/1.1.1 gone; rm 2.1.1/1.1.1/1.1.1";
    let (_router, client) = after(script).await;
    for dry_run in [true, false] {
        let request = format!("DELETE delete/2?recursive=true&erase=true&dry_run={dry_run}");
        assert_eq!(send(&client, &request).await.status, 409);
    }
    send(&client, "GET read/2/x").await.is(200, "first");
}

#[tokio::test]
async fn any_name_of_a_scroll_erases_the_versions_under_all_names() {
    let script = "write x/a secret1; append x/a 2; mv x/ y/; write y/a secret3; mv y/a x/a; \
                  POST move?from=x/a&to=z&to_p=other; write z?p=other public";
    for named in ["x/a", "y/a", "z?p=other"] {
        let (_router, client) = after(script).await;
        let kept = if named.starts_with('z') { "" } else { ", z current" };
        assert_eq!(erase(&client, named).await, format!("x/a 3, y/a 2, z 1{kept}"), "{named}");
        assert_gone(&client, &["x/a", "y/a", "z?p=other"]).await;
        assert_eq!(texts(&client, "z?p=other").await, "public");
        assert_eq!(erase(&client, "z?p=other").await, "");
    }
}

#[tokio::test]
async fn a_move_that_edits_the_note_is_followed() {
    let (_router, client) = after(
        "write n/a.md secret[b](b.md); write n/b.md [a](a.md); \
         POST move?from=n/a.md&to=m/a.md&update_links=true; write m/a.md public",
    )
    .await;
    assert_eq!(erase(&client, "m/a.md").await, "m/a.md 2, n/a.md 1");
    assert_gone(&client, &["n/a.md", "m/a.md"]).await;
    assert_eq!(texts(&client, "n/b.md").await, "[a](../m/a.md) [a](a.md)");
}

#[tokio::test]
async fn other_scrolls_keep_their_versions_at_the_same_addresses() {
    let script = "write a before; rm a; write a secret; mv a b; write a after1; write a after2; \
                  write c replaced; mv b c; write c public";
    let (_router, client) = after(script).await;
    assert_eq!(erase(&client, "b").await, "a 1, a other-versions, b 1, c 1, c current");
    assert_gone(&client, &["a", "b", "c"]).await;
    assert_eq!(texts(&client, "a").await, "after2 after1 before");
    assert_eq!(texts(&client, "c").await, "public replaced");
}

#[tokio::test]
async fn a_replaced_scroll_keeps_a_text_with_which_the_erased_one_begins() {
    let moved = "write a my; append a own; write x myownsecret; mv x a";
    let restored = "write a myownsecret; mv a x; write a my; append a own; rm x";
    let since = Feature::SeparateTexts.since();
    for (script, revision) in [
        (moved.to_owned(), 2),
        (format!("{restored}; POST restore/a?at=1"), 5),
        (format!("{restored}; POST restore/a?at=1&recursive=true"), 5),
    ] {
        // Entries of the earlier version must keep their effect.
        for (version, status) in [(since - 1, 410), (since, 200)] {
            let (router, client) = Router::with_client(WILL).await;
            router.shards.state.lock().entry_version = Some(version);
            run(&client, &format!("{script}; mv a b; write b public")).await;
            assert!(erase(&client, "b").await.contains("a other-versions"), "{script}");
            assert_gone(&client, &["a", "b", "x"]).await;
            let read = send(&client, &format!("GET read/a?at={revision}")).await;
            assert_eq!(read.status, status, "{script}");
            if version == since {
                assert_eq!(texts(&client, "a").await, "myown my", "{script}");
            }
        }
    }
}

#[tokio::test]
async fn a_scroll_that_has_left_a_reused_address_loses_only_the_erased_text() {
    let (_router, client) = after(
        "write today secret; mv today monday; append monday 2; write monday edit1; \
         write monday edit2; write today new1; write today new2",
    )
    .await;
    assert_eq!(erase(&client, "today").await, "monday 2, monday other-versions, today 2");
    assert_gone(&client, &["today", "monday"]).await;
    assert_eq!(texts(&client, "monday").await, "edit2 edit1");
}

#[tokio::test]
async fn texts_that_were_saved_through_a_temporary_name_are_erased() {
    let script = "write tmp secret1; write tmp secret2; mv tmp a; write tmp public; mv tmp a";
    let (_router, client) = after(script).await;
    assert_eq!(erase(&client, "a").await, "a 1, tmp 3");
    assert_gone(&client, &["tmp", "a"]).await;
}

#[tokio::test]
async fn a_scroll_that_was_brought_back_is_the_same_scroll() {
    lower_on_this_thread(&[(Limit::StepWork, 1)]);
    for restore in ["at=1", "at=2", "at=1&recursive=true"] {
        let script = format!(
            "write a secret1; write a secret2; rm a; POST restore/a?{restore}; \
            append a 3; mv a b; write b public"
        );
        let (_router, client) = after(&script).await;
        assert_eq!(erase(&client, "b").await, "a 4, b 1", "{restore}");
    }
    let (_router, client) = after(
        "write a secret; mv a b; write b secret2; POST restore/*?recursive=true&at=1; \
         write a public",
    )
    .await;
    assert_eq!(erase(&client, "a").await, "a 2, b 2");
}

#[tokio::test]
async fn the_undo_of_an_overwrite_separates_the_two_scrolls() {
    let undone = "write a mine; write x secret; mv x a; POST restore/*?recursive=true&at=2";
    let (_router, client) = after(&format!("{undone}; write a edit; write x public")).await;
    assert_eq!(erase(&client, "x").await, "a 1, a other-versions, x 2");
    assert_eq!(texts(&client, "a").await, "edit mine mine");

    let (_router, client) = after(&format!("{undone}; write x edit; mv a b; write b public")).await;
    assert_eq!(erase(&client, "b").await, "a 2, a other-versions, b 1");
    assert_eq!(texts(&client, "x").await, "edit secret secret");
}

#[tokio::test]
async fn a_text_that_has_returned_to_the_source_of_a_move_is_named() {
    for (again, reason) in
        [("POST restore/a?at=1", "current"), ("write a secret", "other-versions")]
    {
        let script = format!("write a secret; mv a b; {again}; write b public");
        let (_router, client) = after(&script).await;
        assert!(erase(&client, "b").await.contains(&format!("a {reason}")), "{again}");
    }
}

#[tokio::test]
async fn copies_and_current_texts_stay_and_are_named() {
    let (_router, client) = after(
        "write source secret; cp source a; cp a c; mv c d; cp d e; mv a b; cp b f; \
         write other public; cp other g",
    )
    .await;
    let kept = "b current, d copy, e copy, f copy, source copy";
    assert_eq!(erase(&client, "a").await, format!("a 1, {kept}"));
    assert_eq!(erase(&client, "a").await, kept);
    for path in ["source", "b", "d", "e", "f"] {
        succeed(&client, &format!("GET read/{path}")).await.is(200, "secret");
    }
    run(&client, "rm e; DELETE history/e").await;
    assert_eq!(erase(&client, "a").await, "b current, d copy, f copy, source copy");
}

#[tokio::test]
async fn a_copy_is_found_however_many_scrolls_have_moved_into_the_folder() {
    let (_router, client) = Router::with_client(WILL).await;
    for text in ["first", "second"] {
        let write = |number| json!({"op": "write", "c": format!("in/n{number:03}"), "text": text});
        let batch = json!({"ops": (0..600).map(write).collect::<Vec<_>>()});
        succeed(&client, &format!("POST batch {batch}")).await;
        run(&client, &format!("cp in/n599 {text}")).await;
    }
    let write = |number| json!({"op": "write", "c": format!("other/n{number}"), "text": "hay"});
    let batch = json!({"ops": (0..1_100).map(write).collect::<Vec<_>>()});
    succeed(&client, &format!("POST batch {batch}")).await;
    run(&client, "cp other/ another/; mv in/ out/").await;
    let report = erase(&client, "out/?recursive=true").await;
    assert!(report.contains("first copy") && report.contains("second copy"), "{report}");
}

#[tokio::test]
async fn a_report_says_if_it_is_incomplete() {
    let copies: Vec<_> = (0..101).map(|n| format!("cp a copy{n}")).collect();
    let (_router, client) = after(&format!("write a secret; {}; rm a", copies.join(";"))).await;
    let report = &succeed(&client, "DELETE history/a").await.json()["erasure"];
    assert_eq!(report["kept"].as_array().unwrap().len(), 100);
    assert_eq!(report["complete"], false);
}

#[tokio::test]
async fn steps_and_pages_can_end_after_any_version() {
    lower_on_this_thread(&[(Limit::StepWork, 1), (Limit::ReadSlice, 1)]);
    let writes = "write a secret;".repeat(20);
    let script = format!("write a before; rm a; {writes} cp a c; mv a b; write b public");
    let (_router, client) = after(&script).await;
    assert_eq!(erase(&client, "b").await, "a 20, a other-versions, b 1, c copy");
    assert_eq!(texts(&client, "a").await, "before");
    assert_eq!(texts(&client, "b").await, "public");
}

#[tokio::test]
async fn a_key_with_a_scope_erases_what_it_may_write_and_names_what_it_may_read() {
    let (router, owner) = after(
        "write hidden/a secret; mv hidden/a shared/a; mv shared/a mine/a; cp mine/a hidden/copy; \
         cp mine/a shared/copy; mv mine/a mine/b; mv mine/b hidden/b; write hidden/b public",
    )
    .await;
    let scope = json!([{"in": "mine/"}, {"in": "shared/", "role": "ro"}]);
    let (scoped, _) = add_key(&router, scope).await;
    for path in ["shared/a", "hidden/a"] {
        assert_eq!(send(&scoped, &format!("DELETE history/{path}")).await.status, 403);
    }
    let report = "mine/a 1, mine/b 1, shared/a read-only, shared/copy copy";
    assert_eq!(erase(&scoped, "mine/b").await, report);
    assert_eq!(texts(&owner, "shared/a").await, "secret secret");
    let rest =
        "hidden/a 1, hidden/b 1, hidden/b current, hidden/copy copy, shared/a 1, shared/copy copy";
    assert_eq!(erase(&owner, "mine/b").await, rest);
}

#[tokio::test]
async fn an_erasure_after_the_upgrade_completes_one_from_before() {
    let router = Router::start().await;
    let (owner, version) = (router.client(WILL), Feature::ErasureAcrossMoves.since());
    router.shards.state.lock().entry_version = Some(version - 1);
    run(&owner, "write a secret; mv a b; write b public").await;
    let report = succeed(&owner, "DELETE history/b").await.json();
    assert_eq!((&report["scrolls"], &report["erasure"]), (&json!(1), &Value::Null));
    router.shards.state.lock().entry_version = None;
    assert_eq!(erase(&owner, "b").await, "a 1");
}

const USERS: &str = "write users/103 secret; write users/103 own; write users/103/a secret; \
    write users/103/a public; write users/103/deep/b secret; rm users/103/deep/b; \
    write draft secret; mv draft users/103/c; cp users/103/c spare; cp users/103/c users/103/d; \
    mv users/103/c out; write out public; rm users/103/d; \
    write users/1030/1 old; rm users/1030/1; write users/103/a?p=other old; rm users/103/a?p=other";

#[tokio::test]
async fn a_folder_is_erased_with_its_deleted_and_moved_scrolls() {
    let below = "draft 1, out 1, out current, spare copy, users/103/a 1, users/103/c 1, \
                 users/103/d 1, users/103/deep/b 1";
    for limits in [&[][..], &[(Limit::StepWork, 1), (Limit::ReadSlice, 1)]] {
        lower_on_this_thread(limits);
        let (_router, client) = after(USERS).await;
        assert_eq!(erase(&client, "users/103/?recursive=true").await, below);
        let rest = "out current, spare copy, users/103 1";
        assert_eq!(erase(&client, "users/103?recursive=true").await, rest);
        assert_gone(&client, &["users/103", "users/103/a", "users/103/deep/b", "draft", "out"])
            .await;
        assert_eq!(texts(&client, "users/103/a").await, "public");
        assert_eq!(texts(&client, "users/1030/1").await, "old");
        assert_eq!(texts(&client, "users/103/a?p=other").await, "old");
    }
}

#[tokio::test]
async fn a_folder_with_more_scrolls_than_the_report_lists_is_erased_completely() {
    let writes: Vec<_> = (0..300).map(|n| format!("write u/{n}.md secret")).collect();
    let script = format!("{}; DELETE delete/u?recursive=true", writes.join(";"));
    let (_router, client) = after(&script).await;
    let report = succeed(&client, "DELETE history/*/*.md?recursive=true").await.json();
    assert_eq!((&report["scrolls"], &report["erasure"]["complete"]), (&json!(300), &json!(true)));
    succeed(&client, "GET list?deleted=true").await.is(200, "");
}

#[tokio::test]
async fn an_erasure_that_may_mean_something_else_is_refused() {
    let script = format!("{USERS}; write 2.1/a x; write 2.1.1/1.1.1/1.1.1 x; rm 2.1/a");
    let (router, client) = after(&script).await;
    for (target, status, words) in [
        ("users/103", 409, "recursive=true"),
        ("users/1030", 409, "is a folder"),
        ("users/1030?recursive=false", 409, "has no version to erase"),
        ("users/10*", 409, "or a pattern"),
        ("users/103/", 400, "true for a folder"),
        ("users/10?recursive=true", 404, "no scroll at or below"),
        ("2.1?recursive=true", 409, "both paths and coordinates"),
        ("%20?recursive=true", 400, "a scroll, a folder"),
        ("/?recursive=true", 400, "a scroll, a folder"),
        ("users//?recursive=true", 400, "malformed"),
    ] {
        send(&client, &format!("DELETE history/{target}")).await.says(status, words);
    }
    let scope = json!([{"in": "users/103/deep/"}, {"in": "users/103/a", "role": "ro"}]);
    let (scoped, _) = add_key(&router, scope).await;
    for target in ["users/103", "users/1030"] {
        let request = format!("DELETE history/{target}?recursive=true");
        send(&scoped, &request).await.says(403, "scope");
    }
    send(&client, "DELETE history/users/103").await.says(409, "is a folder");
    assert_eq!(erase(&client, "users/103?recursive=false").await, "users/103 1");
    assert_eq!(erase(&scoped, "users/103/deep?recursive=true").await, "users/103/deep/b 1");
    assert_eq!(texts(&client, "users/103/a").await, "public secret");
}

#[tokio::test]
async fn a_folder_is_noticed_although_its_last_version_is_erased() {
    let script = "write u/a secret; rm u/a; write u/a other; mv u/a out; write out new";
    let (_router, client) = after(script).await;
    assert_eq!(erase(&client, "out").await, "out 1, u/a 1, u/a other-versions");
    send(&client, "DELETE history/u").await.says(409, "is a folder");
}

#[tokio::test]
async fn a_retried_erasure_gets_its_first_answer_although_a_folder_has_appeared() {
    let (_router, client) = after("write u secret; write u public").await;
    let retrying = client.with("idempotency-key", "k");
    assert_eq!(erase(&retrying, "u").await, "u 1");
    run(&client, "write u/a new").await;
    assert_eq!(erase(&retrying, "u").await, "u 1");
    send(&client.with("idempotency-key", "other"), "DELETE history/u").await.says(409, "a folder");
    assert_eq!(texts(&client, "u/a").await, "new");
}

#[tokio::test]
async fn an_erasure_follows_an_undo_whose_move_has_left_the_history() {
    let (router, client) = after("write old first").await;
    router.patch_tenant("will", json!({"quota_mb": 0.1})).await.with_status(200);
    let (anna, _) = add_key(&router, json!([{"p": "index"}])).await;
    run(&anna, "mv old new").await;
    run(&client, "write new secret").await;
    let fill = |number: u32| format!("write filler {}", format!("{number:03}").repeat(1_000));
    for number in 0..20 {
        run(&client, &fill(number)).await;
    }
    run(&client, "POST restore/*?recursive=true&at=1&by=Anna; write old public").await;
    for number in 0..100 {
        if send(&client, "GET read/old?at=1").await.status != 200 {
            break;
        }
        run(&client, &fill(number)).await;
    }
    assert_eq!(
        [texts(&client, "old").await, texts(&client, "new").await],
        ["public secret", "secret"]
    );
    assert_eq!(erase(&client, "old").await, "new 1, old 1");
    assert_eq!(texts(&client, "new").await, "");
}
