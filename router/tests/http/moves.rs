//! `moves`: many single scrolls move in one request, all or none.

use serde_json::{Value, json};

use crate::support::{Router, WILL, send, succeed};

fn request<S: AsRef<str>>(moves: impl IntoIterator<Item = (S, S)>) -> String {
    let moves =
        moves.into_iter().map(|(from, to)| json!({"from": from.as_ref(), "to": to.as_ref()}));
    format!("POST moves {}", json!({"moves": moves.collect::<Value>()}))
}

#[tokio::test]
async fn scrolls_keep_their_histories_and_one_restore_undoes_the_moves() {
    let (_router, client) = Router::with_client(WILL).await;
    let write = |it| json!({"op": "write", "c": format!("in/{it}"), "text": format!("text{it}")});
    let ops: Value = (0..1_000).map(write).collect();
    succeed(&client, &format!("POST batch {}", json!({"ops": ops}))).await;
    succeed(&client, "PUT write/in/7/below stays").await;
    let before = succeed(&client, "GET list").await.text().to_owned();
    let moves = (0..1_000).map(|it| (format!("in/{it}"), format!("out/{}/n", 999 - it)));
    let report = succeed(&client, &request(moves)).await.json();
    assert_eq!((&report["scrolls"], &report["undoable"]), (&json!(1_000), &json!(true)));
    assert_eq!(succeed(&client, "GET list/in/").await.text().trim(), "in/7/below");
    for (path, text) in [("out/0/n", "text999"), ("out/992/n", "text7")] {
        assert_eq!(succeed(&client, &format!("GET read/{path}")).await.text(), text);
    }
    send(&client, "GET history/out/992/n").await.says(200, r#""in/7""#);
    let undo = format!("POST restore/*?recursive=true&operation=true&at={}", report["undo_at"]);
    succeed(&client, &undo).await;
    assert_eq!(succeed(&client, "GET list").await.text(), before);
}

#[tokio::test]
async fn one_impossible_move_refuses_the_list() {
    let (_router, client) = Router::with_client(WILL).await;
    for request in [
        "write/a 1",
        "write/b 2",
        "write/taken 3",
        "write/folder/c 4",
        "files/f.png?media_type=image/png 5",
    ] {
        succeed(&client, &format!("PUT {request}")).await;
    }
    for (second, status, message) in [
        (("b", "taken"), 409, "Choose a free address"),
        (("folder", "other"), 404, "folder"),
        (("b", "a"), 400, "a occurs twice"),
        (("b", "new"), 400, "new occurs twice"),
        (("f.png", "1.1.1/1.1.1/1.1.1"), 400, "f.png"),
        (("b", ""), 400, ""),
    ] {
        send(&client, &request([("a", "new"), second])).await.says(status, message);
    }
    send(&client, &request::<&str>([])).await.says(400, "1 to 1000");
    send(&client, r#"POST moves {"moves":[{"from":"a"}]}"#).await.says(400, "missing field");
    assert_eq!(succeed(&client, "GET read/a").await.text(), "1");
}
