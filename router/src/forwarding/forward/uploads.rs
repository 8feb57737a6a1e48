//! Requests that concern an upload. They name no scroll, so the scope of a key is checked when it
//! obtains the [`UploadId`].
//!
//! A large text or file of a single write also travels as an upload, which lasts only as long as
//! its request. Parts that the scroll has already are sent as hashes, so a small edit is cheap.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use ranch_platform::host;
use ranch_platform::window::Window;
use ranch_proto::parts::COMMAND_PARTS_MAX;
use ranch_proto::schema::{
    AddParts, ByteRange, CommandResult, GetUpload, ListParts, Op, OpStatus, Part, ReadRequest,
    UploadReply, UploadedContents, op, read_reply, read_request,
};
use ranch_proto::sizes::{FIRST_LINE_MAX, INLINE_MAX};
use ranch_proto::{Command, CommandKind, RequestId, Shards, parts};
use xxhash_rust::xxh3::xxh3_128;

use super::staged::{is, without_effect};
use super::{Forward, ForwardError, RequestKind, TenantLocation, invalid_reply};
use crate::forwarding::cutting::{IN_FLIGHT, IN_FLIGHT_MAX, take_group};

/// Size of the id of an upload, in bytes.
const ID_BYTES: usize = 16;

/// An upload that the key of a request may use.
#[derive(Clone, Debug)]
pub struct UploadId {
    location: TenantLocation,
    tenant: String,
    id: Bytes,
}

impl UploadId {
    /// An id that no other request knows.
    pub fn random(location: TenantLocation, tenant: &str) -> Self {
        Self { location, tenant: tenant.to_owned(), id: RequestId::random_bytes() }
    }

    pub fn id(&self) -> Bytes {
        self.id.clone()
    }

    pub fn tenant(&self) -> &str {
        &self.tenant
    }

    pub fn generation(&self) -> u64 {
        self.location.generation
    }
}

/// The `text` of a write whose contents are uploaded. `start` has at least their first
/// [`INLINE_MAX`] bytes, or all of them.
pub fn text_of_upload(start: &[u8], length: u64) -> Bytes {
    if length <= INLINE_MAX {
        return Bytes::copy_from_slice(start);
    }
    let start = &start[..start.len().min(2 * FIRST_LINE_MAX)];
    let valid = start.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    Bytes::copy_from_slice(valid.as_bytes())
}

/// Whether a large command is sent by [`Forward::write_uploaded`] instead of being staged.
pub(super) fn can_upload(command: &Command) -> bool {
    let is_long = |op: &Op| op.kind() == op::Kind::Write && op.text.len() as u64 > INLINE_MAX;
    matches!(command.ops(), [op] if is_long(op))
}

/// Removes the parts of one command from the beginning of the remaining contents. `known` parts
/// lose their bytes, so a command can take several groups of them.
fn take_parts(rest: &mut Bytes, known: &HashSet<Bytes>) -> Vec<Part> {
    let mut parts = Vec::<Part>::new();
    while !rest.is_empty() && parts.iter().all(|part| part.bytes.is_empty()) {
        let mut after = rest.clone();
        let group = take_group(&mut after, true);
        if parts.len() + group.len() > COMMAND_PARTS_MAX {
            break;
        }
        *rest = after;
        parts.extend(group.into_iter().map(Part::of).map(|part| {
            if known.contains(&part.hash) { Part { bytes: Bytes::new(), ..part } } else { part }
        }));
    }
    parts
}

impl<S: Shards> Forward<S> {
    /// The upload with this name, for the key of the request and one address. The id is a
    /// cryptographic hash, so no name leads to the upload of another key or address.
    ///
    /// # Errors
    /// [`ForwardError::OutOfScope`] if the key may not write the scroll.
    pub fn upload(
        &self,
        location: TenantLocation,
        tenant: &str,
        phext: &str,
        coordinate: &[u8],
        name: &str,
    ) -> Result<UploadId, ForwardError> {
        let permissions = self.permissions(location)?;
        if permissions.is_some_and(|it| !it.scope(op::Kind::Write).contains(phext, coordinate)) {
            return Err(ForwardError::OutOfScope);
        }
        let key = location.key.map_or_default(|key| key.hash().0.to_vec());
        let fields = [&key[..], phext.as_bytes(), coordinate, name.as_bytes()].map(parts::hash);
        let id = Bytes::copy_from_slice(&parts::hash(fields.as_flattened())[..ID_BYTES]);
        Ok(UploadId { location, tenant: tenant.to_owned(), id })
    }

    /// A new window for the commands of an upload.
    pub fn upload_window(&self, upload: &UploadId) -> Window {
        self.window(upload.location.shard, IN_FLIGHT, IN_FLIGHT_MAX)
    }

    /// Begins, continues or abandons an upload. One that is not resumable waits until the shard has
    /// room for it.
    ///
    /// # Errors
    /// Any but [`ForwardError::OutcomeUnknown`], because no reader sees an upload.
    pub async fn add_parts(
        &self,
        upload: &UploadId,
        parts: AddParts,
    ) -> Result<CommandResult, ForwardError> {
        let UploadId { location, tenant, id } = upload.clone();
        let (until, is_resumable) = (self.staging_deadline(parts.length), parts.is_resumable);
        let abandons = parts.abandons;
        // Without a number, a late copy of this command could begin an upload that has ended, and
        // so reserve the quota again or bring erased bytes back. It could also delete a later
        // upload with the same name.
        let applies_once = parts.number == 0;
        let sent_after =
            if applies_once { Some(self.sent_after(location.shard).await) } else { None };
        let kind = CommandKind::AddParts(Box::new(AddParts { upload: id, ..parts }));
        let mut command = Command::request(tenant, kind).for_generation(location.generation);
        command.retry.sent_after = sent_after;
        let mut result = if is_resumable {
            let sent = self.command_by(location, command, RequestKind::Write, until).await;
            sent.map_err(without_effect)?
        } else {
            self.send_part(location, command, until).await?
        };
        if result.repeated_request && is(&result, OpStatus::OpOk) && !abandons {
            // The shard remembers only the status.
            let state = self.read_upload(upload, None).await?.upload;
            result.upload = Some(Box::new(state.ok_or(ForwardError::Unavailable)?));
        }
        Ok(result)
    }

    /// Deletes an upload, if it has this number or `number` is 0.
    ///
    /// # Errors
    /// As [`Forward::add_parts`].
    pub async fn abandon(&self, upload: &UploadId, number: u64) -> Result<(), ForwardError> {
        let abandon = AddParts { abandons: true, number, ..AddParts::default() };
        self.add_parts(upload, abandon).await.map(drop)
    }

    /// Reads the state of an upload, and the first bytes of a range that it has received.
    ///
    /// # Errors
    /// As [`Forward::read`].
    pub async fn read_upload(
        &self,
        upload: &UploadId,
        range: Option<ByteRange>,
    ) -> Result<UploadReply, ForwardError> {
        let kind = Some(read_request::Kind::Upload(GetUpload { upload: upload.id(), range }));
        let read = ReadRequest { tenant: upload.tenant.clone(), kind, ..ReadRequest::default() };
        match self.send_read(upload.location, read, RequestKind::Read).await?.kind {
            Some(read_reply::Kind::Upload(reply)) => Ok(reply),
            _ => Err(invalid_reply(upload.location.shard)),
        }
    }

    /// Executes a command with one large write exactly once. A trial comes first, so that a write
    /// which the shard would refuse sends no part.
    pub(super) async fn write_uploaded(
        &self,
        location: TenantLocation,
        mut command: Command,
    ) -> Result<CommandResult, ForwardError> {
        let (trial, known) = (self.try_out(location, &command), self.replaced(location, &command));
        let (refusal, known) = future::try_join(trial, Box::pin(known)).await?;
        if let Some(refusal) = refusal {
            return Ok(refusal);
        }
        host::reached("a write is sent as an upload");
        let mut upload = UploadId::random(location, &command.tenant);
        let text = std::mem::take(&mut command.ops_mut()[0].text);
        let (length, hashed) = (text.len() as u64, text.clone());
        command.ops_mut()[0].text = text_of_upload(&text, length);
        let hash = host::spawn_blocking(move || xxh3_128(&hashed).to_be_bytes());
        let mut last = self.send_contents(&upload, text.clone(), known).await;
        if last.as_ref().is_ok_and(|last| is(last, OpStatus::OpNotStaged)) {
            // The replaced version is gone meanwhile. Ignore an error: the upload also expires.
            let _ = self.abandon(&upload, 0).await;
            upload = UploadId::random(location, &command.tenant);
            last = self.send_contents(&upload, text.clone(), HashSet::new()).await;
        }
        drop(text);
        if matches!(last, Err(ForwardError::DiskShareUsed { .. })) {
            // Until they expire, the stored parts would take the room for a retry.
            let _ = self.abandon(&upload, 0).await;
        }
        let last = last?;
        if !is(&last, OpStatus::OpOk) {
            return Ok(last);
        }
        let number = last.upload.map_or(0, |state| state.number);
        let hash = Bytes::copy_from_slice(&hash.await.map_err(|_| ForwardError::Unavailable)?);
        let uploaded = UploadedContents { upload: upload.id(), number, length, hash };
        command.ops_mut()[0].uploaded = Some(Box::new(uploaded));
        let result = self.adopt(location, command).await?;
        if !is(&result, OpStatus::OpOk) {
            // Ignore an error: the upload also expires.
            let _ = self.abandon(&upload, 0).await;
        }
        if is(&result, OpStatus::OpNotStaged) { Err(ForwardError::Unavailable) } else { Ok(result) }
    }

    /// Executes a write whose contents are a complete upload. The upload ends if it succeeds.
    pub(super) async fn adopt(
        &self,
        location: TenantLocation,
        mut command: Command,
    ) -> Result<CommandResult, ForwardError> {
        let named = command.ops()[0].uploaded.clone().unwrap_or_default();
        let upload = UploadId { location, tenant: command.tenant.clone(), id: named.upload };
        command.retry.sent_after = Some(self.sent_after(location.shard).await);
        let until = Instant::now() + self.deadline;
        let result = self.command_by(location, command, RequestKind::Write, until).await?;
        // A client that has sent everything again gets the first result, which adopts nothing.
        if result.repeated_request && is(&result, OpStatus::OpOk) {
            // Ignore an error: the upload also expires.
            let _ = self.abandon(&upload, named.number).await;
        }
        Ok(result)
    }

    /// Hashes of the parts that a write would replace. The write also works with none of them.
    async fn replaced(
        &self,
        location: TenantLocation,
        command: &Command,
    ) -> Result<HashSet<Bytes>, ForwardError> {
        let (op, mut hashes, mut offset) = (&command.ops()[0], HashSet::new(), 0);
        // A short text must not pay for listing a huge file.
        while offset < 2 * op.text.len() as u64 {
            let (phext, coordinate) = (op.phext.clone(), op.coordinate.clone());
            let list = ListParts { phext, coordinate, revision: u64::MAX, offset };
            let (tenant, kind) = (command.tenant.clone(), Some(read_request::Kind::Parts(list)));
            let read = ReadRequest { tenant, kind, files: true, ..ReadRequest::default() };
            let page = match self.read(location, read).await.map(|reply| reply.kind) {
                Ok(Some(read_reply::Kind::Parts(page))) => page,
                // This may be the request by which the shard counts the call.
                Err(error) if error.is_over_limit() => return Err(error),
                _ => break,
            };
            hashes.extend(page.parts.iter().map(|part| part.hash.clone()));
            offset += page.parts.iter().map(|part| u64::from(part.length)).sum::<u64>();
            if page.parts.len() < COMMAND_PARTS_MAX {
                break;
            }
        }
        Ok(hashes)
    }

    /// Sends all parts of some contents, the `known` ones without their bytes. Returns the first
    /// refusal, or else the last result.
    async fn send_contents(
        &self,
        upload: &UploadId,
        contents: Bytes,
        known: HashSet<Bytes>,
    ) -> Result<CommandResult, ForwardError> {
        let (length, known) = (contents.len() as u64, Arc::new(known));
        let cut = move |mut rest: Bytes, known: &HashSet<Bytes>| {
            let offset = length - rest.len() as u64;
            let parts = take_parts(&mut rest, known);
            // The trial has checked the quota.
            let add = AddParts { length, offset, replaced_bytes: length, ..AddParts::default() };
            (!parts.is_empty()).then_some((AddParts { parts, ..add }, rest))
        };
        let groups = stream::try_unfold(contents, move |rest| {
            let known = Arc::clone(&known);
            async move {
                // Use another thread: cutting and hashing would block this worker.
                let group = host::spawn_blocking(move || cut(rest, &known)).await;
                group.map_err(|_| ForwardError::Unavailable)
            }
        });
        let sent =
            groups.boxed().map(move |parts| async move { self.add_parts(upload, parts?).await });
        // The parts share the buffer of the contents, so they need no memory of their own.
        let mut results = self.upload_window(upload).run(sent);
        let mut last = CommandResult::default();
        while let Some(result) = results.try_next().await? {
            last = result;
            if !is(&last, OpStatus::OpOk) {
                break;
            }
        }
        Ok(last)
    }
}
