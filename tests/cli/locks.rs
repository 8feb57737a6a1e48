//! `ranch lock`.

use std::time::Duration;

use ranch_chaos::Layout;
use ranch_chaos::wait::until;

use crate::support::{BINARY, cli, launch, stdout, text};

#[tokio::test]
async fn commands_run_one_at_a_time() {
    let layout = Layout { nodes: 1, shards: 1, replicas: 1, ..Layout::default() };
    let (ranch, key) = launch(&layout, "will").await;
    let locked = async |options: &str, script: &str| {
        let options = ["lock", "locks/job"].into_iter().chain(options.split_whitespace());
        cli(&ranch, &key, options.chain(["--", "sh", "-c", script, BINARY])).await
    };

    let file = ranch.dir().join("tokens");
    let record = format!("echo $RANCH_LOCK_TOKEN >>'{}'", file.display());
    // The first outlasts its time to live.
    let (long, short) = (format!("{record}; sleep 6; {record}"), format!("{record}; {record}"));
    let outputs = tokio::join!(locked("--ttl 5", &long), locked("", &short), locked("", &short));
    for output in [outputs.0, outputs.1, outputs.2] {
        stdout(&output);
    }
    let tokens = std::fs::read_to_string(&file).unwrap();
    let tokens: Vec<u64> = tokens.lines().map(|line| line.parse().unwrap()).collect();
    assert!(tokens.is_sorted() && tokens.chunk_by(u64::eq).count() == 3, "{tokens:?}");

    assert_eq!(locked("", "exit 7").await.status.code(), Some(7));
    let nested = locked("--wait 0", "\"$0\" lock locks/job --wait 0 -- echo ran").await;
    assert_eq!((nested.status.code(), text(&nested.stdout)), (Some(75), String::new()));
    assert!(text(&nested.stderr).contains("is locked by \"process "), "{}", text(&nested.stderr));
    let lost = locked("--ttl 3", "\"$0\" delete locks/job; exec sleep 600").await;
    assert_eq!(lost.status.code(), Some(76), "{}", text(&lost.stderr));
    let missing = cli(&ranch, &key, ["lock", "locks/job", "--", "no-such-program"]).await;
    assert_eq!(missing.status.code(), Some(127));
    assert_eq!(locked("--ttl 0", "true").await.status.code(), Some(2));
    assert_eq!(stdout(&cli(&ranch, &key, ["list"]).await), "", "each lock was released");

    // The lock of a holder that has crashed becomes free.
    assert_eq!(locked("--ttl 1", "kill -KILL $PPID").await.status.code(), None);
    let is_free = async || locked("--wait 0", "true").await.status.success().then_some(());
    until("the lock to expire", Duration::from_mins(1), is_free).await.unwrap();
}
