//! Damaged and missing manifests, and pieces of manifests and records.

use std::fs;
use std::time::Duration;

use ranch_http_client::{Http, Trust};
use ranch_proto::backup::digest;

use super::{Fixture, MANIFEST, manifest_of, options, year};
use crate::api::Api;
use crate::index::{Index, LastCheck};
use crate::manifest::ChunkRef;
use crate::records;
use crate::run::store_manifest;
use crate::scrub::Scrubber;
use crate::take::Taken;
use crate::transfer_rate::TransferRate;

/// Stores a backup whose manifest has pieces. Returns an equal backup, and the first piece.
async fn large_backup(it: &Fixture) -> (Taken, ChunkRef) {
    let unstored = |number: u32| ChunkRef::new(&digest(&number.to_be_bytes()), 1);
    let many: Vec<_> = (0..5_000).map(unstored).collect();
    let many: Vec<_> = many.iter().collect();
    let name = it.add(2025, &many).await;
    let taken = Taken { manifest: manifest_of(2025, &many), ..Taken::default() };
    (taken, it.repository.read(&name).await.unwrap().pieces.remove(0))
}

/// Overwrites both copies, and keeps their length.
fn ruin(it: &Fixture, piece: &ChunkRef) {
    let first = it.repository.path_of(&piece.digest);
    for path in [first.with_extension("copy"), first] {
        fs::write(path, vec![0; piece.bytes as usize]).unwrap();
    }
}

#[tokio::test]
async fn a_repaired_manifest_piece_counts_as_intact_immediately() {
    let it = Fixture::new(false).await;
    let (mut taken, piece) = large_backup(&it).await;
    let mut index = it.index().await;
    ruin(&it, &piece);
    index.contents.run = 1;
    let check = LastCheck { damaged: true, ..LastCheck::default() };
    index.contents.chunks.get_mut(&piece.digest).unwrap().last_check = Some(check);

    let (chunks, limiter) = (it.repository.list_chunks().await.unwrap(), TransferRate::new(0.0));
    let name = year(2026);
    store_manifest(&it.repository, &index, Some(&chunks), &name, 2, &mut taken).await.unwrap();
    assert_eq!(
        taken.stamps.keys().collect::<Vec<_>>(),
        [&piece.digest],
        "intact pieces are reused"
    );
    index.refresh(&it.repository).await.unwrap();
    let scrubber = Scrubber::new(&it.repository, &chunks, &limiter, None);
    scrubber.add(&mut index, &taken.stamps).await.unwrap();
    assert!(index.damaged_backups().is_empty() && index.damaged_chunks().is_empty());
}

#[tokio::test]
async fn an_unreadable_manifest_is_repaired_although_the_index_trusts_its_pieces() {
    let it = Fixture::new(false).await;
    let (mut taken, piece) = large_backup(&it).await;
    let mut index = it.index().await;
    ruin(&it, &piece);
    assert!(index.read_again(&it.repository, &year(2025)).await.unwrap().is_none());
    store_manifest(&it.repository, &index, None, &year(2026), 2, &mut taken).await.unwrap();
    index.refresh(&it.repository).await.unwrap();
    assert_eq!(index.catalog().iter().filter(|entry| entry.origin.is_some()).count(), 2);
}

#[tokio::test]
async fn only_readable_record_pieces_are_reused() {
    let it = Fixture::new(false).await;
    let (copied, ruined) = (it.store("copied").await, it.store("ruined").await);
    it.repository.store_copy(&copied, "copied".into()).await.unwrap();
    fs::remove_file(it.repository.path_of(&copied.digest)).unwrap();
    ruin(&it, &ruined);
    let mut manifest = manifest_of(2026, &[&copied]);
    manifest.more_records = vec![ruined, ChunkRef::new(&digest(b"missing"), 7)];
    // No request is sent.
    let http = Http::new("http://127.0.0.1:1", &Trust::System, None).unwrap();
    let api = Api::new(http, Duration::ZERO, options(&it.root, None).console);
    records::reuse(&api, &it.repository, &manifest).await.unwrap();
    let reused: Vec<_> = api.record_pieces.lock().values().cloned().collect();
    assert_eq!(reused, ["copied"]);
}

#[tokio::test]
async fn ten_runs_in_a_month_read_every_manifest_and_each_reads_a_share() {
    let it = Fixture::new(false).await;
    let chunk = it.store("hay").await;
    for in_year in 2001..=2020 {
        it.add(in_year, &[&chunk]).await;
    }
    let mut index = it.index().await;
    // The damage is silent, because this test does not compare the index with a listing.
    fs::write(it.file(&year(2020), MANIFEST), "rotten").unwrap();
    let (chunks, limiter) = (it.repository.list_chunks().await.unwrap(), TransferRate::new(0.0));
    let previous_s = ranch_platform::host::unix_time().as_secs() - 71 * 3600;
    let scrubber = Scrubber::new(&it.repository, &chunks, &limiter, None);
    let trusted = |index: &Index| index.catalog().len();
    for run in 1..=10 {
        assert_eq!(trusted(&index), 20, "run {run}");
        index.contents.run = run;
        scrubber.read_manifests(&mut index, previous_s).await.unwrap();
    }
    assert_eq!(trusted(&index), 19);
}
