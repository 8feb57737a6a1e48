//! Files, and the plans that they give for a cluster's state.

use std::cell::RefCell;
use std::fs;

use super::*;

const NODES: &str = "# Our machines.\n[cluster]\nname = 'north' # since spring\n";
const BUCKET: &str =
    "[[backup]]\nto = 's3://barn/ranch/'\nevery = '1h'\ncredentials_file = 's3.env'\n";
const DISK: &str = "[[backup]]\nto = '/mnt/backups/'\nevery = '1d'\nkeep = 7\n";
const NOTIFY: &str = "[notify]\nwebhook_file = 'hook'\n";
const KEYS: &str = "# Barn\nexport AWS_ACCESS_KEY_ID=id\r\nAWS_SECRET_ACCESS_KEY=\"hush\"\n\n\
                    AWS_ENDPOINT_URL=http://127.0.0.1:1\n";

fn read_with(text: &str, keys: &str) -> Result<(Declared, String), String> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("s3.env"), keys).unwrap();
    fs::write(dir.path().join("hook"), "http://127.0.0.1:1/hush\n").unwrap();
    Declared::read(text, &dir.path().join("ranch.toml")).map_err(|error| error.to_string())
}

fn declared(text: &str) -> Declared {
    read_with(text, KEYS).unwrap().0
}

/// A cluster to which the file has been applied.
fn cluster(text: &str) -> Current {
    let Declared { schedules, webhook } = declared(text);
    let schedules = schedules.iter().flatten().map(|it| (it.name.clone(), it.describe()));
    Current { schedules: schedules.collect(), webhook: webhook.as_ref().map(describe) }
}

fn plan(declared: &Declared, current: &Current) -> Vec<String> {
    declared.changes(current).iter().map(ToString::to_string).collect()
}

#[test]
fn only_rules_that_keep_less_count_as_pruning() {
    let file = |rules: &str| DISK.replace("keep = 7", rules);
    let prunes = |old, new| !declared(&file(new)).prunings(&cluster(&file(old))).is_empty();
    let both = "keep = 7\nkeep_monthly = 12";
    assert!(prunes("keep = 60", "keep = 6") && prunes(both, "keep = 7"));
    assert!(!prunes("keep = 6", "keep = 60") && !prunes("keep = 7", both) && !prunes(both, both));
    assert!(keeps_less("all", "7 newest") && !keeps_less("7 newest", "all"));
}

#[test]
fn machines_get_the_rest_of_the_file_in_any_notation() {
    for text in [
        format!("{NODES}{BUCKET}{NOTIFY}{DISK}"),
        format!("{DISK}{NODES}{BUCKET}"),
        format!("backup = [{{to = '/a', every = '1h'}}]\nnotify.webhook_file = 'hook'\n{NODES}"),
        format!("backup = []\n{NODES}"),
        NODES.to_owned(),
    ] {
        assert_eq!(read_with(&text, KEYS).unwrap().1, NODES, "{text}");
    }
}

#[test]
fn a_plan_names_old_and_new_values_but_no_secret() {
    let all = format!("{BUCKET}{DISK}{NOTIFY}");
    let current = cluster(&all);
    assert_eq!(plan(&declared(&all), &current), [""; 0]);
    let edited = all.replace("'1d'", "'2h'").replace("keep = 7", "keep_all = true") + "hold = '1m'";
    let edited = read_with(&edited, &KEYS.replace("hush", "hush-2")).unwrap().0;
    let expected = [
        "set the webhook: hold 300 s -> 60 s",
        "schedule backups to s3://barn/ranch@127.0.0.1:1: \
         credentials_file old secret -> new secret",
        "schedule backups to /mnt/backups: every 86400 s -> 7200 s, keep 7 newest -> all",
    ];
    assert_eq!(plan(&edited, &current), expected);
    let first = plan(&declared(&all), &Current::default());
    assert!(first.len() == 3 && !first.concat().contains("hush"), "{first:?}");
}

#[test]
fn only_what_the_file_declares_changes() {
    let current = cluster(&format!("{BUCKET}{DISK}{NOTIFY}"));
    for text in [NODES, NOTIFY, &format!("{BUCKET}{}", DISK.replace("keep = 7", ""))] {
        assert_eq!(plan(&declared(text), &current), [""; 0], "{text}");
    }
    let moved = plan(&declared(&format!("{BUCKET}{}", DISK.replace("mnt", "srv"))), &current);
    let [set, ended] = &moved[..] else { panic!("{moved:?}") };
    assert!(set.starts_with("schedule backups to /srv/backups: "), "{set}");
    assert!(ended.starts_with("end the backup schedule of /mnt/backups: "), "{ended}");
    assert_eq!(plan(&declared("backup = []"), &current).len(), 2);
}

#[test]
fn slips_are_named_without_their_secrets() {
    for (text, keys, expected) in [
        (DISK.replace("/mnt", "mnt"), KEYS, "absolute path"),
        (DISK.replace("'1d'", "'daily'"), KEYS, "such as 10m"),
        (DISK.replace("every = '1d'", ""), KEYS, "[[backup]] every"),
        (DISK.replace("keep = 7", "keep = 0"), KEYS, "line 4"),
        (DISK.replace("keep", "kep"), KEYS, "did you mean `keep`"),
        (format!("{DISK}keep_all = true"), KEYS, "another `keep`"),
        (format!("{DISK}encryption_key_file = 'lost.key'"), KEYS, "lost.key"),
        (format!("{DISK}{}", DISK.replace("s/'", "s'")), KEYS, "another [[backup]]"),
        (BUCKET.replace("credentials_file", "#"), KEYS, "needs a credentials_file"),
        (BUCKET.to_owned(), "AWS_ACCESS_KEY_ID=id\nhush\n", "line 2"),
        (BUCKET.to_owned(), "AWS_ACCESS_KEY_ID=hush\n", "AWS_SECRET_ACCESS_KEY"),
        (NOTIFY.replace("'hook'", "'http://127.0.0.1:1/hush'"), KEYS, "name the file"),
        (NOTIFY.replace("'hook'", "'s3.env'"), KEYS, "one http://"),
        (NOTIFY.replace("_file = 'hook'", " = 'hush'"), KEYS, "did you mean `webhook_file`"),
        (format!("{NOTIFY}format = 'mail'"), KEYS, "json, ntfy or slack"),
        (format!("{NOTIFY}hold = '2d'"), KEYS, "at most 86400 s"),
    ] {
        let error = read_with(&text, keys).err().expect(&text);
        assert!(error.contains(expected) && !error.contains("hush"), "{text}: {error}");
    }
}

/// The machines that were asked to set [`DISK`], if each gives this reply without `may_create`.
async fn asked(replies: [&str; 3]) -> (Vec<String>, Result<(), CliError>) {
    let (nodes, asked) = ([1, 2, 3].map(NodeConfig::local), RefCell::new(Vec::new()));
    let ask = async |node: &NodeConfig, request: &str| {
        Ok(match serde_json::from_str(request).unwrap() {
            Request::Schedule { may_create, .. } => {
                asked.borrow_mut().push(node.name.clone() + if may_create { "!" } else { "" });
                if may_create { "\"Done\"" } else { replies[node.id as usize - 1] }.to_owned()
            }
            _ => serde_json::to_string(&Reply::Current(Current::default())).unwrap(),
        })
    };
    let result = declared(DISK).apply(&nodes.each_ref(), &ask).await;
    (asked.take(), result)
}

#[tokio::test]
async fn a_directory_is_created_only_if_no_machine_has_it() {
    let lacks = "\"NoDirectory\"";
    assert_eq!(asked([lacks, "a notice\n\"Done\"", lacks]).await.0, ["node1", "node2"]);
    assert_eq!(asked([lacks; 3]).await.0, ["node1", "node2", "node3", "node1!"]);
    let (machines, result) = asked([lacks, "ranch: the key is wrong", lacks]).await;
    assert_eq!(machines, ["node1", "node2", "node3"]);
    assert!(result.unwrap_err().to_string().ends_with("/mnt/backups: node2: the key is wrong"));
}
