//! Reads scrolls of one tenant, and assembles texts that shards store in parts. All parts are
//! requested at one revision, so the text is consistent. Its memory counts towards the tenant's
//! share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ranch_platform::shares::Owner;
use ranch_platform::window::Window;
use ranch_proto::schema::{
    GetMany, GetPart, GetScroll, PartReply, ReadRequest, Scroll, TenantRecord, read_reply,
    read_request,
};
use ranch_proto::sizes::{PIECE_BYTES, SCROLL_MAX};

use crate::forwarding::accounting::budget::Budget;
use crate::forwarding::forward::{ForwardError, ReadSeries, TenantLocation};
use crate::forwarding::{ApiError, App, Call, Caller};
use crate::http::SMALL_BYTES;
use crate::notes::scrolls;

/// Parts of a text that are requested at once from a nearby replica.
const IN_FLIGHT: usize = 4;
/// Maximum parts that are requested at once from a distant replica.
pub const PARTS_IN_FLIGHT_MAX: usize = 16;
/// Maximum attempts to read a text that keeps changing.
const ATTEMPTS: u32 = 8;

/// Reads from a tenant's shard. It does not borrow from the request, so that responses can be
/// streamed.
#[derive(Clone)]
pub struct Source {
    app: App,
    tenant: String,
    shard: TenantLocation,
    stale: bool,
    /// The revision as of which pages and batches are read; `None` for the present.
    at: Option<u64>,
    /// The revision of [`Source::snapshot`], and whether any copy has read the present instead.
    snapshot: Option<(u64, Arc<AtomicBool>)>,
    /// Whether replies may have the bytes of files.
    files: bool,
    /// See [`Source::in_series`].
    series: Option<ReadSeries>,
}

impl Source {
    /// A reader for the tenant of `call`.
    pub fn new(call: &Call<'_>, caller: &Caller) -> Result<Self, ApiError> {
        let stale = scrolls::is_stale(call.query)?;
        Ok(Self { stale, ..Self::at_leader(call.app, &caller.tenant, caller.shard) })
    }

    /// A reader for an administrator.
    pub fn of_tenant(app: &App, tenant: &TenantRecord) -> Self {
        Self::at_leader(app, &tenant.id, tenant.into())
    }

    fn at_leader(app: &App, tenant: &str, shard: TenantLocation) -> Self {
        let (app, tenant) = (app.clone(), tenant.to_owned());
        Self {
            app,
            tenant,
            shard,
            stale: false,
            at: None,
            snapshot: None,
            files: false,
            series: None,
        }
    }

    /// Returns a copy of this reader that reads at an earlier revision. It always asks the leader,
    /// because other replicas may not have reached that revision.
    #[must_use]
    pub fn pinned(self, revision: u64) -> Self {
        Self { at: Some(revision), stale: false, series: None, ..self }
    }

    /// Returns a reader that reads at a revision while the history has the requested versions, and
    /// otherwise reads the present. So no write can make it fail.
    #[must_use]
    pub fn snapshot(self, revision: u64) -> Self {
        Self { snapshot: Some((revision, Arc::default())), ..self }
    }

    /// Whether this reader or a copy has read the present instead of its snapshot.
    pub fn has_left_snapshot(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|(_, has_left)| has_left.load(Relaxed))
    }

    /// Returns a reader that also reads the bytes of files. Other readers omit files from scans for
    /// texts or hashes, and fail if a request names one.
    #[must_use]
    pub fn with_files(self) -> Self {
        Self { files: true, ..self }
    }

    /// Returns a reader for one long response. Only its first page or batch is linearizable, and
    /// each later one is at least as recent. So a nearby replica can serve them.
    #[must_use]
    pub fn in_series(self) -> Self {
        Self { series: Some(self.series.unwrap_or_default()), ..self }
    }

    pub fn at(&self) -> Option<u64> {
        self.at
    }

    pub fn budget(&self) -> &Budget {
        &self.app.budget
    }

    /// The owner that is charged for the memory.
    pub fn owner(&self) -> Owner {
        Owner::tenant(&self.tenant)
    }

    /// Whether the key of the request has a scope.
    pub fn is_scoped(&self) -> bool {
        self.shard.scoped_key().is_some()
    }

    /// Sends a read to the shard. The second value is the applied index of a stale read.
    pub async fn ask(
        &self,
        kind: read_request::Kind,
    ) -> Result<(Option<read_reply::Kind>, Option<u64>), ForwardError> {
        if let Some((revision, has_left)) = &self.snapshot {
            match Box::pin(self.ask_at(kind.clone(), Some(*revision))).await {
                Err(ForwardError::HistoryDropped) => has_left.store(true, Relaxed),
                answer => return answer,
            }
        }
        self.ask_at(kind, self.at).await
    }

    async fn ask_at(
        &self,
        mut kind: read_request::Kind,
        at: Option<u64>,
    ) -> Result<(Option<read_reply::Kind>, Option<u64>), ForwardError> {
        match &mut kind {
            read_request::Kind::Scan(scan) => scan.at = at,
            read_request::Kind::Many(many) => many.at = at,
            read_request::Kind::Phexts(list) => list.with_deleted = at.is_some(),
            // The text of that revision is gone, and the current text must not be returned instead.
            read_request::Kind::Get(_) if at.is_some() => {
                return Err(ForwardError::HistoryDropped);
            }
            _ => {}
        }
        let (tenant, stale, files) = (self.tenant.clone(), self.stale, self.files);
        let is_for_any_replica = match &kind {
            // Only the leader keeps an index of links.
            read_request::Kind::Scan(scan) => scan.link_keys.is_empty(),
            other => matches!(other, read_request::Kind::Many(_)),
        };
        let request =
            ReadRequest { tenant, stale, files, kind: Some(kind), ..ReadRequest::default() };
        let forward = &self.app.forward;
        let reply = match self.series.as_ref().filter(|_| is_for_any_replica && !stale) {
            Some(series) => Box::pin(forward.read_in_series(self.shard, request, series)).await?,
            None => forward.read(self.shard, request).await?,
        };
        if matches!(reply.kind, Some(read_reply::Kind::Dropped(_))) {
            return Err(ForwardError::HistoryDropped);
        }
        Ok((reply.kind, stale.then_some(reply.applied)))
    }

    /// The scroll at an encoded coordinate, if any, and the applied index of a stale read. A large
    /// one has only the first part of its text; [`Source::whole`] reads the rest.
    pub async fn scroll(
        &self,
        get: GetScroll,
    ) -> Result<(Option<Scroll>, Option<u64>), ForwardError> {
        match self.ask(read_request::Kind::Get(get)).await? {
            (Some(read_reply::Kind::Get(get)), applied) => Ok((get.scroll, applied)),
            _ => Err(ForwardError::InvalidReply),
        }
    }

    /// Reads scrolls at one point in time. Texts beyond `max_bytes` are omitted. The second value
    /// is the applied index of a stale read.
    pub async fn many(
        &self,
        addresses: &[GetScroll],
        max_bytes: u32,
    ) -> Result<(Vec<Option<Scroll>>, Option<u64>), ForwardError> {
        let many = GetMany { scrolls: addresses.to_vec(), max_bytes, at: None };
        match self.ask(read_request::Kind::Many(many)).await? {
            (Some(read_reply::Kind::Many(found)), applied)
                if found.scrolls.len() == addresses.len() =>
            {
                let scrolls = found.scrolls.into_iter().zip(addresses).map(|(reply, address)| {
                    Some(Scroll { coordinate: address.coordinate.clone(), ..reply.scroll? })
                });
                Ok((scrolls.collect(), applied))
            }
            _ => Err(ForwardError::InvalidReply),
        }
    }

    /// Reads the rest of a large scroll. If it has changed since and the history does not have the
    /// old text, returns the new version, or `None` if it was deleted. The text holds its share of
    /// the memory.
    pub async fn whole(&self, phext: &str, scroll: Scroll) -> Result<Option<Scroll>, ForwardError> {
        let mut known = scroll;
        for _ in 0..ATTEMPTS {
            if known.parts == 0 && known.length <= SMALL_BYTES {
                return Ok(Some(known));
            }
            if known.length > SCROLL_MAX {
                // A large file has replaced the text. The next request will find the file at once.
                break;
            }
            let bytes = if known.parts == 0 { known.length } else { reading_bytes(known.length) };
            let mut share = if let Some(share) = self.budget().try_text(self.owner(), bytes) {
                share
            } else {
                // Drop the text while waiting for memory. The first part is read again afterwards.
                known = without_text(known);
                self.budget().text(self.owner(), bytes).await?
            };
            let text = match known.parts {
                0 => known.text.take(),
                _ => self.text(phext, &known).await?,
            };
            if let Some(text) = text {
                share.shrink_to(known.length);
                return Ok(Some(Scroll { text: Some(share.attach(text)), parts: 0, ..known }));
            }
            drop(share);
            let get = GetScroll { phext: phext.to_owned(), coordinate: known.coordinate };
            match self.scroll(get).await?.0 {
                Some(scroll) => known = scroll,
                None => return Ok(None),
            }
        }
        tracing::debug!("a large scroll changed faster than it could be read");
        Err(ForwardError::Unavailable)
    }

    /// Reads the text of a scroll in parts at its revision; `None` if the shard no longer has
    /// that revision.
    pub async fn text(&self, phext: &str, scroll: &Scroll) -> Result<Option<Bytes>, ForwardError> {
        let length = usize::try_from(scroll.length).map_err(|_| ForwardError::InvalidReply)?;
        let mut text = Vec::with_capacity(length);
        if let Some(first) = &scroll.text {
            text.extend_from_slice(first);
        }
        let numbers = u32::from(scroll.text.is_some())..scroll.parts;
        let reads = stream::iter(numbers).map(move |number| self.part(phext, scroll, number));
        // A wide window needs no more memory: the room of its parts in `text` is still untouched.
        let mut parts = Self::window(IN_FLIGHT).run(reads);
        while let Some(part) = parts.next().await {
            let Some(part) = part? else { return Ok(None) };
            text.extend_from_slice(&part);
        }
        if text.len() == length { Ok(Some(text.into())) } else { Err(ForwardError::InvalidReply) }
    }

    /// A window for reading parts, of which `usual` keep a nearby replica busy. It starts slowly,
    /// because a relay hides the distance to the leader.
    pub fn window(usual: usize) -> Window {
        Window::new(usual, PARTS_IN_FLIGHT_MAX).with_slow_start()
    }

    /// Reads one part of a text; `None` if the shard no longer has the scroll's revision.
    pub async fn part(
        &self,
        phext: &str,
        scroll: &Scroll,
        part: u32,
    ) -> Result<Option<Bytes>, ForwardError> {
        let (phext, coordinate) = (phext.to_owned(), scroll.coordinate.clone());
        let get = GetPart { phext, coordinate, revision: scroll.revision, part };
        let kind = Some(read_request::Kind::Part(get));
        let request = ReadRequest { tenant: self.tenant.clone(), kind, ..ReadRequest::default() };
        // A revision has the same bytes on every replica. One that lacks it may just be behind.
        let nearby = self.app.forward.read_nearby(self.shard, request.clone()).await;
        if let Some(read_reply::Kind::Part(PartReply { text: Some(part) })) =
            nearby.and_then(|reply| reply.kind)
        {
            return Ok(Some(part));
        }
        match self.app.forward.read(self.shard, request).await?.kind {
            Some(read_reply::Kind::Part(reply)) => Ok(reply.text),
            _ => Err(ForwardError::InvalidReply),
        }
    }
}

/// Drops the text of a scroll, and copies its other fields, which could otherwise keep the text's
/// buffer alive.
fn without_text(scroll: Scroll) -> Scroll {
    let [coordinate, hash] = [&scroll.coordinate, &scroll.hash].map(|bytes| bytes.to_vec().into());
    Scroll { coordinate, hash, text: None, parts: scroll.parts.max(1), ..scroll }
}

/// The memory for reading a text of this length in parts, in bytes.
pub fn reading_bytes(length: u64) -> u64 {
    length + length.min((IN_FLIGHT * PIECE_BYTES) as u64)
}
