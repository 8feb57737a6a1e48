//! Cuts contents into parts while they arrive, and groups the parts so that each group fits into
//! one command. The memory does not depend on the length of the contents.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use ranch_platform::shares::{Owner, Share};
use ranch_proto::limit::Limit;
use ranch_proto::parts::{self, COMMAND_PARTS_MAX, PART_BYTES_MAX};
use ranch_proto::stage::COMMAND_BYTES_MAX;
use tokio::time::Instant;

use crate::forwarding::{App, ForwardError};

/// Maximum size of a group, in bytes.
pub const GROUP_BYTES_MAX: usize = 448 << 10;
const _: () = assert!(PART_BYTES_MAX <= GROUP_BYTES_MAX && GROUP_BYTES_MAX < COMMAND_BYTES_MAX);
/// Commands with parts that are sent at once to a nearby leader: enough to keep the disks busy.
pub const IN_FLIGHT: usize = 7;
/// Maximum groups that are sent at once to a distant leader.
pub const IN_FLIGHT_MAX: usize = 36;
/// Bytes that are collected before they are cut.
const COLLECTED_BYTES: usize = 512 << 10;
/// Maximum time for collecting these bytes. A slow client loses little if its link breaks.
const COLLECTION_TIME: Duration = Duration::from_millis(100);
/// Maximum memory of the collected bytes and of [`IN_FLIGHT`] groups, in bytes.
const MEMORY_BYTES_MAX: u64 = 4 << 20;
/// Memory for each byte that has arrived, up to that maximum: as received, cut and sent.
const MEMORY_FACTOR: u64 = 3;

/// Removes one group of parts from the beginning of `bytes`. Unless the contents end with these
/// bytes, the last ones stay, because their part may continue.
pub fn take_group(bytes: &mut Bytes, is_end: bool) -> Vec<Bytes> {
    let (mut group, mut size) = (Vec::new(), 0);
    while !bytes.is_empty() && group.len() < COMMAND_PARTS_MAX {
        // The search ends where the group is full. The next group would repeat the rest of it.
        let room = Limit::CommandBytes.of(GROUP_BYTES_MAX).saturating_sub(size);
        let end = if group.is_empty() { bytes.len() } else { bytes.len().min(room) };
        let last = (is_end && end == bytes.len()).then_some(end);
        let Some(length) = parts::first_length(&bytes[..end]).or(last) else { break };
        size += length;
        group.push(bytes.split_to(length));
    }
    group
}

/// The groups of the contents in `pieces`, which have at most `length` bytes. `describe` converts
/// each part, on a thread that may block. If `pieces` fails, all complete parts precede the error.
pub fn groups<'a, T, E>(
    app: &App,
    owner: Owner,
    pieces: BoxStream<'a, Result<Bytes, E>>,
    length: u64,
    describe: fn(Bytes) -> T,
) -> BoxStream<'a, Result<Vec<T>, E>>
where
    T: Send + 'static,
    E: From<ForwardError> + Send + 'static,
{
    let cutter = Cutter {
        app: app.clone(),
        memory: app.budget.empty_text(owner),
        pieces,
        length,
        received: 0,
        uncut: Bytes::new(),
        end: None,
    };
    let next = move |mut cutter: Cutter<'a, E>| async move {
        let group = cutter.next(describe).await?;
        Ok::<_, E>(group.map(|group| (group, cutter)))
    };
    stream::try_unfold(cutter, next).boxed()
}

struct Cutter<'a, E> {
    app: App,
    memory: Share,
    pieces: BoxStream<'a, Result<Bytes, E>>,
    /// Maximum bytes of all pieces.
    length: u64,
    received: u64,
    uncut: Bytes,
    /// How the pieces have ended.
    end: Option<Result<(), E>>,
}

impl<E: From<ForwardError>> Cutter<'_, E> {
    async fn next<T: Send + 'static>(
        &mut self,
        describe: fn(Bytes) -> T,
    ) -> Result<Option<Vec<T>>, E> {
        loop {
            if self.end.is_none() && self.uncut.len() < GROUP_BYTES_MAX {
                self.collect().await?;
            }
            let (mut uncut, is_end) = (self.uncut.clone(), matches!(self.end, Some(Ok(()))));
            let cut = move || {
                let group = take_group(&mut uncut, is_end);
                (group.into_iter().map(describe).collect::<Vec<_>>(), uncut)
            };
            let (owner, length) = (self.memory.owner(), self.uncut.len());
            let (group, rest) =
                self.app.budget.compute(owner, length, cut).await.map_err(ForwardError::from)?;
            self.uncut = rest;
            if !group.is_empty() {
                return Ok(Some(group));
            }
            if let Some(end) = self.end.take() {
                return end.map(|()| None);
            }
        }
    }

    /// Waits for a piece, and adds it to the uncut bytes together with those that follow soon.
    async fn collect(&mut self) -> Result<(), ForwardError> {
        let mut collected = vec![std::mem::take(&mut self.uncut)];
        let full = self.received + COLLECTED_BYTES as u64;
        let mut next = self.pieces.next().await;
        let deadline = Instant::now() + COLLECTION_TIME;
        loop {
            match next {
                Some(Ok(piece)) => {
                    self.received += piece.len() as u64;
                    collected.push(piece);
                }
                Some(Err(error)) => self.end = Some(Err(error)),
                None => self.end = Some(Ok(())),
            }
            let memory = |bytes: u64| bytes.saturating_mul(MEMORY_FACTOR).min(MEMORY_BYTES_MAX);
            let (needed, goal) = (memory(self.received), memory(self.length));
            self.app.budget.grow(&mut self.memory, needed, goal).await?;
            if self.end.is_some() || self.received >= full {
                break;
            }
            match tokio::time::timeout_at(deadline, self.pieces.next()).await {
                Ok(piece) => next = piece,
                Err(_) => break,
            }
        }
        self.uncut = collected.concat().into();
        Ok(())
    }
}
