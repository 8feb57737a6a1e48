//! Connects an engine to the world. Each operation is a step before and after its effect, so it can
//! fail in both places.

use std::collections::HashSet;
use std::fs::File;
use std::future::poll_fn;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::rc::{Rc, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use ranch_http_client::ClientError;
use ranch_sync::local::{Failure, FileWrite, Home, KnownFolders, Pieces, RuleSource, Scan, Stat};
use ranch_sync::names::Naming;
use ranch_sync::remote::{
    Arrived, Attributes, Changes, Identity, LargeRead, LargeWrite, Metadata, Scroll, ScrollWrite,
    Sizes, Source, Transfer, Version,
};
use ranch_sync::trees::{Digest, RemoteFile};
use ranch_sync::{Checksum, Ignore, Local, Remote, Selection, SyncError};

use super::tenant::Tenant;
use super::{Syncable, World};

/// Number of requests in which a transfer moves whole contents.
const PARTS: usize = 4;

pub struct FaultyRemote<F: Syncable> {
    world: Weak<World<F>>,
    who: usize,
}

pub struct FaultyLocal<F: Syncable> {
    inner: F::Local,
    link: FaultyRemote<F>,
}

pub fn wrap<F: Syncable>(
    inner: F::Local,
    world: Weak<World<F>>,
    who: usize,
) -> (FaultyLocal<F>, FaultyRemote<F>) {
    let link = FaultyRemote { world: world.clone(), who };
    (FaultyLocal { inner, link }, FaultyRemote { world, who })
}

fn disk_error() -> SyncError {
    SyncError::File { action: "use", path: "folder".into(), source: io::Error::other("fault") }
}

impl<F: Syncable> FaultyRemote<F> {
    fn world(&self) -> Rc<World<F>> {
        self.world.upgrade().unwrap()
    }

    fn step(&self) -> bool {
        self.world().step(self.who)
    }

    fn request<T>(&self, effect: impl FnOnce(&mut Tenant) -> T) -> Result<T, ClientError> {
        let lost = || ClientError::Unreachable { url: String::new(), reason: "fault".to_owned() };
        self.world().requests.update(|count| count + 1);
        let result = self.step().then(|| effect(&mut self.world().tenant.borrow_mut()));
        result.filter(|_| self.step()).ok_or_else(lost)
    }

    /// A request of a transfer, before which the engine can do other things.
    async fn request_part<T>(
        &self,
        effect: impl FnOnce(&mut Tenant) -> T,
    ) -> Result<T, ClientError> {
        let mut has_waited = false;
        poll_fn(|_| {
            if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.request(effect).inspect_err(|_| self.world().note(format!("{}: cut off", self.who)))
    }

    fn link(&self) -> Self {
        Self { world: self.world.clone(), who: self.who }
    }
}

/// The part of some contents that begins at an offset.
fn part_at(contents: &[u8], start: usize) -> &[u8] {
    &contents[start..contents.len().min(start + contents.len().div_ceil(PARTS))]
}

impl<F: Syncable> Remote for FaultyRemote<F> {
    /// The files of the seeded runs use all ways.
    const SIZES: Sizes = Sizes { prompt: 16, batched: 40, large: 200 };

    async fn identity(&mut self) -> Result<Identity, ClientError> {
        self.request(|tenant| tenant.identity.clone())
    }

    async fn changes(&mut self, after: u64) -> Result<Option<Changes>, ClientError> {
        self.request(|tenant| tenant.changes(after))
    }

    async fn read(
        &mut self,
        scrolls: &[(&str, RemoteFile)],
    ) -> Result<Vec<Result<Scroll, Failure>>, ClientError> {
        self.request(|it| {
            let found: Vec<_> = scrolls.iter().map(|(path, _)| it.read(path)).collect();
            it.transferred += found.iter().flatten().map(|it| it.contents.len()).sum::<usize>();
            found.into_iter().map(|scroll| scroll.ok_or(Failure::Changed)).collect()
        })
    }

    async fn write(
        &mut self,
        writes: &[ScrollWrite<'_>],
    ) -> Result<Vec<Result<u64, Failure>>, ClientError> {
        let send = |write: &ScrollWrite<'_>| {
            self.request(|tenant| {
                tenant.transferred += write.contents.as_ref().map_or(0, Bytes::len);
                tenant.write(write)
            })
        };
        writes.iter().map(send).collect()
    }

    async fn describe(&mut self, path: &str) -> Result<Result<Metadata, Failure>, ClientError> {
        self.request(|tenant| tenant.describe(path).ok_or(Failure::Changed))
    }

    fn fetch(&mut self, read: LargeRead, arrived: Arrived) -> Transfer {
        let (link, LargeRead { version, mut into, .. }) = (self.link(), read);
        Box::pin(async move {
            let mut kept = Vec::new();
            into.rewind().and_then(|()| into.read_to_end(&mut kept)).unwrap();
            let Some(contents) = link.request(|tenant| tenant.version(version.revision))? else {
                return Ok(Err(Failure::Changed));
            };
            if !contents.starts_with(&kept) {
                kept.clear();
                into.set_len(0).and_then(|()| into.rewind()).unwrap();
            }
            let mut done = kept.len();
            while done < contents.len() {
                let part = part_at(&contents, done);
                link.request_part(|tenant| tenant.transferred += part.len()).await?;
                into.write_all(part).unwrap();
                done += part.len();
                arrived.set(done as u64);
            }
            Ok(Ok(()))
        })
    }

    fn send(&mut self, write: LargeWrite, arrived: Arrived) -> Transfer {
        let (link, LargeWrite { path, source, checksum, .. }) = (self.link(), write);
        Box::pin(async move {
            let contents = source.read(0..source.size()).ok();
            let Some(contents) = contents.filter(|it| Checksum::of(it) == checksum) else {
                return Ok(Err(Failure::Changed));
            };
            link.world().tenant.borrow().assert_public(&contents);
            while arrived.get() < source.size() {
                let add_part = |tenant: &mut Tenant| {
                    let received = tenant.uploads.entry((path.clone(), checksum)).or_default();
                    let part = part_at(&contents, received.len());
                    received.extend_from_slice(part);
                    tenant.transferred += part.len();
                    received.len() as u64
                };
                arrived.set(link.request_part(add_part).await?);
            }
            Ok(Ok(()))
        })
    }

    async fn commit(
        &mut self,
        write: &LargeWrite,
        attributes: Attributes,
    ) -> Result<Result<u64, Failure>, ClientError> {
        self.request(|tenant| tenant.commit(write, attributes))
    }

    async fn abandon(&mut self, path: &str, checksum: Checksum) {
        let _ = self.request(|tenant| tenant.uploads.remove(&(path.to_owned(), checksum)));
    }

    async fn rename(&mut self, from: &str, to: &str) -> Result<Result<(), Failure>, ClientError> {
        let is_renamed = self.world().renamed_folders.borrow()[self.who];
        assert!(is_renamed || !from.ends_with('/'), "nobody has renamed the folder {from}");
        self.request(|tenant| tenant.rename(from, to))
    }

    async fn rename_each(&mut self, moves: &[(&str, &str)]) -> Result<bool, ClientError> {
        self.request(|tenant| tenant.rename_each(moves))
    }

    async fn would_expose(&mut self, from: &str, to: &str) -> Result<bool, ClientError> {
        self.request(|tenant| tenant.would_expose(from, to))
    }

    async fn publish(&mut self, path: &str, contents: Bytes) -> Result<(), ClientError> {
        self.request(|tenant| [Some(&contents[..]), None].map(|it| tenant.put(path, it))).map(drop)
    }

    async fn history(&mut self, path: &str) -> Result<Option<Vec<Version>>, ClientError> {
        self.request(|tenant| Some(tenant.history(path)))
    }

    async fn read_version(
        &mut self,
        _: &str,
        at: RemoteFile,
    ) -> Result<Option<Bytes>, ClientError> {
        self.request(|tenant| tenant.version(at.revision))
    }
}

impl<F: Syncable> FaultyLocal<F> {
    fn has_inodes(&self) -> bool {
        self.link.world().machines[self.link.who].has_inodes.get()
    }

    /// What the computer's file system shows of a file.
    fn shown(&self, stat: Stat) -> Stat {
        if self.has_inodes() { stat } else { Stat { id: 0, ..stat } }
    }

    /// An operation that fails has no effect. A crash after it fails the next step.
    fn on_file<T>(
        &mut self,
        effect: impl FnOnce(&mut F::Local) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        if self.link.step() {
            effect(&mut self.inner)
        } else {
            Err(io::Error::other("fault").into())
        }
    }
}

impl<F: Syncable> Local for FaultyLocal<F> {
    fn naming(&self) -> Naming {
        self.inner.naming()
    }

    fn today(&self) -> String {
        self.inner.today()
    }

    fn now(&self) -> Duration {
        self.inner.now()
    }

    fn read_ignore_file(&mut self) -> Result<Ignore, SyncError> {
        self.inner.read_ignore_file()
    }

    fn shelved_rules(&self) -> Vec<String> {
        self.inner.shelved_rules()
    }

    fn read_git_rules(&self, folder: &str) -> Vec<RuleSource> {
        self.inner.read_git_rules(folder)
    }

    fn read_other_rules(&self, folder: &str) -> Vec<RuleSource> {
        self.inner.read_other_rules(folder)
    }

    fn name(&self) -> String {
        self.inner.name()
    }

    fn scan(
        &mut self,
        selection: &Selection,
        ignore: &Ignore,
        known: &KnownFolders,
    ) -> Result<Scan, SyncError> {
        if !self.link.step() {
            return Err(disk_error());
        }
        let mut scan = self.inner.scan(selection, ignore, known)?;
        for (_, stat) in &mut scan.files {
            *stat = self.shown(*stat);
        }
        scan.listed.retain(|_, _| self.has_inodes());
        self.link.world().examined.update(|count| count + scan.files.len());
        Ok(scan)
    }

    /// The folders of seeded runs are small.
    fn small_folder_files(&self) -> usize {
        if self.link.world().has_secrets.get() { 0 } else { self.inner.small_folder_files() }
    }

    fn read(&mut self, path: &str, bytes_max: u64) -> Result<(Stat, Pieces), Failure> {
        // As if the file had changed during the read.
        self.link.step().then_some(()).ok_or(Failure::Changed)?;
        let (stat, pieces) = self.inner.read(path, bytes_max)?;
        Ok((self.shown(stat), pieces))
    }

    fn read_start(&self, path: &str, bytes: usize) -> Vec<u8> {
        self.inner.read_start(path, bytes)
    }

    fn being_written<'a>(&self, paths: &[&'a str]) -> HashSet<&'a str> {
        self.inner.being_written(paths)
    }

    fn open_source(&mut self, path: &str) -> Result<Source, Failure> {
        self.on_file(|local| local.open_source(path))
    }

    fn open_download(&mut self, name: Checksum) -> Result<File, Failure> {
        self.on_file(|local| local.open_download(name))
    }

    fn discard_downloads(&mut self) {
        if self.link.step() {
            self.inner.discard_downloads();
        }
    }

    fn set_executable(&mut self, path: &str, is_executable: bool) -> Result<(), Failure> {
        self.on_file(|local| local.set_executable(path, is_executable))
    }

    fn write(&mut self, files: &[FileWrite<'_>]) -> Vec<Result<Stat, Failure>> {
        let write = |file| {
            let stat = self.on_file(|local| local.write(file).remove(0))?;
            Ok(self.shown(stat))
        };
        files.chunks(1).map(write).collect()
    }

    fn remove(&mut self, path: &str, digest: Digest) -> Result<(), Failure> {
        self.on_file(|local| local.remove(path, digest))
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        self.on_file(|local| local.rename(from, to))
    }

    fn has_folder(&self, path: &str) -> bool {
        self.inner.has_folder(path)
    }

    fn folder_id(&self, path: &str) -> Option<u64> {
        self.inner.folder_id(path).filter(|_| self.has_inodes())
    }

    fn remove_folder(&mut self, path: &str) {
        if self.link.step() {
            self.inner.remove_folder(path);
        }
    }

    async fn wait_for_editors(&mut self) {
        self.link.step();
    }

    fn identify(&self) -> Home {
        let home = self.inner.identify();
        if self.has_inodes() { home } else { Home { inodes: 0, ..home } }
    }

    fn read_state(&mut self) -> Result<Vec<u8>, SyncError> {
        self.inner.read_state()
    }

    fn write_state(&mut self, bytes: &[u8], appends: bool) -> Result<(), SyncError> {
        let world = self.link.world();
        let was_running = !world.machines[self.link.who].has_crashed.get();
        if self.link.step() {
            return self.inner.write_state(bytes, appends);
        }
        if was_running && appends {
            let length = world.random.borrow_mut().usize(..=bytes.len());
            self.inner.write_state(&bytes[..length], true)?;
        }
        Err(disk_error())
    }

    fn keep_base(&mut self, digest: Digest, text: &[u8]) {
        if self.link.step() {
            self.inner.keep_base(digest, text);
        }
    }

    fn base(&mut self, digest: Digest) -> Option<Vec<u8>> {
        self.inner.base(digest)
    }

    fn clean_up(&mut self, bytes: u64, needed: impl FnOnce() -> HashSet<Digest>) {
        if self.link.step() {
            self.inner.clean_up(bytes, needed);
        }
    }
}
