//! How an agent finds its way through a vault.

use serde_json::{Value, json};

use crate::mcp::{answer_of, refusal_of};
use crate::support::{Router, WILL, succeed};

#[tokio::test]
async fn the_first_listing_is_short_and_names_all_folders() {
    let (_router, client) = Router::with_client(WILL).await;
    let ops = (0..400).map(|number| {
        let c = format!("vault/Area {}/Note {number:03}.md", number % 8);
        let title = if number == 0 { "title: 'Hay: a guide'\n" } else { "" };
        let text = format!("---\n{title}tags: [farm]\n---\n\n# Topic {number}\n");
        let text = text.replace('\n', ["\r", "\n", "\r\n"][number % 3]);
        json!({"op": "write", "c": c, "text": text})
    });
    succeed(&client, &format!("POST batch {}", json!({"ops": ops.collect::<Value>()}))).await;
    let first = answer_of(&client, "phext_toc", json!({})).await;
    // Even in hashes, a token has more than 1.5 bytes on average.
    assert!(first.to_string().len() <= 4_500, "{first}");
    assert!((0..8).all(|area| first["folders"][format!("vault/Area {area}/")] == 50), "{first}");
    assert_eq!(first["results"][0]["title"], "Hay: a guide");
    assert_eq!(first["results"][0]["first_line"], "# Topic 0");
    let (mut all, mut after, mut pages) = (Vec::new(), Value::Null, 0);
    while all.is_empty() || !after.is_null() {
        let mut page =
            answer_of(&client, "phext_toc", json!({"compact": true, "after": after})).await;
        all.append(page["results"].as_array_mut().unwrap());
        (after, pages) = (page["next"].take(), pages + 1);
    }
    assert_eq!((all.len(), pages), (400, 2));
    assert_eq!(all[1], json!({"coordinate": "vault/Area 0/Note 008.md", "title": "Topic 8"}));
    assert!(all[1..].iter().all(|it| it["title"].as_str().unwrap().starts_with("Topic ")));
}

#[tokio::test]
async fn a_scroll_outside_a_vault_does_not_hide_its_folders() {
    let (_router, client) = Router::with_client(WILL).await;
    let paths = (0..80).map(|it| format!("vault/Field number {it}/a.md")).chain(["todo".into()]);
    let ops: Value = paths.map(|c| json!({"op": "write", "c": c, "text": "hay"})).collect();
    succeed(&client, &format!("POST batch {}", json!({"ops": ops}))).await;
    let first = answer_of(&client, "phext_toc", json!({})).await;
    assert_eq!(first["folders"].as_object().unwrap().len(), 81);
}

#[tokio::test]
async fn characters_that_look_alike_are_pointed_out() {
    let (_router, client) = Router::with_client(WILL).await;
    let path = "Dr.\u{a0}Hay/Bills.md";
    answer_of(&client, "write_scroll", json!({"coordinate": path, "text": "Ä 240\u{a0}€"})).await;
    for (tool, arguments, spelling) in [
        ("read_scroll", json!({"coordinate": "Dr. Hay/Bills.md"}), r"Dr.\u00a0Hay/Bills.md"),
        ("move_scrolls", json!({"from": "Dr. Hay/", "to": "Vet/"}), r"Dr.\u00a0Hay/"),
        (
            "edit_scroll",
            json!({"coordinate": path, "old_text": "0 €", "new_text": ""}),
            r"0\u00a0€",
        ),
    ] {
        let refusal = refusal_of(&client, tool, arguments).await;
        assert!(refusal.contains("no-break space") && refusal.contains(spelling), "{refusal}");
    }
}
