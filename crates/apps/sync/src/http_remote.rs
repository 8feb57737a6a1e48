//! A folder of scrolls in a ranch, through its HTTP API.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use ranch_api::changes::{self, ChangeCause, ChangeOp};
use ranch_api::history::{self, History, VersionOp};
use ranch_api::ranges::{Move, Moves};
use ranch_http_client::api::{
    self, Action, Attributes, Contents, Download, Metadata, Op, PhextClient, Precondition,
    RangeRequest, SMALL_BYTES, TransferError, Transfers, Upload,
};
use ranch_http_client::{ClientError, Http};
use ranch_platform::window::Window;
use ranch_proto::Coordinate;
use ranch_proto::coordinate::PATH_MARK;
use serde::Deserialize;

use crate::batches::batches;
use crate::contents::Checksum;
use crate::local::Failure;
use crate::remote::{
    Arrived, Change, Changes, FolderMove, Identity, LargeRead, LargeWrite, Remote, Scroll,
    ScrollWrite, Sizes, Transfer, Version,
};
use crate::report::Problem;
use crate::state::Location;
use crate::trees::RemoteFile;

/// Duration of a long poll. Proxies end a silent request after a minute.
const POLL: Duration = Duration::from_secs(50);
/// Maximum batches that are sent at once to a distant ranch.
const BATCHES_IN_FLIGHT_MAX: usize = 8;
const VERSIONS_LISTED: u64 = 200;

#[derive(Deserialize)]
struct Poll {
    changes: Vec<Polled>,
    revision: u64,
}

/// A change with the scroll's address as its path. Each is converted as soon as it is parsed, which
/// saves much memory in a long listing.
#[derive(Deserialize)]
#[serde(from = "changes::Change<'static>")]
struct Polled(Change);

impl From<changes::Change<'_>> for Polled {
    fn from(change: changes::Change<'_>) -> Self {
        let scroll = RemoteFile { revision: change.revision, size: change.bytes };
        Self(Change {
            revision: change.revision,
            path: change.coordinate,
            scroll: (change.op != ChangeOp::Delete).then_some(scroll),
            cause: change.cause,
            folder_move: change.folder_move.map(|it| Box::new(FolderMove::new(&it.from, &it.to))),
            key_id: change.key_id.unwrap_or_default().into_owned(),
            modified: change.modified,
            checksum: change.hash.as_deref().and_then(Checksum::parse),
            is_executable: change.executable,
        })
    }
}

#[derive(Clone)]
pub struct HttpRemote {
    client: PhextClient,
    /// As of the last request for the identity.
    file_max_bytes: u64,
    /// For the first request of a run.
    first: Http,
    location: Location,
    window: Window,
}

impl HttpRemote {
    /// A watching sync repeats whole runs during an outage, so their first request has no retries.
    pub fn new(http: Http, location: Location, is_watching: bool) -> Self {
        let first = if is_watching { http.without_retries() } else { http.clone() };
        let client = PhextClient { http, phext: Some(location.phext.clone()), tenant: None };
        let window = Window::new(1, BATCHES_IN_FLIGHT_MAX);
        Self { client, file_max_bytes: 0, first, location, window }
    }

    /// Waits until scrolls of the folder have changed after a revision.
    pub(crate) async fn wait_for_changes(&self, mut revision: u64) -> Result<Changes, ClientError> {
        let once = PhextClient { http: self.client.http.without_retries(), ..self.client.clone() };
        loop {
            let poll: Poll = once.poll(&self.pattern(), revision, POLL).await?;
            if !poll.changes.is_empty() {
                return Ok(self.changes_in(poll));
            }
            revision = poll.revision;
        }
    }

    fn changes_in(&self, Poll { changes, revision }: Poll) -> Changes {
        let changes = changes.into_iter().filter_map(|Polled(change)| {
            let folder_move = change.folder_move.and_then(|it| {
                Some(Box::new(FolderMove::new(self.folder_of(&it.from)?, self.folder_of(&it.to)?)))
            });
            Some(Change { path: self.path_of(&change.path)?, folder_move, ..change })
        });
        Changes { changes: changes.collect(), revision }
    }

    fn transfers(&self) -> Transfers {
        Transfers { client: self.client.clone(), file_max_bytes: self.file_max_bytes }
    }

    /// Matches the scrolls of the folder.
    fn pattern(&self) -> String {
        if self.location.prefix.is_empty() { "*".into() } else { self.address("") }
    }

    /// The mark makes it a path, whatever it looks like.
    fn address(&self, path: &str) -> String {
        format!("{PATH_MARK}{}{path}", self.location.prefix)
    }

    /// The path in the folder of a scroll; `None` if it is elsewhere or has a coordinate.
    fn path_of(&self, address: &str) -> Option<String> {
        let at = Coordinate::parse(address).ok()?;
        at.path()?.strip_prefix(&self.location.prefix).map(str::to_owned)
    }

    /// The path in the synced folder of a folder of scrolls, unless that is elsewhere.
    fn folder_of<'a>(&self, folder: &'a str) -> Option<&'a str> {
        folder.strip_prefix(&self.location.prefix)?.strip_suffix('/')
    }

    async fn request_move(&self, from: &str, to: &str, dry_run: bool) -> Result<(), ClientError> {
        let (from, to) = (self.address(from), self.address(to));
        let mut pairs = vec![("from", from.as_str()), ("to", to.as_str())];
        pairs.extend(dry_run.then_some(("dry_run", "true")));
        let (method, endpoint) = (Method::POST, "move");
        let request = RangeRequest { method, endpoint, argument: None, pairs, verb: "moving" };
        self.client.run_range(request).await.map(drop)
    }

    async fn read_batch(
        &self,
        scrolls: &[(&str, RemoteFile)],
    ) -> Result<Vec<Result<Scroll, Failure>>, ClientError> {
        if let [(path, version)] = *scrolls
            && version.size > SMALL_BYTES
        {
            let (revision, attributes) = (version.revision, Attributes::default());
            let scroll = |contents| Scroll { revision, contents, ttl_s: None, attributes };
            return Ok(vec![separate(self.download(path, version).await.map(scroll))?]);
        }
        let reads: Vec<_> =
            scrolls.iter().map(|(path, _)| Op::new(Action::Read, self.address(path))).collect();
        let found = self.client.read_many(&reads, None, "downloading files").await?;
        let convert = |found: Result<api::Scroll, ClientError>| match found {
            Ok(api::Scroll { revision, contents, ttl_s, attributes }) => {
                Ok(Ok(Scroll { revision, contents: contents.bytes, ttl_s, attributes }))
            }
            // The scroll has grown since it was listed.
            Err(error) if error.is_too_large() => Ok(Err(Failure::Changed)),
            Err(error) => failure(error).map(Err),
        };
        found.into_iter().map(convert).collect()
    }

    async fn write_batch(
        &self,
        writes: &[ScrollWrite<'_>],
    ) -> Result<Vec<Result<u64, Failure>>, ClientError> {
        let ops = writes.iter().map(|ScrollWrite { path, contents, if_revision, attributes }| {
            let action = contents.clone().map(Contents::new).map_or(Action::Delete, Action::Write);
            let op = Op::new(action, self.address(path));
            let (if_rev, Attributes { mtime_ms, executable }) = (Some(*if_revision), *attributes);
            Op { if_rev, keep_ttl: contents.is_some(), mtime_ms, executable, ..op }
        });
        let results = self.client.change_many(&ops.collect::<Vec<_>>(), "uploading changes").await;
        results.into_iter().map(separate).collect()
    }

    /// Joins the results of batches that have run at once, and adapts the window to their time.
    fn joined<T>(
        &self,
        batches: Vec<Result<Vec<T>, ClientError>>,
        took: Duration,
    ) -> Result<Vec<T>, ClientError> {
        let batches = batches.into_iter().collect::<Result<Vec<_>, _>>()?;
        if !batches.is_empty() {
            self.window.record(batches.len(), took);
        }
        Ok(batches.into_iter().flatten().collect())
    }

    async fn download(&self, path: &str, version: RemoteFile) -> Result<Bytes, ClientError> {
        let (address, revision) = (self.address(path), version.revision.to_string());
        let (_, reader) = self.client.open(&address, Some(&revision)).await?;
        reader.read_to_end().await
    }
}

/// Converts an error that concerns only its scrolls, and returns all others.
fn failure(error: ClientError) -> Result<Failure, ClientError> {
    let refused = |reason| Ok(Failure::Problem(Problem::Refused { reason }));
    match (error.last(), error.status().map(|status| status.as_u16())) {
        (ClientError::Refused { .. }, Some(404 | 410 | 412 | 422)) => Ok(Failure::Changed),
        (
            ClientError::Refused { detail, .. },
            Some(status @ (400 | 403 | 409 | 413 | 414 | 507)),
        ) => refused(format!("{status} {detail}")),
        // A proxy may refuse a file for its size, its name or its contents.
        (foreign, Some(400 | 403 | 413 | 414)) => refused(foreign.to_string()),
        _ => Err(error),
    }
}

/// Separates the errors that concern one scroll from those that end the run.
fn separate<T>(result: Result<T, ClientError>) -> Result<Result<T, Failure>, ClientError> {
    result.map(Ok).or_else(|error| failure(error).map(Err))
}

/// As [`separate`], for a transfer.
fn separate_local<T>(result: Result<T, TransferError>) -> Result<Result<T, Failure>, ClientError> {
    result.map(Ok).or_else(|error| match error {
        TransferError::Client(error) => failure(error).map(Err),
        TransferError::Local(error) => Ok(Err(error.into())),
    })
}

fn upload_of<'a>(write: &'a LargeWrite, address: &'a str) -> Upload<'a> {
    let only_if = Some(Precondition::of_revision(write.if_revision));
    Upload { only_if, pairs: &[("keep_ttl", "true")], ..Upload::new(address, &write.source) }
}

impl Remote for HttpRemote {
    const SIZES: Sizes = Sizes { prompt: 16 << 10, batched: SMALL_BYTES, large: 16 << 20 };

    fn window(&self) -> usize {
        self.window.size()
    }

    async fn identity(&mut self) -> Result<Identity, ClientError> {
        let found = api::identity(&self.first).await?;
        self.file_max_bytes = found.file_max_bytes;
        Ok(Identity {
            tenant: found.tenant_id,
            created: found.created,
            instance: found.instance,
            key_id: found.key_id.unwrap_or_default(),
            may_write: found.may_write,
            scroll_bytes_max: found.scroll_max_bytes,
            file_bytes_max: found.file_max_bytes,
        })
    }

    async fn changes(&mut self, after: u64) -> Result<Option<Changes>, ClientError> {
        match self.client.poll(&self.pattern(), after, Duration::ZERO).await {
            Err(ClientError::Refused { status: StatusCode::GONE, .. }) if after > 0 => Ok(None),
            poll => Ok(Some(self.changes_in(poll?))),
        }
    }

    async fn read(
        &mut self,
        scrolls: &[(&str, RemoteFile)],
    ) -> Result<Vec<Result<Scroll, Failure>>, ClientError> {
        let (batches, began) = (batches(scrolls, |(_, scroll)| scroll.size), Instant::now());
        let results = join_all(batches.into_iter().map(|batch| self.read_batch(batch))).await;
        self.joined(results, began.elapsed())
    }

    async fn write(
        &mut self,
        writes: &[ScrollWrite<'_>],
    ) -> Result<Vec<Result<u64, Failure>>, ClientError> {
        let size = |write: &ScrollWrite<'_>| write.contents.as_ref().map_or(0, Bytes::len) as u64;
        let (batches, began) = (batches(writes, size), Instant::now());
        let results = join_all(batches.into_iter().map(|batch| self.write_batch(batch))).await;
        self.joined(results, began.elapsed())
    }

    async fn describe(&mut self, path: &str) -> Result<Result<Metadata, Failure>, ClientError> {
        let found = separate(self.client.metadata(&self.address(path)).await)?;
        Ok(found.and_then(|metadata| metadata.ok_or(Failure::Changed)))
    }

    fn fetch(&mut self, read: LargeRead, arrived: Arrived) -> Transfer {
        let (transfers, address) = (self.transfers(), self.address(&read.path));
        Box::pin(async move {
            let LargeRead { version: RemoteFile { revision, size }, hash, into, base, .. } = read;
            let (hash, base) = (hash.as_deref(), base.as_ref());
            let download = Download { at: &address, revision, size, hash, into: &into, base };
            separate_local(transfers.download(download, |bytes| arrived.set(bytes)).await)
        })
    }

    fn send(&mut self, write: LargeWrite, arrived: Arrived) -> Transfer {
        let (transfers, address) = (self.transfers(), self.address(&write.path));
        Box::pin(async move {
            let sent = transfers.send(upload_of(&write, &address), |bytes| arrived.set(bytes));
            match separate_local(sent.await)? {
                Ok(hash) if hash != write.checksum.to_string() => {
                    transfers.abandon(&address, &hash).await;
                    Ok(Err(Failure::Changed))
                }
                sent => Ok(sent.map(drop)),
            }
        })
    }

    async fn commit(
        &mut self,
        write: &LargeWrite,
        attributes: Attributes,
    ) -> Result<Result<u64, Failure>, ClientError> {
        let (address, hash) = (self.address(&write.path), write.checksum.to_string());
        let upload = Upload { attributes, ..upload_of(write, &address) };
        let reply = self.transfers().commit(upload, &hash).await;
        if reply.as_ref().is_err_and(ClientError::is_conflict) {
            // The ranch has dropped the upload, so the next plan starts over.
            return Ok(Err(Failure::Changed));
        }
        let missing = || self.client.http.malformed("uploading changes", "the revision is missing");
        separate(reply.and_then(|reply| reply.revision.ok_or_else(missing)))
    }

    async fn abandon(&mut self, path: &str, checksum: Checksum) {
        self.transfers().abandon(&self.address(path), &checksum.to_string()).await;
    }

    async fn rename(&mut self, from: &str, to: &str) -> Result<Result<(), Failure>, ClientError> {
        match self.request_move(from, to, false).await {
            Err(error) if error.is_conflict() => Ok(Err(Failure::Changed)),
            moved => separate(moved),
        }
    }

    async fn rename_each(&mut self, moves: &[(&str, &str)]) -> Result<bool, ClientError> {
        let moves =
            moves.iter().map(|(from, to)| Move { from: self.address(from), to: self.address(to) });
        let result = self.client.move_each(&Moves { moves: moves.collect() }).await;
        Ok(separate(result)?.is_ok())
    }

    async fn would_expose(&mut self, from: &str, to: &str) -> Result<bool, ClientError> {
        match self.request_move(from, to, true).await {
            // A dry run waits for no other operation, so only an exclusion has this code.
            Err(error) if error.has_code("not-now") => Ok(true),
            tried => separate(tried).map(|_| false),
        }
    }

    async fn publish(&mut self, path: &str, contents: Bytes) -> Result<(), ClientError> {
        let actions = [Action::Write(Contents::new(contents)), Action::Delete];
        let ops = actions.map(|action| Op::new(action, self.address(path)));
        let results = self.client.change_many(&ops, "uploading changes").await;
        results.into_iter().try_for_each(|result| separate(result).map(drop))
    }

    async fn history(&mut self, path: &str) -> Result<Option<Vec<Version>>, ClientError> {
        let page = self.client.history(&self.address(path), VERSIONS_LISTED, None).await;
        let results = match separate(page)? {
            Ok(History { results, .. }) => results,
            Err(Failure::Changed) => Vec::new(),
            Err(Failure::Problem(_)) => return Ok(None),
        };
        let version = |found: history::Version| Version {
            revision: found.revision,
            size: (found.op != VersionOp::Delete).then_some(found.bytes),
            modified: found.modified,
            path: match (found.p, found.c) {
                (Some(phext), _) if phext != self.location.phext => None,
                (_, Some(address)) => self.path_of(&address),
                (_, None) => Some(path.to_owned()),
            },
            cause: found.cause,
            moved_from: (found.origin)
                .filter(|it| found.cause == Some(ChangeCause::Move) && it.p == self.location.phext)
                .and_then(|it| Some((self.path_of(&it.c)?, it.revision))),
        };
        Ok(Some(results.into_iter().map(version).collect()))
    }

    async fn read_version(
        &mut self,
        path: &str,
        version: RemoteFile,
    ) -> Result<Option<Bytes>, ClientError> {
        Ok(separate(self.download(path, version).await)?.ok())
    }
}
