//! Large files, and what a file has besides its bytes, on their way through the commands.

use std::fs;

use ranch_chaos::Layout;

use crate::cli::shell::Shell;
use crate::support::{launch, noise};

/// More than a command holds in memory.
const SIZE: usize = 5 << 20;

#[tokio::test]
async fn large_input_is_checked_and_stored_also_from_a_pipe() {
    let shell = Shell::start().await;
    shell.save("ride.mp4", noise(1, SIZE));
    shell.save("long.md", "hay\n".repeat(SIZE / 4));
    for (input, at) in [("ride.mp4", "a.mp4"), ("long.md", "a.md")] {
        shell.out(&format!("cat {input} | ranch write {at} --ttl 1h")).await;
        shell.out(&format!("ranch write copy/{at} < {input}")).await;
        shell.out(&format!("ranch read {at} | cmp - {input}")).await;
        shell.out(&format!("ranch read copy/{at} -o saved && cmp saved {input}")).await;
    }
    shell.out("ranch append a.md oats").await;
    shell.fails("ranch write a.mp4 --if-absent < ride.mp4", "412").await;
    shell.fails("ranch write note < ride.mp4", "--media-type").await;
    shell.fails("(cat long.md; echo $RANCH_KEY) | ranch write b.md", "line 1310721").await;
    shell.fails("ranch read missing -o saved", "no scroll at").await;
    assert!(shell.out("ranch usage --json").await.contains("\"upload_bytes\": 0"));
}

#[tokio::test]
async fn the_limit_for_files_does_not_apply_to_texts() {
    let limits = "file_max_bytes = 1000000".to_owned();
    let layout = Layout { nodes: 1, shards: 1, replicas: 1, limits, ..Layout::default() };
    let (ranch, key) = launch(&layout, "will").await;
    let shell = Shell { dir: ranch.dir().to_owned(), ranch, key };
    shell.save("long.md", "hay\n".repeat(SIZE / 4));
    shell.out("cat long.md | ranch write a.md && ranch read a.md | cmp - long.md").await;
    shell.fails("ranch write a.bin --media-type a/b < long.md", "413").await;
    shell.fails("cat /dev/zero | ranch write a.bin --allow-secrets", "413").await;
}

#[tokio::test]
async fn attributes_and_chosen_media_types_survive_export_and_import() {
    let shell = Shell::start().await;
    shell.save("in/run.sh", "#!/bin/sh\n");
    shell.save("in/ride.mp4", noise(1, SIZE));
    shell.out("chmod 755 in/run.sh && touch -d @1557126489 in/* && ranch import in/").await;
    shell.out("ranch write plan.txt hay --media-type text/x-plan").await;
    for (phext, target) in [("folder", "out/"), ("lines", "out.jsonl")] {
        shell.out(&format!("ranch export {target} && ranch import {target} --phext {phext}")).await;
        shell.out(&format!("umask 022 && ranch export {phext}/ --phext {phext}")).await;
        let found = shell.out(&format!("cd {phext} && stat -c '%a %Y' run.sh ride.mp4")).await;
        assert_eq!(found, "700 1557126489\n600 1557126489\n", "{target}");
        let readable = shell.out(&format!("find {target} {phext} -perm /077")).await;
        assert_eq!(readable, "", "other accounts can read the export");
        assert!(fs::read(shell.dir.join(phext).join("ride.mp4")).unwrap() == noise(1, SIZE));
        let plan = shell.out(&format!("ranch read plan.txt --json --phext {phext}")).await;
        assert!(plan.contains("text/x-plan"), "{target}: {plan}");
    }
    let archive = "umask 022 && ranch tenant archive will will.tar && stat -c %a will.tar";
    assert_eq!(shell.out(archive).await.lines().last(), Some("600"));
    // Another time alone makes no new version, but another executable bit does.
    let update = "ranch import in/ --update --json";
    assert!(shell.out(&format!("touch in/* && {update}")).await.contains("\"changed\": 0"));
    assert!(shell.out(&format!("chmod -x in/* && {update}")).await.contains("\"changed\": 1"));
    shell.out("ranch export out/ && test ! -x out/run.sh").await;
}

#[tokio::test]
async fn a_deletion_names_an_undo_only_if_it_works() {
    let shell = Shell::start().await;
    shell.save("ride.mp4", noise(1, SIZE));
    shell.out("ranch write ride.mp4 < ride.mp4").await;
    shell.undo(&shell.notices("ranch delete ride.mp4").await).await;
    assert!(shell.out("ranch usage").await.contains("from the beginning"));
    shell.save("ride.mp4", noise(2, SIZE));
    shell.out("ranch write ride.mp4 < ride.mp4").await;
    // With this quota, the history has no room for either version.
    shell.fails("ranch tenant quota will 1", "has no room for").await;
    shell.out("ranch tenant set will --quota-mb 1 --force").await;
    let notices = shell.notices("ranch delete ride.mp4").await;
    assert!(!notices.contains("ranch revert"), "{notices}");
    assert!(shell.out("ranch usage").await.contains("from revision"));
}
