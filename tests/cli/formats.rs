//! Files as people have them: folders of texts, chains of phexts, and UTF-16.

use crate::cli::shell::Shell;
use crate::support::refusal;

#[tokio::test]
async fn a_folder_of_texts_and_its_scrolls_correspond() {
    let shell = Shell::start().await;
    for (file, text) in [("todo.md", "# Hay\r\n"), ("2026/plan.txt", "grow"), ("x.png", "\u{1}")] {
        shell.save(&format!("notes/{file}"), text);
    }
    shell.out("ranch write other.md elsewhere && ranch import notes --at notes/").await;
    let list = async || shell.out("ranch list").await;
    assert_eq!(list().await, "notes/2026/plan.txt\nnotes/todo.md\nnotes/x.png\nother.md\n");
    assert_eq!(shell.out("ranch read notes/todo.md").await, "# Hay\r\n");
    shell.out("ranch export out/ --at notes/ && diff -r -x .ranch-export notes out").await;

    shell.out("rm out/todo.md; printf 'grow more' > out/2026/plan.txt").await;
    let message = refusal(&shell.run("ranch import out --at notes/").await);
    assert!(message.contains("1 scroll has another text"), "{message}");
    assert!(message.contains("such as notes/todo.md; --replace deletes such"), "{message}");
    shell.out("ranch import out --at notes/ --replace").await;
    assert_eq!(list().await, "notes/2026/plan.txt\nnotes/x.png\nother.md\n");
    assert_eq!(shell.out("ranch read notes/2026/plan.txt").await, "grow more");
}

#[tokio::test]
async fn chains_and_other_encodings_are_imported() {
    let shell = Shell::start().await;
    shell.save("editions.PHEXT", b"edition one\x17its second\x02edition two\x17and its\x03");
    let notices = shell.notices("ranch import editions.PHEXT --phext editions").await;
    assert!(notices.contains("which become editions, editions-2"), "{notices}");
    let export = async |phext: &str| shell.out(&format!("ranch export --phext {phext}")).await;
    assert_eq!(export("editions").await, "edition one\u{17}its second");
    assert_eq!(export("editions-2").await, "edition two\u{17}and its");
    shell.save("cut.phext", b"edition one\x02edition");
    shell.fails("ranch import cut.phext", "truncated").await;

    let utf16 = "\u{feff}Grüße\u{17}🐎".encode_utf16().flat_map(u16::to_le_bytes);
    shell.save("saved.phext", utf16.collect::<Vec<_>>());
    shell.out("ranch import saved.phext --phext saved").await;
    assert_eq!(export("saved").await, "Grüße\u{17}🐎");
}
