//! The phexts of a tenant, page by page, with their sizes and last changes.

use ranch_proto::schema::{
    CountScrolls, ListPhexts, PhextCursor, PhextInfo, PhextsReply, read_reply, read_request,
};
use ranch_proto::sizes::SCROLL_COST;
use serde::Serialize;
use utoipa::ToSchema;

use crate::forwarding::ForwardError;
use crate::http::date;
use crate::notes::scroll_counts;
use crate::notes::source::Source;

#[derive(Serialize, ToSchema)]
pub struct Phext {
    pub p: String,
    pub scrolls: u64,
    pub bytes: u64,
    pub revision: u64,
    pub modified: String,
}

/// Reads the phexts of a tenant page by page, ordered by name.
pub struct PhextPages {
    pub source: Source,
    after: String,
    /// Maximum phexts still to be returned.
    left: u64,
    /// Whether the tenant may have phexts after those returned.
    pub more: bool,
    /// Applied index of a stale read.
    pub applied: Option<u64>,
}

impl PhextPages {
    /// At most `limit` phexts whose names come after `after`.
    pub fn new(source: Source, after: String, limit: Option<u64>) -> Self {
        Self { source, after, left: limit.unwrap_or(u64::MAX), more: true, applied: None }
    }

    pub fn has_ended(&self) -> bool {
        !self.more || self.left == 0
    }

    /// The next page, which may be empty.
    pub async fn next(&mut self) -> Result<Vec<PhextInfo>, ForwardError> {
        if self.has_ended() {
            return Ok(Vec::new());
        }
        let limit = u32::try_from(self.left).unwrap_or(u32::MAX);
        let request = ListPhexts { after: self.after.clone(), limit, ..ListPhexts::default() };
        let (page, applied) = self.source.phexts(request).await?;
        (self.more, self.applied) = (page.more, applied);
        match page.phexts.last() {
            Some(last) => self.after.clone_from(&last.name),
            // A page that makes no progress would cause an endless loop.
            None if page.more => return Err(ForwardError::InvalidReply),
            None => {}
        }
        let phexts =
            if self.source.at().is_some() { self.count(page.phexts).await? } else { page.phexts };
        self.left -= phexts.len() as u64;
        Ok(phexts)
    }

    /// Returns the phexts that had scrolls at the source's revision, with their totals at that
    /// revision.
    async fn count(&self, phexts: Vec<PhextInfo>) -> Result<Vec<PhextInfo>, ForwardError> {
        let mut found = Vec::new();
        for PhextInfo { name, .. } in phexts {
            let request = CountScrolls { phext: name.clone(), ..CountScrolls::default() };
            if let Some(all) = scroll_counts::count(&self.source, request, 1).await?.list.pop() {
                let (scrolls, revision, modified_ms) = (all.scrolls, all.revision, all.modified_ms);
                let storage_bytes = all.bytes + scrolls * SCROLL_COST;
                found.push(PhextInfo { name, scrolls, storage_bytes, revision, modified_ms });
            }
        }
        Ok(found)
    }
}

impl Source {
    /// A page of phexts, and the applied index of a stale read. `list` must have a limit.
    pub async fn phexts(
        &self,
        mut list: ListPhexts,
    ) -> Result<(PhextsReply, Option<u64>), ForwardError> {
        let (mut phexts, limit) = (Vec::<PhextInfo>::new(), list.limit as usize);
        list.resume = Some(PhextCursor::default());
        loop {
            let (Some(read_reply::Kind::Phexts(page)), applied) =
                self.ask(read_request::Kind::Phexts(list.clone())).await?
            else {
                return Err(ForwardError::InvalidReply);
            };
            phexts.extend(page.phexts);
            // The shard pauses at scrolls outside the scope. A full page must not reveal them, so
            // only one more phext proves that its list continues.
            let is_paused = page.paused_at.is_some();
            let continues = is_paused && (phexts.is_empty() || phexts.len() == limit);
            if !continues {
                let more = page.more || is_paused || phexts.len() > limit;
                phexts.truncate(limit);
                return Ok((PhextsReply { phexts, more, paused_at: None }, applied));
            }
            // A page that makes no progress would cause an endless loop.
            if page.paused_at == list.resume {
                return Err(ForwardError::InvalidReply);
            }
            list.resume = page.paused_at;
            if let Some(last) = phexts.last() {
                list.after.clone_from(&last.name);
            }
        }
    }
}

/// The properties of a phext. Shards record its last change from cluster version 3 on; before that,
/// the change of its newest scroll is used. If a key's scope covers only part of the phext, the
/// scrolls in the scope are counted.
pub async fn described(source: &Source, info: PhextInfo) -> Result<Phext, ForwardError> {
    let PhextInfo { name, mut scrolls, storage_bytes, mut revision, mut modified_ms } = info;
    let mut bytes = storage_bytes.saturating_sub(scrolls * SCROLL_COST);
    if revision == 0 {
        let request = CountScrolls { phext: name.clone(), ..CountScrolls::default() };
        let count = scroll_counts::count(source, request, 1).await?.list.pop().unwrap_or_default();
        (revision, modified_ms) = (count.revision, count.modified_ms);
        if source.is_scoped() {
            (scrolls, bytes) = (count.scrolls, count.bytes);
        }
    }
    Ok(Phext { p: name, scrolls, bytes, revision, modified: date::rfc3339(modified_ms) })
}
