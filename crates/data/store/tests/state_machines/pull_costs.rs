//! Measures the traffic and the disk space of snapshots for large shards (R21, R22).

use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use ranch_store::StateOptions;

use crate::pull::fill;
use crate::pull_support::Link;
use crate::support::*;

/// The most disk space that a directory takes during `work`.
fn peak_bytes(dir: &Path, work: impl FnOnce()) -> u64 {
    std::thread::scope(|scope| {
        let (working, ended) = sync_channel::<()>(0);
        let watcher = scope.spawn(move || {
            let mut peak = 0;
            while ended.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout) {
                peak = peak.max(used_bytes(dir));
            }
            peak
        });
        work();
        drop(working);
        watcher.join().unwrap()
    })
}

/// Uses `du`, which counts a file with two links once.
fn used_bytes(dir: &Path) -> u64 {
    let output = std::process::Command::new("du").arg("-sb").arg(dir).output().unwrap().stdout;
    String::from_utf8(output).unwrap().split('\t').next().unwrap().parse().unwrap()
}

fn measure(scrolls: u64, bytes: usize) {
    let [mut source, mut target] = [(); 2].map(|()| Replica::with(StateOptions::default()));
    fill(&mut source, 0..scrolls, bytes);
    // Old rows on both sides of the new ones are the worst case for compactions.
    fill(&mut target, [0, scrolls].into_iter(), 10);
    let (dir, mut joining, mut catching_up) = (target.path().to_owned(), 0, 0);
    let peak = peak_bytes(&dir, || {
        for _ in 0..5 {
            let link = Link::to(source.store()).breaking_after(scrolls * bytes as u64 / 6);
            link.receive(target.store()).unwrap_err();
            joining += link.sent.get();
            drop(link);
            target.reopen();
            fill(&mut source, scrolls..=scrolls, 10);
        }
        joining += Link::to(source.store()).install(&mut target);
        fill(&mut source, (0..scrolls).step_by(scrolls as usize / 100), 500);
        catching_up = Link::to(source.store()).install(&mut target);
        target.store().compact_all();
    });
    assert_eq!(target.rows(), source.rows());
    let stored = used_bytes(&dir);
    println!(
        "bytes: {stored} stored, {peak} at peak, {joining} to join, {catching_up} to catch up"
    );
    assert!(joining <= stored * 12 / 10);
    assert!(catching_up <= stored * 3 / 100);
    assert!(peak <= stored * 12 / 10 + (128 << 20));
}

#[test]
fn a_million_notes() {
    measure(1_000_000, 400);
}

#[test]
fn three_gigabytes_of_files() {
    measure(3_000, 1_000_000);
}
