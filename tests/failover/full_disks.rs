//! Full disks. Each node has a small file system, which only root can mount.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use http::Method;
use ranch_chaos::layout::{Layout, scratch_dir};
use ranch_chaos::ranch::{ADMIN_KEY, Ranch};
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Cluster};
use ranch_config::StorageConfig;
use tempfile::TempDir;

use crate::failover::{LIMIT, TENANT, judge, leader_and_follower, load};
use crate::support::programs::skip;
use crate::support::{BINARY, assert_contains, metric_values, start_and_wait, wait_until_formed};

/// Size of a node's disk, a tenth of which is reserved.
const DISK_MIB: u64 = 1_024;
/// R8 promises that a write is refused within a second. This allows for a debug build on a busy
/// machine.
const REFUSED_WITHIN: Duration = Duration::from_secs(3);
/// R8: time until writes succeed after space was freed.
const WRITABLE_WITHIN: Duration = Duration::from_secs(10);
const AT: &str = "1.1.1/1.1.1/1.1.1";

/// The command that makes a file system.
type Mkfs = &'static [&'static str];
const EXT4: Mkfs = &["mkfs.ext4", "-q", "-m", "0"];
const XFS: Mkfs = &["mkfs.xfs", "-q"];

/// A mounted file system; unmounted when dropped.
struct Disk {
    mount: PathBuf,
}

impl Disk {
    fn make(dir: &Path, node: u32, mib: u64, mkfs: Mkfs) -> Self {
        let (image, mount) = (dir.join(format!("{node}.img")), dir.join(format!("{node}")));
        fs::create_dir(&mount).unwrap();
        fs::File::create(&image).unwrap().set_len(mib << 20).unwrap();
        let run = |program: &str, args: &[&str], path: &Path| {
            let done = Command::new(program).args(args).arg(&image).arg(path).status().unwrap();
            assert!(done.success(), "{program}");
        };
        let made = Command::new(mkfs[0]).args(&mkfs[1..]).arg(&image).status().unwrap();
        assert!(made.success(), "{mkfs:?}");
        run("mount", &["-o", "loop"], &mount);
        fs::create_dir(mount.join("data")).unwrap();
        Self { mount }
    }

    fn free_bytes(&self) -> u64 {
        let stat = rustix::fs::statvfs(&self.mount).unwrap();
        stat.f_bavail * stat.f_frsize
    }

    /// Fills the disk except for a few blocks.
    fn fill(&self) {
        self.fill_but(0);
    }

    /// Fills the disk except for `left` bytes.
    fn fill_but(&self, left: u64) {
        let filler = fs::File::create(self.mount.join("filler")).unwrap();
        // The file's metadata needs some space, too. The node may recreate its reserve file at any
        // time, so each attempt measures again.
        let is_filled = (0..64).any(|less| {
            let taken = 512 * filler.metadata().unwrap().blocks();
            let free_bytes = taken + self.free_bytes() - left;
            let flags = rustix::fs::FallocateFlags::empty();
            rustix::fs::fallocate(&filler, flags, 0, free_bytes - (less << 16)).is_ok()
        });
        assert!(is_filled, "the disk can be filled");
    }

    /// Takes all space that has become free. Returns whether the node has given up its reserve
    /// file, and the disk is full nevertheless.
    fn take_the_rest(&self) -> bool {
        let has_reserve = self.mount.join("data/reserve").exists();
        let filler = fs::OpenOptions::new().write(true).open(self.mount.join("filler")).unwrap();
        for step in [1 << 20, 1 << 12] {
            let flags = rustix::fs::FallocateFlags::empty();
            let end = || filler.metadata().unwrap().len();
            while rustix::fs::fallocate(&filler, flags, end(), step).is_ok() {}
        }
        // XFS keeps some space that it gives to no file.
        !has_reserve && self.free_bytes() < 1 << 19
    }

    fn free(&self) {
        fs::remove_file(self.mount.join("filler")).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.mount).status();
    }
}

/// Starts a ranch whose nodes have separate disks. Returns it with a tenant's key, or `None` if
/// this user may not mount file systems.
async fn ranch_on_disks(mib: u64) -> Option<(Ranch, String, Vec<Disk>, TempDir)> {
    ranch_on(EXT4, mib).await
}

async fn ranch_on(mkfs: Mkfs, mib: u64) -> Option<(Ranch, String, Vec<Disk>, TempDir)> {
    if !rustix::process::geteuid().is_root() {
        skip("only root can mount the small file systems of this test");
        return None;
    }
    let place = scratch_dir().unwrap();
    let flush_interval_ms = StorageConfig::default().flush_interval_ms;
    let layout = Layout { flush_interval_ms, ..Layout::default() };
    let mut ranch = Ranch::prepare(BINARY, &layout).unwrap();
    let disks = ranch.node_ids().into_iter().map(|id| Disk::make(place.path(), id, mib, mkfs));
    let disks: Vec<_> = disks.collect();
    for (id, disk) in ranch.node_ids().into_iter().zip(&disks) {
        symlink(disk.mount.join("data"), &ranch.node_config(id).unwrap().data_dir).unwrap();
    }
    start_and_wait(&mut ranch).await;
    wait_until_formed(&ranch, layout.nodes).await;
    let key = ranch.add_tenant(TENANT).await.unwrap();
    Some((ranch, key, disks, place))
}

async fn wait_until_writable(client: &mut Client) {
    let write = async || client.write("p", AT, "more").await.ok().filter(|it| it.status == 200);
    until("writes to succeed", LIMIT, write).await.unwrap();
}

/// Waits until all replicas are up to date. Restarts nodes that exit.
async fn wait_until_healthy(ranch: &mut Ranch) {
    let healthy = until("every replica to catch up", LIMIT, async || {
        ranch.start_all().unwrap();
        ranch.cluster().await.ok().filter(Cluster::is_healthy)
    });
    healthy.await.unwrap();
}

/// R8.
#[tokio::test]
async fn full_disks_refuse_only_writes() {
    fill_and_free_all_disks(|_, _| {}).await;
}

/// R8, with its time limits.
#[tokio::test]
async fn writes_stop_and_resume_in_time() {
    fill_and_free_all_disks(|took, limit| assert!(took < limit, "{took:?} exceeds {limit:?}"))
        .await;
}

/// While all disks are full, writes are refused with an explanation, and reads and
/// deletes succeed. Writes succeed again after space was freed. A process that was writing may
/// exit, and is restarted as by `ranch up` or systemd. `check_time` gets each delay and its limit.
async fn fill_and_free_all_disks(check_time: fn(Duration, Duration)) {
    let Some((mut ranch, key, disks, _place)) = ranch_on_disks(DISK_MIB).await else { return };
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    for number in 1..=20 {
        let at = format!("1.1.1/1.1.1/1.1.{number}");
        assert_eq!(client.write("p", &at, "x".repeat(10_000)).await.unwrap().status, 200);
    }
    disks.iter().for_each(Disk::fill);
    let filled = Instant::now();
    let mut client_ro = ranch.client(Some(&key)).with_limit(LIMIT);
    let refused = until("writes to be refused", LIMIT, async || {
        ranch.start_all().unwrap();
        let answer = client.write("p", AT, "more").await.ok()?;
        (answer.status == 507).then_some(answer)
    });
    let refused = refused.await.unwrap();
    check_time(filled.elapsed(), REFUSED_WITHIN);
    assert!(refused.text().contains("the disk of node"), "{}", refused.text());
    assert!(!refused.header("retry-after").is_empty());
    // Each node notices its full disk at another moment, and the last one may still take over.
    let all_know = |cluster: &Cluster| {
        let is_full = |it: &&String| it.starts_with("the disk of") && it.contains("is full");
        cluster.problems.iter().filter(is_full).count() == disks.len()
    };
    let reported = until("all nodes to report a full disk", LIMIT, async || {
        ranch.start_all().unwrap();
        ranch.cluster().await.ok().filter(all_know)
    });
    reported.await.unwrap();
    let asked = Instant::now();
    assert_eq!(client.write("p", AT, "more").await.unwrap().status, 507);
    check_time(asked.elapsed(), Duration::from_secs(1));
    assert_eq!(client_ro.read("p", "1.1.1/1.1.1/1.1.7").await.unwrap().text().len(), 10_000);
    assert_contains(&ranch.add_tenant("late").await.unwrap_err().to_string(), &["507"]);
    let gone = client.delete("p", "1.1.1/1.1.1/1.1.9").await.unwrap();
    assert_eq!(gone.status, 200, "a full disk does not prevent deletes: {}", gone.text());
    assert_eq!(client_ro.read("p", "1.1.1/1.1.1/1.1.9").await.unwrap().status, 404);
    disks.iter().for_each(Disk::free);
    let freed = Instant::now();
    let accepted = until("writes to succeed", LIMIT, async || {
        ranch.start_all().unwrap();
        (client.write("p", AT, "more").await.ok()?.status == 200).then_some(())
    });
    accepted.await.unwrap();
    check_time(freed.elapsed(), WRITABLE_WITHIN);
    // The meta group's leader may still count the disks as full.
    let added = async || ranch.add_tenant("another").await.ok();
    until("tenants to be accepted", LIMIT, added).await.unwrap();
    wait_until_healthy(&mut ranch).await;
}

/// R8: another process takes every byte, also those of the reserve, and does so again as soon as
/// the nodes accept writes.
#[tokio::test]
async fn nodes_outlast_disks_without_a_free_byte() {
    let Some((mut ranch, key, disks, _place)) = ranch_on_disks(DISK_MIB).await else { return };
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    for round in 1..=2 {
        let at = format!("1.1.1/1.1.1/2.1.{round}");
        assert_eq!(client.write("p", &at, "text").await.unwrap().status, 200);
        disks.iter().for_each(Disk::fill);
        let exhausted = until("the reserves to be used up", LIMIT, async || {
            let status = client.write("p", AT, "more").await.ok()?.status;
            (disks.iter().all(Disk::take_the_rest) && status == 507).then_some(())
        });
        exhausted.await.unwrap();
        let measured = until("the nodes to report it", LIMIT, async || {
            let free = metric_values(&ranch, "ranch_disk_free_bytes{").await.into_iter();
            (free.filter(|bytes| *bytes < 1e6).count() == disks.len()).then_some(())
        });
        measured.await.unwrap();
        assert_eq!(client.read("p", &at).await.unwrap().text(), "text");
        let deleted = client.delete("p", &at).await.unwrap();
        assert_eq!(deleted.status, 200, "{}", deleted.text());
        assert_eq!(client.read("p", &at).await.unwrap().status, 404);
        disks.iter().for_each(Disk::free);
        wait_until_writable(&mut client).await;
        // Otherwise a node that is still full could refuse the first write of the next round.
        let all_free = |it: &Cluster| !it.problems.iter().any(|it| it.contains("is full"));
        ranch.wait_cluster("all nodes to have space", LIMIT, all_free).await.unwrap();
    }
    assert!(ranch.node_ids().into_iter().all(|id| ranch.node(id).unwrap().is_running()));
    wait_until_healthy(&mut ranch).await;
}

/// Takes every byte of the disks, also those that the nodes' reserve files held.
async fn take_the_last_byte(disks: &[Disk]) {
    disks.iter().for_each(Disk::fill);
    let is_taken = async || disks.iter().all(Disk::take_the_rest).then_some(());
    until("the reserves to be used up", LIMIT, is_taken).await.unwrap();
}

/// Stores `count` texts of 256 KiB that hardly compress, in the folder `big/`.
async fn store_large_texts(client: &mut Client, count: u64) {
    let mut random = fastrand::Rng::with_seed(8);
    for number in 0..count {
        let text: String = (0..256 << 10).map(|_| random.alphanumeric()).collect();
        let written = client.write("p", &format!("big/{number}"), text).await.unwrap();
        assert_eq!(written.status, 200, "{}", written.text());
    }
}

/// Repeats a deletion until it succeeds.
async fn delete_eventually(client: &mut Client, target: &str) {
    let delete = async || {
        let answer = client.call(Method::DELETE, target).await.ok()?;
        println!("{target}: {} {}", answer.status, answer.text());
        matches!(answer.status, 200 | 404).then_some(())
    };
    until("a deletion to succeed", LIMIT, delete).await.unwrap();
}

/// R8: after another program has taken the last byte, nodes serve reads, start, and are freed by
/// an erasure and a purge. The other program's file stays.
async fn nodes_are_freed_without_a_free_byte(mkfs: Mkfs) {
    let Some((mut ranch, key, disks, _place)) = ranch_on(mkfs, 400).await else { return };
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    assert_eq!(client.write("p", AT, "text").await.unwrap().status, 200);
    let big = ranch.add_tenant("big").await.unwrap();
    for (is_killed, owner, target, freeing_key) in [
        (false, key.as_str(), "/api/v2/delete/big/?p=p&recursive=true&erase=true", key.as_str()),
        (true, big.as_str(), "/api/v2/admin/tenants/big?purge=true", ADMIN_KEY),
    ] {
        store_large_texts(&mut ranch.client(Some(owner)).with_limit(LIMIT), 200).await;
        take_the_last_byte(&disks).await;
        if is_killed {
            ranch.kill_all_nodes().unwrap();
            // The file system frees the temporary files of killed processes with a delay.
            let is_taken = async || disks.iter().all(Disk::take_the_rest).then_some(());
            until("the disks to stay full", LIMIT, is_taken).await.unwrap();
            ranch.start_all().unwrap();
            let read = async || client.read("p", AT).await.ok().filter(|it| it.status == 200);
            until("a read after the start", LIMIT, read).await.unwrap();
        }
        assert_eq!(client.read("p", AT).await.unwrap().text(), "text");
        delete_eventually(&mut ranch.client(Some(freeing_key)).with_limit(LIMIT), target).await;
        let write = async || client.write("p", AT, "text").await.ok().filter(|it| it.status == 200);
        until("writes to succeed", LIMIT, write).await.unwrap();
        assert!(ranch.node_ids().into_iter().all(|id| ranch.node(id).unwrap().is_running()));
        disks.iter().for_each(Disk::free);
        let is_restored = |disk: &Disk| disk.mount.join("data/reserve").exists();
        let are_restored = async || disks.iter().all(is_restored).then_some(());
        until("the nodes to reserve space again", LIMIT, are_restored).await.unwrap();
        wait_until_healthy(&mut ranch).await;
    }
}

#[tokio::test]
async fn nodes_are_freed_without_a_free_byte_on_ext4() {
    nodes_are_freed_without_a_free_byte(EXT4).await;
}

#[tokio::test]
async fn nodes_are_freed_without_a_free_byte_on_xfs() {
    nodes_are_freed_without_a_free_byte(XFS).await;
}

/// R8, R10: a replica whose disk alone is full learns of the purge that frees it.
#[tokio::test]
async fn one_full_disk_is_freed_by_a_purge() {
    let Some((mut ranch, _, disks, _place)) = ranch_on_disks(400).await else { return };
    let big = ranch.add_tenant("big").await.unwrap();
    store_large_texts(&mut ranch.client(Some(&big)).with_limit(LIMIT), 280).await;
    wait_until_healthy(&mut ranch).await;
    take_the_last_byte(&disks[..1]).await;
    let mut admin = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    delete_eventually(&mut admin, "/api/v2/admin/tenants/big?purge=true").await;
    let is_freed = async || (disks[0].free_bytes() > 40 << 20).then_some(());
    until("the disk to be freed", 3 * LIMIT, is_freed).await.unwrap();
    wait_until_healthy(&mut ranch).await;
}

/// R6, R8: one full disk prevents no write, whichever node leads, and the node catches up
/// afterwards.
#[tokio::test]
async fn one_full_disk_prevents_no_write() {
    let Some((mut ranch, key, disks, _place)) = ranch_on_disks(DISK_MIB).await else { return };
    let running = load(&ranch, &key, 31).await;
    let (leader, follower) = leader_and_follower(&ranch).await;
    for full in [follower, leader] {
        let disk = &disks[full as usize - 1];
        disk.fill();
        let has_moved = |it: &Cluster| it.leader_of(TENANT).is_some_and(|now| now != full);
        ranch.wait_cluster("a leader with free disk space", LIMIT, has_moved).await.unwrap();
        ranch.start_all().unwrap();
        running.progress(100, LIMIT).await.expect("requests succeed");
        // R15: a full disk costs no history.
        let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
        let written = client.write("undo", AT, "hay").await.unwrap();
        assert_eq!(client.delete("undo", AT).await.unwrap().status, 200);
        let target = format!("/api/v2/read/{AT}?p=undo&at={}", written.header("x-ranch-revision"));
        assert_eq!(client.get(&target).await.unwrap().text(), "hay");
        disk.free();
        wait_until_healthy(&mut ranch).await;
    }
    assert_eq!(running.failed(), 0, "no request failed");
    judge(&ranch, running).await;
}

/// Fills the disks with a tenant's data, purges the tenant, and waits until writes succeed again.
/// `left` is the space that other files leave on each disk.
async fn a_purge_frees_full_disks(mib: u64, left: u64) {
    let Some((mut ranch, _, disks, _place)) = ranch_on_disks(mib).await else { return };
    for disk in &disks {
        disk.fill_but(left);
    }
    let (big, small) =
        (ranch.add_tenant("big").await.unwrap(), ranch.add_tenant("small").await.unwrap());
    let free_bytes = disks.iter().map(Disk::free_bytes).min().unwrap();
    // The texts are hardly compressible, because others would not fill a disk.
    let mut random = fastrand::Rng::with_seed(16);
    let mut piece = || (0..16 << 10).map(|_| random.alphanumeric()).collect::<String>();
    let pieces: Vec<_> = (0..16).map(|_| piece()).collect();
    let mut stored = 0;
    let mut client = ranch.client(Some(&big)).with_limit(LIMIT);
    loop {
        let at = format!("1.1.1/1.1.1/1.1.{}", stored + 1);
        // Each part differs from those of the other texts, because equal parts are stored once.
        match client.write("p", &at, pieces.join(&at)).await.unwrap().status {
            200 => stored += 1,
            status => break assert_eq!(status, 507, "{stored} are stored"),
        }
    }
    println!("{stored} texts of 256 KiB fill {} MiB", free_bytes >> 20);
    let mut client = ranch.client(Some(&small)).with_limit(LIMIT);
    let purged = until("the tenant to be purged", LIMIT, async || {
        let mut admin = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
        let answer =
            admin.call(Method::DELETE, "/api/v2/admin/tenants/big?purge=true").await.ok()?;
        matches!(answer.status, 200 | 404).then_some(())
    });
    purged.await.unwrap();
    let freed = Instant::now();
    wait_until_writable(&mut client).await;
    assert!(freed.elapsed() < WRITABLE_WITHIN, "writes succeeded after {:?}", freed.elapsed());
    println!("writes succeeded after {:?}", freed.elapsed());
    // The log keeps some files for reuse.
    let reclaimed = until("the space to be reclaimed", LIMIT, async || {
        disks.iter().all(|disk| disk.free_bytes() > free_bytes / 2).then_some(())
    });
    reclaimed.await.unwrap();
    assert!(ranch.node_ids().into_iter().all(|id| ranch.node(id).unwrap().is_running()));
    wait_until_healthy(&mut ranch).await;
}

/// R5, R8: a disk of 400 MB, of which 40 MB are reserved.
#[tokio::test]
async fn a_purge_frees_small_disks() {
    a_purge_frees_full_disks(400, 110 << 20).await;
}

/// R5, R8: a disk of 20 GB, of which 512 MB are reserved.
#[tokio::test]
async fn a_purge_frees_large_disks() {
    a_purge_frees_full_disks(20 << 10, 680 << 20).await;
}
