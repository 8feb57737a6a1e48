//! Uploads: contents that arrive in any number of requests, until a write adopts them.
//!
//! A client never names a part by its hash. It sends bytes, or refers to a version that its key may
//! read. An upload also reserves its whole size, so no answer tells which parts the tenant has.
//!
//! An upload belongs to one key and one address. See decision 008.

mod begin;
pub(crate) mod digests;
mod ranges;
pub(crate) mod writers;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use ranch_api::uploads::{self, UploadState};
use ranch_platform::shares::{Owner, Share};
use ranch_platform::window::Window;
use ranch_proto::schema::{self, AddParts, ByteRange, OpStatus, Part, UploadedContents};
use ranch_proto::sizes::PIECE_BYTES;

use crate::forwarding::cutting::{self, GROUP_BYTES_MAX};
use crate::forwarding::forward::UploadId;
use crate::forwarding::{ApiError, App, Call, Caller};
use crate::notes::Notes;
use crate::notes::error::FileError;
use crate::notes::files::Download;
use crate::notes::scrolls::{self, ScrollAddress};
use crate::notes::source::PARTS_IN_FLIGHT_MAX;
use digests::{Digest, SharedDigest};
use ranges::{Run, gaps};

/// Maximum length of the name of an upload, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// Interval at which a slow request tells the shard that its upload is not idle.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// An upload that exists in its shard.
pub struct Upload<'a> {
    app: &'a App,
    id: UploadId,
    /// Number, length and kind of the upload, as all of its commands repeat them.
    command: AddParts,
    /// The most complete of the states that the shard has reported.
    received: Mutex<Vec<ByteRange>>,
    digest: SharedDigest,
    window: Window,
}

/// The upload that the parameter `upload` names.
pub fn named(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
) -> Result<UploadId, ApiError> {
    let name = call.query.get("upload").unwrap_or_default();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        let expected = "a name of 1 to 128 letters, digits, _ and -";
        return Err(ApiError::BadParameter { field: "upload", expected });
    }
    let (forward, coordinate) = (&call.app.forward, address.key());
    Ok(forward.upload(caller.shard, &caller.tenant, &address.phext, &coordinate, name)?)
}

impl<'a> Upload<'a> {
    /// Finds an upload that a client has begun.
    pub async fn find(
        call: &Call<'a>,
        notes: &Notes,
        id: UploadId,
    ) -> Result<Option<Self>, ApiError> {
        let state = call.app.forward.read_upload(&id, None).await?.upload;
        Ok(state.map(|state| Self::new(call, notes, id, state, true)))
    }

    /// Continues the upload of a client, or begins it if the quota has room.
    pub async fn open(
        call: &Call<'a>,
        caller: &Caller,
        notes: &Notes,
        address: &ScrollAddress,
        id: UploadId,
        length: u64,
    ) -> Result<Self, ApiError> {
        let upload = if let Some(upload) = Self::find(call, notes, id.clone()).await? {
            upload
        } else {
            let state = Box::pin(begin::resumable(call, caller, address, &id, length)).await?;
            Self::new(call, notes, id, state, true)
        };
        if upload.length() != length {
            return Err(FileError::UploadSize { size: upload.length() }.into());
        }
        Ok(upload)
    }

    /// Begins an upload that only this request uses. Its write checks the quota.
    pub async fn temporary(
        call: &Call<'a>,
        caller: &Caller,
        notes: &Notes,
        length: u64,
    ) -> Result<Self, ApiError> {
        let first = AddParts { length, replaced_bytes: length, ..AddParts::default() };
        let id = UploadId::random(caller.shard, &caller.tenant);
        let state = begin::state_of(call.app.forward.add_parts(&id, first).await?)?;
        Ok(Self::new(call, notes, id, state, false))
    }

    fn new(
        call: &Call<'a>,
        notes: &Notes,
        id: UploadId,
        state: schema::Upload,
        is_resumable: bool,
    ) -> Self {
        let app = call.app;
        let schema::Upload { number, length, received } = state;
        let command = AddParts { number, length, is_resumable, ..AddParts::default() };
        let (digest, window) = notes.upload_digests.of(&id, number, app.forward.upload_window(&id));
        Self { app, id, command, received: Mutex::new(received), digest, window }
    }

    pub fn length(&self) -> u64 {
        self.command.length
    }

    /// The upload as clients receive it.
    pub fn state(&self) -> UploadState {
        let range = |it: &ByteRange| uploads::ByteRange { start: it.start, end: it.end };
        let received = self.received.lock().iter().map(range).collect();
        UploadState { size: self.length(), received }
    }

    /// Stores bytes from the start of a range on, which they must not exceed. Bytes that the upload
    /// has are skipped. If `pieces` fails, its complete parts are stored first.
    pub async fn write(
        &self,
        range: Range<u64>,
        pieces: BoxStream<'_, Result<Bytes, ApiError>>,
    ) -> Result<(), ApiError> {
        let Range { start: mut offset, end } = range;
        let has_arrived = AtomicBool::new(false);
        let pieces = pieces.inspect(|_| has_arrived.store(true, Relaxed)).boxed();
        let groups = cutting::groups(self.app, self.owner(), pieces, end - offset, Part::of);
        let runs = groups.map_ok(move |parts| {
            let run = Run::new(offset, parts);
            offset = run.range.end;
            run
        });
        let stored = runs.map(move |run| async move { self.store(run?).await });
        let spare = self.app.budget.spare(self.owner(), GROUP_BYTES_MAX);
        let stored = self.window.clone().run_reserving(spare, stored).try_collect::<()>();
        self.keep_alive(|| has_arrived.swap(false, Relaxed), stored).await
    }

    /// Runs work that may add no part for a while, and prevents an eviction while it `is_active`.
    async fn keep_alive(
        &self,
        is_active: impl Fn() -> bool + Send + Sync,
        work: impl Future<Output = Result<(), ApiError>> + Send,
    ) -> Result<(), ApiError> {
        let touching = async {
            loop {
                tokio::time::sleep(KEEPALIVE_INTERVAL).await;
                if self.command.is_resumable && is_active() {
                    // Ignore an error: the work notices if the upload has ended.
                    let _ =
                        Box::pin(self.app.forward.add_parts(&self.id, self.command.clone())).await;
                }
            }
        };
        tokio::select! {
            biased;
            result = work => result,
            never = touching => never,
        }
    }

    /// Copies a range of a version to `offset`. Whole parts are added by their hashes, and only the
    /// other bytes pass through the router.
    pub async fn copy(
        &self,
        offset: u64,
        version: &Download,
        range: Range<u64>,
    ) -> Result<(), ApiError> {
        let Range { start, end } = range;
        let mut at = start;
        while at < end {
            let (mut first, mut parts) = version.stored_parts(at).await?;
            if parts.is_empty() {
                break;
            }
            at = first;
            parts.retain(|part| {
                let begins = at;
                at += u64::from(part.length);
                if begins < start {
                    first = at;
                }
                begins >= start && at <= end
            });
            self.store(Run::new(offset + (first - start), parts)).await?;
        }
        for gap in self.gaps(offset..offset + (end - start)) {
            let source = start + (gap.start - offset)..start + (gap.end - offset);
            let pieces = version.clone().read(source).await?.map_err(ApiError::from).boxed();
            self.write(gap, pieces).await?;
        }
        Ok(())
    }

    /// The digest of the complete upload. Reads the bytes that have not passed through this router
    /// in order.
    pub async fn digest(&self) -> Result<Digest, ApiError> {
        let end = self.length();
        if let Some(gap) = self.gaps(0..end).first() {
            return Err(FileError::UploadIncomplete { start: gap.start, end: gap.end }.into());
        }
        let start = self.digest.get().length();
        if start < end {
            self.keep_alive(|| true, Box::pin(self.read_back(start..end))).await?;
        }
        Ok(self.digest.get())
    }

    /// Adds stored bytes to the digest.
    async fn read_back(&self, range: Range<u64>) -> Result<(), ApiError> {
        let (budget, end) = (&self.app.budget, range.end);
        let _memory = budget.text(self.owner(), 2 * PIECE_BYTES as u64).await?;
        let read = move |start: u64| async move {
            (start, self.app.forward.read_upload(&self.id, Some(ByteRange { start, end })).await)
        };
        let reads = stream::iter(range.step_by(PIECE_BYTES)).map(read);
        let spare = budget.spare(self.owner(), PIECE_BYTES);
        let mut replies = Window::new(1, PARTS_IN_FLIGHT_MAX).run_reserving(spare, reads);
        while let Some((start, reply)) = replies.next().await {
            let reply = reply?;
            if reply.upload.is_none_or(|state| state.number != self.command.number) {
                return Err(FileError::UploadEnded.into());
            }
            if reply.bytes.len() != PIECE_BYTES.min((end - start) as usize) {
                return Err(ApiError::InvalidReply);
            }
            self.add_to_digest(start, vec![reply.bytes], None).await?;
        }
        Ok(())
    }

    /// What a write needs to adopt the complete upload, whose XXH3-128 is `hash`.
    pub fn contents(&self, hash: Bytes) -> UploadedContents {
        let AddParts { number, length, .. } = self.command;
        UploadedContents { upload: self.id.id(), number, length, hash }
    }

    /// Deletes the upload, unless a write has adopted it. An error is ignored, because an upload
    /// also expires.
    pub async fn abandon(&self) {
        let _ = self.app.forward.abandon(&self.id, self.command.number).await;
    }

    /// Adds the parts that the upload lacks. Other requests may add the same bytes meanwhile.
    async fn store(&self, run: Run) -> Result<(), ApiError> {
        let mut left = self.missing(&run);
        while let Some(run) = left.pop() {
            let (offset, parts) = (run.range.start, run.parts.clone());
            let add = AddParts { offset, parts, ..self.command.clone() };
            let result = self.app.forward.add_parts(&self.id, add).await?;
            let outcome = result.results.first().ok_or(ApiError::InvalidReply)?;
            let Some(state) = result.upload.filter(|it| it.number == self.command.number) else {
                scrolls::check(outcome)?;
                return Err(FileError::UploadEnded.into());
            };
            self.note(state.received);
            match outcome.status() {
                OpStatus::OpOk if outcome.bytes > 0 => self.hash_in_passing(run).await?,
                OpStatus::OpOverlap => match self.missing(&run) {
                    rest if rest.first() == Some(&run) => return Err(ApiError::InvalidReply),
                    rest => left.extend(rest),
                },
                // The history has dropped the source of a copy. The read of its bytes reports that.
                OpStatus::OpNotStaged => {}
                OpStatus::OpInvalid => return Err(FileError::UploadFragmented.into()),
                _ => scrolls::check(outcome)?,
            }
        }
        Ok(())
    }

    async fn hash_in_passing(&self, Run { range, parts }: Run) -> Result<(), ApiError> {
        if parts.iter().any(|part| part.bytes.is_empty()) {
            return Ok(());
        }
        let memory = self.app.budget.try_text(self.owner(), range.end - range.start);
        let pieces = parts.into_iter().map(|part| part.bytes).collect();
        self.add_to_digest(range.start, pieces, memory).await.map(drop)
    }

    /// As [`SharedDigest::add`].
    async fn add_to_digest(
        &self,
        offset: u64,
        pieces: Vec<Bytes>,
        memory: Option<Share>,
    ) -> Result<u64, ApiError> {
        let digest = self.digest.clone();
        // Even a few bytes may complete megabytes that wait for them.
        let add = move || digest.add(offset, pieces, memory);
        Ok(self.app.budget.on_thread(self.owner(), add).await?)
    }

    /// Keeps the later of two states. Replies can overtake each other, but an upload only grows.
    fn note(&self, received: Vec<ByteRange>) {
        let total = |all: &[ByteRange]| all.iter().map(|it| it.end - it.start).sum::<u64>();
        let mut known = self.received.lock();
        if total(&received) > total(&known) {
            *known = received;
        }
    }

    fn missing(&self, run: &Run) -> Vec<Run> {
        run.without(&self.received.lock())
    }

    fn gaps(&self, range: Range<u64>) -> Vec<Range<u64>> {
        gaps(range, &self.received.lock())
    }

    fn owner(&self) -> Owner {
        Owner::tenant(self.id.tenant())
    }
}
