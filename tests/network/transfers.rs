//! Large files on a link that breaks, and the bytes that their transfers take.

use std::fs;
use std::process::Stdio;

use ranch_chaos::Ranch;
use ranch_chaos::relay::Relay;
use ranch_chaos::wait::until;
use tokio::process::Command;

use crate::network::LIMIT;
use crate::network::special::{relay_with, through};
use crate::network::state::LARGE;
use crate::support::{cli, command, small_ranch, stdout};

const SIZE: u64 = 6 << 20;
/// Bytes that suffice to transfer a small change: two of the largest parts, and the lists.
const CHANGE_BYTES: u64 = 600 << 10;

/// A user whose requests pass a relay.
struct User {
    ranch: Ranch,
    key: String,
    relay: Relay,
}

impl User {
    /// The user has the file `in/ride.mp4`.
    async fn start() -> (Self, Vec<u8>) {
        let (ranch, key) = small_ranch("will").await;
        let relay = relay_with(ranch.addr(), "none").await;
        let mut video = vec![0; SIZE as usize];
        fastrand::Rng::with_seed(1).fill(&mut video);
        fs::create_dir(ranch.dir().join("in")).unwrap();
        fs::write(ranch.dir().join("in/ride.mp4"), &video).unwrap();
        (Self { ranch, key, relay }, video)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = through(&self.relay, command(&self.ranch, line.split(' ')), &self.key);
        command.current_dir(self.ranch.dir());
        command
    }

    /// Runs a command under a rule that counts bytes, and returns their number.
    async fn bytes(&self, rule: &str, line: &str) -> u64 {
        self.relay.set(rule.parse().unwrap()).await.unwrap();
        stdout(&self.command(line).output().await.unwrap());
        self.relay.hits()
    }

    /// Kills a command when the link has carried half of the file, and `out/` has `saved_min`
    /// bytes. On a busy machine, the carried bytes may still be in a socket buffer.
    async fn interrupt(&self, line: &str, saved_min: u64) {
        self.relay.set(format!("break-after={}", SIZE / 2).parse().unwrap()).await.unwrap();
        let mut command = self.command(&format!("{line} --patience-s=0"));
        let mut child = command.stderr(Stdio::null()).spawn().unwrap();
        let is_half = async || {
            (self.relay.hits() >= SIZE / 2 && self.saved_bytes() >= saved_min).then_some(())
        };
        until("half of the file", LIMIT, is_half).await.unwrap();
        // It may have ended by itself.
        let _ = child.kill().await;
    }

    fn saved_bytes(&self) -> u64 {
        let Ok(files) = fs::read_dir(self.ranch.dir().join("out")) else { return 0 };
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
    }

    fn has(&self, file: &str, contents: &[u8]) -> bool {
        fs::read(self.ranch.dir().join(file)).unwrap() == contents
    }
}

#[tokio::test]
async fn a_link_that_breaks_costs_few_bytes() {
    let (user, video) = User::start().await;
    for line in ["import in/", "export out/", "read ride.mp4 --output saved.mp4"] {
        let bytes = user.bytes("break-after=2000000", line).await;
        assert!((SIZE..SIZE * 13 / 10).contains(&bytes), "{line}: {bytes}");
    }
    assert!(user.has("out/ride.mp4", &video) && user.has("saved.mp4", &video));
    assert!(user.command("read ride.mp4").output().await.unwrap().stdout == video);
    // A proxy accepts only small bodies.
    user.bytes("body-limit=300000", "import in/ride.mp4 --at copy.mp4").await;
    assert!(cli(&user.ranch, &user.key, ["read", "copy.mp4"]).await.stdout == video);
}

#[tokio::test]
async fn another_process_continues_a_transfer_also_after_a_rename() {
    let (user, video) = User::start().await;
    user.interrupt("import in/", 0).await;
    assert!(user.bytes("count", "import in/").await < SIZE * 3 / 4);
    user.interrupt("export out/", SIZE / 3).await;
    user.bytes("count", "mv ride.mp4 gallop.mp4").await;
    assert!(user.bytes("count", "export out/").await < SIZE * 3 / 4);
    assert!(user.has("out/gallop.mp4", &video));
    assert_eq!(fs::read_dir(user.ranch.dir().join("out")).unwrap().count(), 2, "with the record");
}

#[tokio::test]
async fn only_what_the_other_side_lacks_is_transferred() {
    let (user, video) = User::start().await;
    let dir = user.ranch.dir();
    for number in 0..50 {
        fs::write(dir.join(format!("in/{number}.md")), &LARGE[..20_000]).unwrap();
    }
    for line in ["import in/", "export out/"] {
        user.bytes("count", line).await;
        assert!(user.bytes("count", line).await < 50_000, "{line}");
    }
    let edited = [&video[..3_000_000], b"a new line\n", &video[3_000_000..]].concat();
    fs::write(dir.join("out/ride.mp4"), &edited).unwrap();
    assert!(user.bytes("count", "import out/ --update").await < CHANGE_BYTES);
    assert!(user.bytes("count", "read ride.mp4 --output in/ride.mp4").await < CHANGE_BYTES);
    fs::rename(dir.join("in/ride.mp4"), dir.join("in/gallop.mp4")).unwrap();
    for line in ["import in/", "export out/"] {
        assert!(user.bytes("count", line).await < 100_000, "{line}");
    }
    assert!(user.has("out/gallop.mp4", &edited));
}

/// The text in which the relay changes a bit.
const MARK: &str = "QQQQ";

#[tokio::test]
async fn a_flipped_bit_is_never_stored_or_saved() {
    let (user, video) = User::start().await;
    let (flip, flip_response) = (format!("flip={MARK}"), format!("flip-response={MARK}"));
    // The relay misses a mark that spans two of its pieces.
    let marks = MARK.repeat(3);
    let large = [&video[..3_000_000], marks.as_bytes(), &video[3_000_000..]].concat();
    for (name, contents) in [("small.md", marks.as_bytes()), ("large.mp4", &large[..])] {
        fs::create_dir(user.ranch.dir().join(name)).unwrap();
        fs::write(user.ranch.dir().join(name).join(name), contents).unwrap();
        user.relay.set(flip.parse().unwrap()).await.unwrap();
        let line = format!("import {name}/");
        let first = user.command(&line).output().await.unwrap();
        assert!(user.relay.hits() > 0, "{name}");
        if !first.status.success() {
            user.bytes("none", &line).await;
        }
        assert!(user.bytes(&flip_response, &format!("read {name} --output saved")).await > 0);
        assert!(user.has("saved", contents), "{name}");
        assert!(user.bytes(&flip_response, "export out/").await > 0);
        assert!(user.has(&format!("out/{name}"), contents), "{name}");
    }
    // An appended text has no hash. This one travels uncompressed, so the relay finds the mark.
    let text = LARGE.replace(MARK, "");
    fs::write(user.ranch.dir().join("long.md"), text.repeat(5)).unwrap();
    user.bytes("none", "import long.md --at long.md").await;
    user.bytes("none", &format!("append long.md {marks}")).await;
    assert!(user.bytes(&flip_response, "read long.md --output saved").await > 0);
    assert!(user.has("saved", (text.repeat(5) + &marks).as_bytes()));
    // Bytes that are printed cannot be repaired.
    for name in ["large.mp4", "long.md"] {
        assert!(user.command(&format!("read {name}")).output().await.unwrap().status.success());
        user.relay.set(flip_response.parse().unwrap()).await.unwrap();
        let output = user.command(&format!("read {name}")).output().await.unwrap();
        assert!(!output.status.success(), "{name}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("damaged on the way"));
    }
}

#[tokio::test]
async fn two_downloads_to_one_file_do_not_mix() {
    let (user, old) = User::start().await;
    user.bytes("none", "import in/").await;
    user.relay.set("rate=100000".parse().unwrap()).await.unwrap();
    let mut slow = user.command("read ride.mp4 --output saved");
    let mut slow = slow.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let hidden = || {
        let entries = fs::read_dir(user.ranch.dir()).unwrap().flatten();
        entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(".download"))
    };
    let has_begun = async || hidden().find(|entry| entry.metadata().unwrap().len() > 0);
    until("the first bytes", LIMIT, has_begun).await.unwrap();
    let new: Vec<u8> = old.iter().rev().copied().collect();
    let dir = user.ranch.dir();
    fs::write(dir.join("in/ride.mp4"), &new).unwrap();
    let (folder, saved) = (format!("{}/in/", dir.display()), format!("{}/saved", dir.display()));
    stdout(&cli(&user.ranch, &user.key, ["import", &folder, "--update"]).await);
    stdout(&cli(&user.ranch, &user.key, ["read", "ride.mp4", "--output", &saved]).await);
    assert!(user.has("saved", &new));
    user.relay.set("none".parse().unwrap()).await.unwrap();
    assert!(slow.wait().await.unwrap().success());
    assert!(user.has("saved", &old) || user.has("saved", &new));
    assert_eq!(hidden().count(), 0);
}
