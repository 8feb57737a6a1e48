//! A repository in a directory, with its index and pruning.

mod pieces;

use std::fs;
use std::path::Path;

use indicatif::ProgressBar;
use tempfile::TempDir;

use super::*;
use crate::index::{Index, LastCheck};
use crate::manifest::StoredTenant;
use crate::prune::{PruneResult, prune};
use crate::retention::Retention;

fn options(root: &Path, key: Option<&Path>) -> RepositoryOptions {
    RepositoryOptions {
        location: Location::Directory(root.to_owned()),
        key: key.map(|file| Arc::new(EncryptionKey::read_file(file).unwrap())),
        patience: Duration::ZERO,
        idle_timeout: Duration::ZERO,
        console: Console { print_notice: |_| {}, create_bar: |_, _| ProgressBar::hidden() },
    }
}

async fn open_error(options: &RepositoryOptions) -> BackupError {
    Repository::read_with(options, async |_| Ok::<(), BackupError>(())).await.unwrap_err()
}

/// The name of a backup of this year.
fn year(year: u32) -> String {
    catalog::name_of(&format!("{year}-01-01T00:00:00Z"))
}

fn removed(backups: usize, chunks: usize) -> PruneResult {
    PruneResult { backups, chunks, ..PruneResult::default() }
}

fn manifest_of(in_year: u32, chunks: &[&ChunkRef]) -> Manifest {
    let records = chunks[0].clone();
    let chunks = chunks.iter().map(|chunk| (*chunk).clone()).collect();
    Manifest {
        begun: format!("{in_year}-01-01T00:00:00Z"),
        records,
        tenants: vec![StoredTenant { chunks, ..StoredTenant::default() }],
        ..Manifest::default()
    }
}

struct Fixture {
    repository: Repository,
    root: PathBuf,
    dir: TempDir,
}

impl Fixture {
    async fn new(is_encrypted: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (root, key) = (dir.path().join("b"), dir.path().join("key"));
        EncryptionKey::create_file(&key).unwrap();
        let options = options(&root, is_encrypted.then_some(key.as_path()));
        Self { repository: Repository::open_or_create(&options).await.unwrap(), root, dir }
    }

    async fn store(&self, text: &'static str) -> ChunkRef {
        let chunk = ChunkRef::new(&digest(text.as_bytes()), text.len() as u64);
        self.repository.store(&chunk, text.into()).await.unwrap();
        chunk
    }

    fn has(&self, chunk: &ChunkRef) -> bool {
        self.repository.path_of(&chunk.digest).exists()
    }

    /// Loads, updates and saves the index, as each run does.
    async fn index(&self) -> Index {
        let mut index = Index::open(&self.repository).await.unwrap();
        index.save(&self.repository).await.unwrap();
        index
    }

    async fn add(&self, in_year: u32, chunks: &[&ChunkRef]) -> String {
        let manifest = manifest_of(in_year, chunks);
        let catalog = self.index().await.catalog();
        let name = catalog::unused_name(&catalog, &manifest.begun, false);
        let sequence = catalog::next_sequence(&catalog);
        self.repository.add_backup(&name, sequence, &manifest, |_| false).await.unwrap();
        name
    }

    async fn try_prune(&self, keep: u32) -> Result<Option<PruneResult>, BackupError> {
        let chunks = self.repository.list_chunks().await.unwrap();
        let retention = Retention { last: Some(keep), ..Retention::default() };
        prune(&self.repository, &mut self.index().await, &chunks, "", retention).await
    }

    async fn prune(&self, keep: u32) -> PruneResult {
        self.try_prune(keep).await.unwrap().unwrap()
    }

    async fn names(&self) -> Vec<String> {
        self.index().await.catalog().into_iter().map(|entry| entry.name).collect()
    }

    async fn choose(&self, name: Option<&str>) -> Result<String, BackupError> {
        Ok(self.index().await.choose(&self.repository, name).await?.name)
    }

    fn file(&self, backup: &str, file: &str) -> PathBuf {
        self.root.join(BACKUPS).join(backup).join(file)
    }
}

#[tokio::test]
async fn chunks_that_only_old_backups_need_are_removed() {
    for is_encrypted in [false, true] {
        let it = Fixture::new(is_encrypted).await;
        let (both, old, new) =
            (it.store("both").await, it.store("old").await, it.store("new").await);
        assert_eq!(it.add(2026, &[&both, &old]).await, year(2026));
        let second = it.add(2026, &[&both, &new]).await;
        assert_eq!(second, format!("{}-2", year(2026)));
        it.store("cut short").await;
        assert_eq!(it.prune(2).await, removed(0, 1));
        assert_eq!(it.prune(1).await, removed(1, 1));
        assert_eq!(it.names().await, [second.as_str()]);
        assert!(it.has(&both) && it.has(&new) && !it.has(&old));
        assert_eq!(it.repository.chunk(&new).await.unwrap(), "new");
        assert_eq!(it.choose(None).await.unwrap(), second);
        assert_eq!(fs::read_dir(it.root.join(BACKUPS)).unwrap().count(), 1);
    }
}

#[tokio::test]
async fn a_large_manifest_and_a_large_index_are_stored_in_pieces() {
    let it = Fixture::new(true).await;
    let chunk = it.store("hay").await;
    let unstored = |number: u32| ChunkRef::new(&digest(&number.to_be_bytes()), 1);
    let many: Vec<_> = std::iter::once(chunk.clone()).chain((0..70_000).map(unstored)).collect();
    let name = it.add(2025, &many.iter().collect::<Vec<_>>()).await;
    let contents = it.index().await.contents;
    assert!(Index::load(&it.repository).await.unwrap() == contents);
    assert_eq!(it.prune(1).await, removed(0, 0));
    let stored = it.repository.read(&name).await.unwrap();
    assert!(stored.manifest.tenants[0].chunks == many);
    let pieces = stored.pieces.iter().map(|piece| it.repository.path_of(&piece.digest));
    let others = [it.file(&name, MANIFEST), it.root.join("index"), it.root.join("index.1")];
    assert!(pieces.chain(others).all(|path| fs::metadata(path).unwrap().len() < 5 << 20));

    it.add(2026, &[&chunk]).await;
    assert_eq!(it.prune(1).await, removed(1, stored.pieces.len()));
    it.index().await;
    assert!(!it.root.join("index.1").exists());
}

#[tokio::test]
async fn similar_manifests_share_pieces_and_survive_damage_to_them() {
    let it = Fixture::new(false).await;
    let unstored = |number: u32| ChunkRef::new(&digest(&number.to_be_bytes()), 1);
    let mut many: Vec<_> = (0..10_000).map(unstored).collect();
    let first = it.add(2025, &many.iter().collect::<Vec<_>>()).await;
    many.insert(5_000, unstored(u32::MAX));
    let second = it.add(2026, &many.iter().collect::<Vec<_>>()).await;
    let earlier = it.repository.read(&first).await.unwrap().pieces;
    for piece in &earlier {
        fs::write(it.repository.path_of(&piece.digest), "x").unwrap();
    }
    let later = it.repository.read(&second).await.unwrap();
    assert!(later.manifest.tenants[0].chunks == many);
    let new = later.pieces.iter().filter(|piece| !earlier.contains(piece)).count();
    assert!(new <= 3 && later.pieces.len() > 8, "{new} of {}", later.pieces.len());
}

#[tokio::test]
async fn the_index_knows_exactly_which_backups_need_a_chunk() {
    let it = Fixture::new(false).await;
    let (returning, between) = (it.store("returning").await, it.store("between").await);
    for (in_year, chunk) in [(2001, &returning), (2002, &between), (2003, &returning)] {
        it.add(in_year, &[chunk]).await;
    }
    let mut index = it.index().await;
    index.remove(&[year(2001)]);
    assert_eq!(index.contents.chunks.len(), 2);
    index.remove(&[year(2003)]);
    assert_eq!(index.contents.chunks.keys().collect::<Vec<_>>(), [&between.digest]);
}

#[tokio::test]
async fn the_newest_intact_backup_is_never_removed() {
    let it = Fixture::new(false).await;
    let (a, b, bad) = (it.store("a").await, it.store("b").await, it.store("bad").await);
    for (in_year, chunk) in [(2001, &a), (2002, &b), (2003, &bad), (2004, &bad)] {
        it.add(in_year, &[chunk]).await;
    }
    let mut index = it.index().await;
    let check = LastCheck { damaged: true, ..LastCheck::default() };
    index.contents.chunks.get_mut(&bad.digest).unwrap().last_check = Some(check);
    index.save(&it.repository).await.unwrap();
    assert_eq!(it.prune(1).await, PruneResult { spared: Some(year(2002)), ..removed(2, 1) });
    assert_eq!(it.names().await, [2002, 2004].map(year));
    assert!(it.has(&b) && !it.has(&a));
    it.add(2005, &[&it.store("a").await]).await;
    assert_eq!(it.prune(2).await, removed(0, 0));
    assert_eq!(it.names().await, [2002, 2004, 2005].map(year));
}

#[tokio::test]
async fn records_are_intact_while_one_copy_is() {
    let it = Fixture::new(false).await;
    let chunk = it.store("hay").await;
    it.repository.store_copy(&chunk, "hay".into()).await.unwrap();
    it.add(2026, &[&chunk]).await;
    let first = it.repository.path_of(&chunk.digest);
    let copy = first.with_extension("copy");
    for path in [&first, &copy] {
        fs::write(path, b"hey").unwrap();
        assert_eq!(it.repository.records(&chunk).await.unwrap(), "hay");
        it.repository.check(&chunk, true).await.unwrap();
        assert_eq!(fs::read(path).unwrap(), b"hay", "the intact copy replaces it");
    }
    assert_eq!(it.prune(1).await.chunks, 0);
    assert!(copy.exists());
    fs::remove_file(first).unwrap();
    fs::write(copy, b"hey").unwrap();
    assert!(it.repository.check(&chunk, true).await.unwrap_err().is_damage());
    assert!(matches!(it.repository.records(&chunk).await, Err(BackupError::MissingChunk { .. })));
}

#[tokio::test]
async fn a_damaged_index_is_rebuilt() {
    let it = Fixture::new(false).await;
    it.add(2026, &[&it.store("hay").await]).await;
    let contents = it.index().await.contents;
    assert_eq!(Index::load(&it.repository).await.unwrap(), contents);
    let path = it.root.join(INDEX);
    let whole = fs::read(&path).unwrap();
    let changed = |at: usize| [&whole[..at], &[whole[at] ^ 1], &whole[at + 1..]].concat();
    for damaged in [changed(0), changed(whole.len() - 3), whole[..9].to_vec()] {
        fs::write(&path, damaged).unwrap();
        assert!(Index::load(&it.repository).await.unwrap_err().is_damage());
        assert_eq!(it.index().await.contents, contents);
    }
}

#[tokio::test]
async fn each_kind_of_damage_has_its_own_error() {
    let it = Fixture::new(false).await;
    let chunk = it.store("hay").await;
    let name = it.add(2026, &[&chunk]).await;
    assert_eq!(it.choose(None).await.unwrap(), name);
    fs::write(it.repository.path_of(&chunk.digest), b"hey").unwrap();
    assert!(matches!(it.repository.chunk(&chunk).await, Err(BackupError::DamagedChunk { .. })));
    fs::remove_file(it.repository.path_of(&chunk.digest)).unwrap();
    assert!(matches!(it.repository.chunk(&chunk).await, Err(BackupError::MissingChunk { .. })));
    let text = fs::read(it.file(&name, MANIFEST)).unwrap();
    fs::write(it.file(&name, MANIFEST), &text[..text.len() / 2]).unwrap();
    assert!(matches!(it.choose(None).await, Err(BackupError::Manifest { .. })));
    assert!(matches!(it.choose(Some("x")).await, Err(BackupError::NoBackup { .. })));
    fs::remove_file(it.file(&name, MANIFEST)).unwrap();
    assert!(matches!(it.choose(None).await, Err(BackupError::Manifest { .. })));
}

#[tokio::test]
async fn a_directory_contains_only_backups_and_has_one_writer() {
    let it = Fixture::new(false).await;
    let other = options(it.dir.path(), None);
    assert!(matches!(open_error(&other).await, BackupError::NoDirectory { .. }));
    let created = Repository::open_or_create(&other).await;
    assert!(matches!(created, Err(BackupError::OtherDirectory { .. })));
    let same = options(&it.root, None);
    assert!(matches!(Repository::open_or_create(&same).await, Err(BackupError::InUse { .. })));
    assert!(matches!(it.choose(None).await, Err(BackupError::NoCompleteBackup { .. })));
    fs::write(it.root.join(FORMAT_FILE), "ranch-backup 3\n").unwrap();
    assert!(matches!(open_error(&same).await, BackupError::Format { .. }));
}

#[tokio::test]
async fn a_reader_delays_pruning_but_not_backups() {
    let it = Fixture::new(false).await;
    it.add(2025, &[&it.store("old").await]).await;
    let pruned = Repository::read_with(&options(&it.root, None), async |_| {
        it.add(2026, &[&it.store("new").await]).await;
        it.try_prune(1).await
    })
    .await;
    assert_eq!(pruned.unwrap(), None);
    assert_eq!(it.prune(1).await, removed(1, 1));
}

#[tokio::test]
async fn a_wrong_clock_does_not_change_the_order() {
    let it = Fixture::new(false).await;
    let chunk = it.store("hay").await;
    for in_year in [2099, 2026, 1970] {
        it.add(in_year, &[&chunk]).await;
    }
    it.prune(2).await;
    assert_eq!(it.names().await, [2026, 1970].map(year));
    assert_eq!(it.choose(None).await.unwrap(), year(1970));
}

#[tokio::test]
async fn unreadable_and_renamed_backups_keep_their_chunks() {
    for is_encrypted in [false, true] {
        let it = Fixture::new(is_encrypted).await;
        let (old, new) = (it.store("old").await, it.store("new").await);
        let name = it.add(2025, &[&old]).await;
        it.add(2026, &[&new]).await;
        let (backup, manifest) = (it.repository.path_of_backup(&name), it.file(&name, MANIFEST));
        let whole = fs::read(&manifest).unwrap();
        fs::write(&manifest, "ranch-backup 2 x\n").unwrap();
        let pruned = it.try_prune(1).await;
        assert!(matches!(pruned, Err(BackupError::NotPruned { path }) if path == backup));
        fs::write(&manifest, whole).unwrap();
        fs::rename(&backup, backup.with_file_name("before-upgrade")).unwrap();
        assert_eq!(it.prune(1).await, PruneResult::default());
        assert!(it.has(&old));
        assert_eq!(it.names().await, ["before-upgrade".to_owned(), year(2026)]);
    }
}

#[tokio::test]
async fn foreign_entries_stay_and_remains_of_interrupted_runs_go() {
    let it = Fixture::new(false).await;
    let (old, new) = (it.store("old").await, it.store("new").await);
    it.add(2025, &[&old]).await;
    it.add(2026, &[&new]).await;
    let folder = format!("chunks/{}", &old.digest[..2]);
    let strays = ["backups", "backups/@eaDir", "chunks", "chunks/@eaDir", &folder];
    let strays = strays.map(|folder| it.root.join(folder).join("Thumbs.db"));
    let remains = [
        it.file(&format!("{}.part", year(2024)), MANIFEST),
        it.file(&year(2027), ".ranch-x.part"),
        it.repository.path_of(&new.digest).with_extension("7.part"),
    ];
    for file in strays.iter().chain(&remains) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "").unwrap();
    }
    assert_eq!(it.prune(1).await, removed(1, 1));
    assert_eq!(it.names().await, [year(2026)]);
    assert!(strays.iter().all(|stray| stray.exists()));
    assert!(!remains.iter().any(|file| file.exists()));

    let mounted = it.dir.path().join("mounted");
    fs::create_dir_all(mounted.join("lost+found")).unwrap();
    fs::write(mounted.join(".DS_Store"), "").unwrap();
    assert!(Repository::open_or_create(&options(&mounted, None)).await.is_ok());
}

#[tokio::test]
async fn exchanged_objects_of_an_encrypted_repository_are_detected() {
    let it = Fixture::new(true).await;
    let (hay, oat) = (it.store("hay").await, it.store("oat").await);
    let (first, second) = (it.add(2026, &[&hay]).await, it.add(2026, &[&oat]).await);
    let path = it.repository.path_of(&hay.digest);
    assert!(!path.to_str().unwrap().contains(&hay.digest[2..]));
    fs::copy(it.repository.path_of(&oat.digest), path).unwrap();
    assert!(matches!(it.repository.chunk(&hay).await, Err(BackupError::DamagedChunk { .. })));
    for file in [MANIFEST, SEQUENCE] {
        fs::copy(it.file(&first, file), it.file(&second, file)).unwrap();
    }
    assert!(it.repository.read(&first).await.is_ok());
    assert!(matches!(it.repository.read(&second).await, Err(BackupError::Manifest { .. })));
    assert!(matches!(it.repository.sequence(&second).await, Err(BackupError::Sequence { .. })));
}

#[tokio::test]
async fn a_wrong_missing_or_needless_key_has_its_own_error() {
    let (encrypted, plain) = (Fixture::new(true).await, Fixture::new(false).await);
    let other_key = plain.dir.path().join("key");
    let error = open_error(&options(&encrypted.root, Some(&other_key))).await;
    assert!(matches!(error, BackupError::WrongKey { .. }), "{error}");
    let error = open_error(&options(&encrypted.root, None)).await;
    assert!(matches!(error, BackupError::Encrypted { .. }), "{error}");
    let error = open_error(&options(&plain.root, Some(&other_key))).await;
    assert!(matches!(error, BackupError::NotEncrypted { .. }), "{error}");
}
