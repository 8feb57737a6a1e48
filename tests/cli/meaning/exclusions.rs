//! R20: what a tenant or a text excludes never reaches the model.

use std::fs;

use ranch_chaos::Cluster;
use ranch_chaos::ranch::START_LIMIT;

use super::{Farm, HORSES, MACHINES, is_settled, paths};
use crate::support::{assert_refused, cli, refusal, stdout};

const DIARY: &str = "The pony costs all our cash.";

#[tokio::test]
async fn excluded_folders_stay_excluded() {
    let farm = Farm::start(3).await;
    let (key, marked) = (&farm.key, format!("---\r\nranch_embed: false\r\n---\r\n{DIARY}"));
    farm.write(key, &[("home/private/old", HORSES), ("open", MACHINES), ("marked", &marked)]).await;
    assert!(paths(&farm.settled("pony").await).contains(&"home/private/old"));
    farm.run("tenant set will --embeddings-exclude home/private/").await;
    let shown = farm.run("tenant set will --embeddings-exclude **/*.secret").await;
    assert!(shown.contains("home/private/ **/*.secret"), "{shown}");
    farm.write(key, &[("home/private/new", DIARY), ("a/b.secret", DIARY)]).await;
    assert!(!paths(&farm.settled("horse").await).contains(&"home/private/old"));
    assert_eq!(paths(&farm.search(key, "morning&limit=1").await), ["home/private/old"]);

    for command in [
        "mv home/private diary",
        "mv home/ villa/",
        "cp home/private/ diary/",
        "mv home/private/new old/",
    ] {
        let message = refusal(&cli(&farm.ranch, key, command.split(' ')).await);
        assert!(message.contains("home/private/new is excluded"), "{message}");
    }
    farm.run("tenant set will --embeddings-exclude villa/").await;
    farm.run("mv home/ villa/").await;
    farm.run("mv a/ b/").await;
    farm.run("tenant set will --embeddings-exclude c/gone.md").await;
    farm.write(key, &[("c/gone (conflict 2026-01-31 1a2b3c).md", DIARY)]).await;
    assert_refused(&cli(&farm.ranch, key, ["mv", "c/", "d/"]).await, &["1a2b3c).md is excluded"]);
    farm.run("cp marked copy").await;
    farm.settled("pony").await;
    assert_eq!(farm.model.take("passage: "), [MACHINES, HORSES]);

    farm.write(key, &[("villa/private/old", &format!("---\nranch_embed: true\n---\n{HORSES}"))])
        .await;
    farm.run("mv villa/private/old public").await;
    assert_eq!(paths(&farm.settled("horse").await)[0], "public");
    let sent = farm.model.take("passage: ");
    assert!(sent.len() == 1 && sent[0].contains(HORSES), "{sent:?}");
    let typo =
        cli(&farm.ranch, key, "tenant set will --embeddings-include vlila/".split(' ')).await;
    assert!(refusal(&typo).contains("rules that the tenant has"));
    farm.run("tenant set will --embeddings-include villa/").await;
    assert_eq!(paths(&farm.settled("money").await)[0], "villa/private/new");
    farm.run("verify-state").await;
}

#[tokio::test]
async fn a_sync_holds_back_the_rename_of_an_excluded_folder() {
    let farm = Farm::start(1).await;
    farm.run("tenant set will --embeddings-exclude private/").await;
    farm.write(&farm.key, &[("private/a.md", DIARY), ("private/b.md", HORSES)]).await;
    farm.run("tenant set will --embeddings-exclude Journal.md").await;
    let vault = farm.ranch.dir().join("folders/vault");
    let sync =
        async || cli(&farm.ranch, &farm.key, ["sync", vault.to_str().unwrap(), "--init"]).await;
    stdout(&sync().await);
    fs::rename(vault.join("private"), vault.join("diary")).unwrap();
    fs::rename(vault.join("diary/b.md"), vault.join("diary/c.md")).unwrap();
    fs::write(vault.join("diary/new.md"), MACHINES).unwrap();
    fs::write(vault.join("Journal (conflict 2026-01-31 1a2b3c).md"), DIARY).unwrap();
    assert_refused(&sync().await, &["diary/new.md: private has notes that are excluded"]);
    farm.run("tenant set will --embeddings-exclude diary/").await;
    stdout(&sync().await);
    let rename = ["mv", "Journal (conflict 2026-01-31 1a2b3c).md", "Old.md"];
    assert_refused(&cli(&farm.ranch, &farm.key, rename).await, &["1a2b3c).md is excluded"]);
    for name in ["a.md", "c.md"] {
        fs::rename(vault.join("diary").join(name), vault.join(name)).unwrap();
    }
    assert_refused(
        &sync().await,
        &["a.md: diary/a.md is excluded", "c.md: diary/c.md is excluded"],
    );
    farm.settled("pony").await;
    assert!(farm.model.take("passage: ").is_empty());
}

#[tokio::test]
async fn an_undo_takes_no_text_out_of_an_excluded_folder() {
    let farm = Farm::start(1).await;
    farm.run("tenant set will --embeddings-exclude private/").await;
    farm.write(&farm.key, &[("a.md", HORSES)]).await;
    let agent = farm.run("key add agent").await;
    stdout(&cli(&farm.ranch, agent.trim(), ["mv", "a.md", "private/"]).await);
    farm.write(&farm.key, &[("private/a.md", DIARY)]).await;
    let undo = cli(&farm.ranch, &farm.key, "revert --by agent --all --at 1".split(' ')).await;
    assert_eq!(undo.status.code(), Some(3), "{undo:?}");
    assert_eq!(farm.run("read private/a.md").await, DIARY);
    farm.settled("pony").await;
    assert!(!farm.model.take("passage: ").iter().any(|it| it.contains(DIARY)));
}

#[tokio::test]
async fn a_move_is_checked_beyond_its_first_thousand_scrolls() {
    let farm = Farm::start(1).await;
    farm.run("tenant set will --embeddings-exclude a/ --embeddings-exclude b/old/").await;
    let names: Vec<_> = (0..1_000).map(|number| format!("a/old/{number}.md")).collect();
    let notes: Vec<_> = names.iter().map(|name| (name.as_str(), HORSES)).collect();
    farm.write(&farm.key, &notes).await;
    farm.write(&farm.key, &[("a/z.md", DIARY)]).await;
    assert_refused(&cli(&farm.ranch, &farm.key, ["mv", "a/", "b/"]).await, &["a/z.md is excluded"]);
}

#[tokio::test]
async fn a_restored_tenant_keeps_its_exclusions() {
    let (farm, other) = tokio::join!(Farm::start(1), Farm::start(1));
    other.run("tenant purge will --yes").await;
    let is_purged = |cluster: &Cluster| cluster.shard_of("will").is_none();
    other.ranch.wait_cluster("no tenant", START_LIMIT, is_purged).await.unwrap();
    farm.run("tenant set will --embeddings-exclude private/").await;
    farm.write(&farm.key, &[("private/diary", DIARY), ("open", HORSES)]).await;
    let repository = farm.ranch.dir().join("backups").display().to_string();
    farm.run(&format!("backup {repository}")).await;
    other.run(&format!("restore {repository}")).await;
    other.wait(&farm.key, "pony", is_settled).await;
    assert_eq!(other.model.take("passage: "), [HORSES]);
}
