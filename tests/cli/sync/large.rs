//! Large files on bad links, attributes, and folders.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, UNIX_EPOCH};

use ranch_chaos::relay::{Fault, Relay};
use tokio::process::Command;

use super::processes::wait_for;
use super::{Setup, files, save};
use crate::support::{BINARY, binary, noise, stdout};

impl Setup {
    fn sync_through(&self, relay: &Relay, folder: &Path) -> Command {
        let mut command = Command::from(binary());
        command.args(["sync", "--url", &relay.url(), "--key", &self.key]).arg(folder).arg("notes/");
        command.kill_on_drop(true);
        command
    }
}

#[tokio::test]
async fn notes_pass_large_files_on_a_slow_link() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    save(b, "theirs.mp4", noise(1, 6 << 20));
    setup.sync(b).await;
    save(a, "mine.mp4", noise(2, 6 << 20));
    let relay = Relay::start(setup.ranch.addr()).unwrap();
    relay.set(Fault::Rate(100_000).into()).await.unwrap();
    let _watch =
        setup.sync_through(&relay, a).arg("--watch").stdout(Stdio::null()).spawn().unwrap();
    for version in ["one", "two"] {
        save(a, "mine.md", version);
        save(b, "theirs.md", version);
        setup.sync(b).await;
        wait_for(a, "theirs.md", version).await;
    }
    save(b, "last.md", "last");
    setup.sync(b).await;
    wait_for(a, "last.md", "last").await;
    assert_eq!(setup.run("read notes/mine.md").await, "two");
    assert!(!a.join("theirs.mp4").exists() && !setup.run("list").await.contains("mine.mp4"));
}

#[tokio::test]
async fn large_files_arrive_on_a_link_that_breaks_and_only_changed_parts_travel() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    let (relay, mut contents) = (Relay::start(setup.ranch.addr()).unwrap(), noise(3, 5 << 20));
    // Returns how often the relay has cut a connection.
    let sync_both = async |bytes: u64| {
        let mut cuts = 0;
        for (folder, fault) in [(a, Fault::CutRequest(bytes)), (b, Fault::CutResponse(bytes))] {
            relay.set(fault.into()).await.unwrap();
            stdout(&setup.sync_through(&relay, folder).output().await.unwrap());
            cuts += relay.hits();
        }
        assert!(files(a) == files(b));
        cuts
    };
    save(a, "media/talk.m4a", &contents);
    assert!(sync_both(1 << 20).await > 0);
    contents.splice(3_000_000..3_000_000, *b"a new line\n");
    save(a, "media/talk.m4a", &contents);
    assert_eq!(sync_both(600_000).await, 0);
    fs::rename(a.join("media"), a.join("talks")).unwrap();
    assert_eq!(sync_both(2_000).await, 0);
}

#[tokio::test]
async fn files_arrive_in_a_shared_folder_with_their_time_and_bit_within_the_umask() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    let time = UNIX_EPOCH + Duration::from_millis(1_550_000_000_123);
    let modes = [("a.md", 0o666, 0o640), ("run.sh", 0o777, 0o750), ("large", 0o755, 0o750)];
    for (path, mode, _) in modes {
        save(a, path, if path == "large" { noise(4, 1 << 20) } else { b"#".to_vec() });
        File::open(a.join(path)).and_then(|file| file.set_modified(time)).unwrap();
        fs::set_permissions(a.join(path), fs::Permissions::from_mode(mode)).unwrap();
    }
    setup.sync(a).await;
    let mut masked = Command::new("sh");
    masked.env_clear().args(["-c", r#"umask 027; exec "$0" sync "$@" notes/ --shared"#, BINARY]);
    masked.args(["--url", &setup.ranch.url(), "--key", &setup.key]).arg(b);
    stdout(&masked.output().await.unwrap());
    for (path, _, mode) in modes {
        let file = b.join(path).metadata().unwrap();
        assert_eq!((file.modified().unwrap(), file.permissions().mode() & 0o777), (time, mode));
    }
    fs::set_permissions(b.join("large"), fs::Permissions::from_mode(0o640)).unwrap();
    assert_eq!(setup.sync(b).await, ["upload large"]);
    assert_eq!(setup.sync(a).await, ["download large"]);
    assert_eq!(a.join("large").metadata().unwrap().permissions().mode() & 0o777, 0o644);
    for (options, path, mode) in [("", "later.md", 0o044), ("--shared=false", "last.md", 0)] {
        setup.run(&format!("write notes/{path} hay")).await;
        setup.sync_with(b, options).await;
        assert_eq!(b.join(path).metadata().unwrap().permissions().mode() & 0o044, mode);
    }
}

#[tokio::test]
async fn folders_stay_go_and_take_new_notes_along() {
    let setup = Setup::new().await;
    let Setup { a, b, .. } = &setup;
    for path in ["inbox/a.md", "gone/b.md", "old/c.md", "old/d.md"] {
        save(a, path, path);
    }
    setup.sync(a).await;
    setup.sync(b).await;
    fs::create_dir(a.join("done")).unwrap();
    fs::rename(a.join("inbox/a.md"), a.join("done/a.md")).unwrap();
    fs::remove_dir_all(a.join("gone")).unwrap();
    fs::rename(a.join("old"), a.join("new")).unwrap();
    setup.run("write notes/old/agent.md hello").await;
    save(b, "old/mine.md", "mine");
    for folder in [a, b, a] {
        setup.sync(folder).await;
    }
    let expected = ["done/a.md", "new/agent.md", "new/c.md", "new/d.md", "new/mine.md"];
    assert!(files(a).into_keys().eq(expected) && files(a) == files(b), "{:?}", files(b).keys());
    assert_eq!(["inbox", "gone", "old"].map(|it| b.join(it).exists()), [true, false, false]);
    assert_eq!(setup.run("list").await.lines().count(), expected.len());
}
