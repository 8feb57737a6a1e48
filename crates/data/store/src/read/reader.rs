//! Reads the state of a shard. Any number of readers read the database directly, bypassing the
//! state machine.
//!
//! Every key is built from the tenant of the request, whose id cannot contain its terminator, 0x00.
//! So no request can read a row of another tenant.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use bytes::Bytes;
use prost::Message as _;
use ranch_proto::Command;
use ranch_proto::coordinate::Coordinate;
use ranch_proto::ids::{GroupId, is_tenant_id};
use ranch_proto::schema::{
    ChangesReply, CountScrolls, CountsReply, GetMany, GetPart, GetReply, GetScroll, GetVersion,
    Inventory, ListChanges, ListParts, ListPhexts, ListVersions, ManyReply, PartReply, PartsReply,
    PhextInfo, PhextsReply, ReadReply, ReadRequest, ScanReply, ScanScrolls, ScopeRule, Scroll,
    SearchReply, SearchScrolls, TenantFence, Usage, VersionReply, VersionsReply, read_reply,
    read_request,
};
use ranch_proto::scope::Scope;
use ranch_proto::sizes::parts_of;
use tokio::sync::watch;

use crate::db::apply::progress::Progress;
use crate::db::read::view::{View, decode_body};
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::{PhextRow, UsageRow};
use crate::error::{ReadError, StateError};
use crate::history::change_log::ChangeLog;
use crate::history::change_waiters::{Waiter, Waiters};
use crate::history::earlier_versions::EarlierVersions;
use crate::history::past::Past;
use crate::keys::{self, ContentsKeys, Kind};
use crate::read::expiry::{self, ShardExpiry};
use crate::read::phext_filter::{PhextFilter, resumed_name};
use crate::read::scroll_history::Versions;
use crate::read::vectors::ShardVectors;
use crate::read::{
    changes, expired_history, inventory, past, phext_size, scan, scroll_counts, search, uploads,
    usage_page,
};
use crate::scrolls::open_jobs::OpenJobs;
use crate::scrolls::shard_totals::ShardTotals;
use crate::scrolls::stored_text::StoredText;
use crate::scrolls::tenant_clock::TenantClock;
use crate::shard::{CallsRow, JobPlanner, ShardOperations, decode_fence, is_storable_phext};
use crate::value::{BodyRow, ScrollHeader};

/// Bytes of texts after which an answer with several scrolls omits further texts.
const MANY_BYTES_MAX: u64 = 4 << 20;
/// Maximum bytes of a page of phexts.
const PHEXT_PAGE_BYTES: usize = 256 << 10;

impl ReadError {
    /// Whether the request is at fault, so that a retry is pointless.
    pub fn is_invalid_request(&self) -> bool {
        !matches!(self, Self::State(_) | Self::NotPrepared | Self::Behind)
    }
}

/// Reads one shard; cheap to clone.
#[derive(Clone, Debug)]
pub struct ShardReader {
    store: Arc<StateStore>,
    progress: Arc<Progress>,
    totals: Arc<ShardTotals>,
    waiters: Arc<Waiters>,
    /// Pages, counts and searches treat scrolls outside it as absent.
    scope: Scope,
    /// The rules of `scope`.
    rules: Vec<ScopeRule>,
}

impl ShardReader {
    /// Records damage for the next start of the node, if `error` indicates damage.
    pub fn record_damage(&self, error: &ReadError) {
        if let ReadError::State(error) = error {
            self.store.record_damage(error);
        }
    }

    pub(crate) fn new(
        store: Arc<StateStore>,
        progress: Arc<Progress>,
        totals: Arc<ShardTotals>,
        waiters: Arc<Waiters>,
    ) -> Self {
        Self { store, progress, totals, waiters, scope: Scope::ALL, rules: Vec::new() }
    }

    /// A reader that is limited to the scope with these rules.
    pub fn within(&self, rules: &[ScopeRule]) -> Result<Self, ReadError> {
        Ok(Self { scope: Scope::of_request(rules)?, rules: rules.to_vec(), ..self.clone() })
    }

    /// Index of the last entry whose effects are visible; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.progress.applied()
    }

    /// Notifies of every change of [`ShardReader::applied`].
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.progress.position().watch()
    }

    /// Index of the last entry whose effects are durable.
    pub fn durable_applied(&self) -> u64 {
        self.progress.durable_applied()
    }

    /// Number of scrolls of all tenants.
    pub fn scrolls(&self) -> u64 {
        self.totals.scrolls()
    }

    /// Bytes of all tenants, as counted against quotas.
    pub fn bytes(&self) -> u64 {
        self.totals.bytes()
    }

    /// Bytes of earlier versions of scrolls, of all tenants.
    pub fn history_bytes(&self) -> u64 {
        self.totals.history_bytes()
    }

    /// The approximate size of a tenant's scrolls, history and uploads, in bytes.
    pub fn tenant_bytes(&self, tenant: &str) -> u64 {
        self.totals.tenant_bytes.read().get(tenant).copied().unwrap_or(0)
    }

    /// Up to `count` tenants with the most [`Self::tenant_bytes`], in any order.
    pub fn largest_tenants(&self, count: usize) -> Vec<(String, u64)> {
        let sizes = self.totals.tenant_bytes.read();
        let mut all: Vec<_> = sizes.iter().collect();
        if count < all.len() {
            all.select_nth_unstable_by(count, |a, b| b.1.cmp(a.1));
        }
        all.into_iter().take(count).map(|(tenant, bytes)| (tenant.clone(), *bytes)).collect()
    }

    /// Parts of dropped contents that are still to be freed, of all tenants.
    pub fn unfreed_parts(&self) -> u64 {
        self.totals.unfreed_parts.load(Relaxed)
    }

    /// Time of the last change by any tenant, in milliseconds since the Unix epoch.
    pub fn last_write_ms(&self) -> u64 {
        self.totals.last_write_ms()
    }

    /// Answers a request, with an applied index whose effects the answer includes.
    ///
    /// # Errors
    /// When the request is malformed or the database fails.
    pub fn read(&self, request: &ReadRequest) -> Result<ReadReply, ReadError> {
        if request.scope.is_empty() {
            return self.reply(request);
        }
        self.within(&request.scope)?.reply(request)
    }

    fn reply(&self, request: &ReadRequest) -> Result<ReadReply, ReadError> {
        let applied = self.applied();
        let tenant = request.tenant.as_str();
        let mut kind = match &request.kind {
            Some(read_request::Kind::Get(get)) => {
                read_reply::Kind::Get(GetReply { scroll: self.get_scroll(tenant, get)? })
            }
            Some(read_request::Kind::Scan(scan)) if scan.at.is_some() || scan.deleted => {
                self.read_past(tenant, Some(&scan.phext), |it| past::scan(it, scan, request.files))?
            }
            Some(read_request::Kind::Many(many)) if many.at.is_some() => {
                self.read_past(tenant, None, |it| {
                    let key_of = |at: &GetScroll| {
                        self.history_key(it.view, tenant, &at.phext, &at.coordinate)
                    };
                    past::many(it, many, key_of)
                })?
            }
            Some(read_request::Kind::Phexts(list)) if list.with_deleted => {
                self.read_past(tenant, None, |it| past::phexts(it, list))?
            }
            Some(read_request::Kind::Moment(moment)) => {
                self.read_past(tenant, None, |it| past::resolve(it, *moment))?
            }
            Some(read_request::Kind::Differences(list)) => {
                let phext = (!list.phext.is_empty()).then_some(list.phext.as_str());
                self.read_past(tenant, phext, |it| past::differences(it, list))?
            }
            Some(read_request::Kind::Scan(scan)) => {
                read_reply::Kind::Scan(self.scan_page(tenant, scan, request.files)?)
            }
            Some(read_request::Kind::Measure(measure)) => {
                self.read_past(tenant, Some(&measure.phext), |it| {
                    let size = phext_size::measure(&self.store, it, measure, &self.rules)?;
                    Ok(read_reply::Kind::Size(size))
                })?
            }
            Some(read_request::Kind::Usage(_)) => read_reply::Kind::Usage(self.usage(tenant)?),
            Some(read_request::Kind::Phexts(list)) => {
                read_reply::Kind::Phexts(
                    self.read_past(tenant, None, |it| self.phext_page(it, list))?,
                )
            }
            Some(read_request::Kind::Usages(list)) => {
                read_reply::Kind::Usages(usage_page::page(&self.store, self.group(), list)?)
            }
            Some(read_request::Kind::Many(many)) => {
                read_reply::Kind::Many(self.many(tenant, many)?)
            }
            Some(read_request::Kind::Part(part)) => {
                read_reply::Kind::Part(PartReply { text: self.part(tenant, part)? })
            }
            Some(read_request::Kind::Changes(list)) => {
                read_reply::Kind::Changes(self.changes(tenant, list, request.stale)?)
            }
            Some(read_request::Kind::Versions(list)) => {
                read_reply::Kind::Versions(self.versions(tenant, list)?)
            }
            Some(read_request::Kind::Version(get)) => {
                read_reply::Kind::Version(Box::new(self.version(tenant, get)?))
            }
            Some(read_request::Kind::Search(search)) => {
                read_reply::Kind::Search(self.search(tenant, search, 0, &|| true)?)
            }
            Some(read_request::Kind::Counts(request)) => {
                read_reply::Kind::Counts(self.counts(tenant, request)?)
            }
            Some(read_request::Kind::Upload(get)) => {
                check_names(tenant, None)?;
                let keys = ContentsKeys { group: self.group(), tenant };
                read_reply::Kind::Upload(uploads::upload(&View::snapshot(&self.store), keys, get)?)
            }
            Some(read_request::Kind::Parts(list)) => {
                read_reply::Kind::Parts(self.listed_parts(tenant, list)?)
            }
            Some(read_request::Kind::Operations(list)) => {
                check_names(tenant, None)?;
                read_reply::Kind::Operations(self.operations().list(tenant, list)?)
            }
            None => return Err(ReadError::UnknownRequest),
        };
        if !request.files && has_file(&kind) {
            return Err(ReadError::IsFile);
        }
        if expiry::expiring_scrolls(&mut kind).next().is_some() {
            self.expiry().fill_ttls(tenant, &mut kind)?;
        }
        let concurrent_entries = self.progress.visible_max().saturating_sub(applied);
        Ok(ReadReply { applied, concurrent_entries, kind: Some(kind) })
    }

    /// The scrolls that expire, and the clock by which they expire.
    pub fn expiry(&self) -> ShardExpiry {
        let (store, totals) = (Arc::clone(&self.store), Arc::clone(&self.totals));
        ShardExpiry { store, group: self.group(), totals }
    }

    /// The large commands that are being applied. The other methods of a reader may see half of
    /// such a command, so whatever answers a client must check this.
    pub fn jobs(&self) -> &OpenJobs {
        &self.totals.jobs
    }

    /// The operations on many scrolls that have begun and not ended.
    pub fn operations(&self) -> ShardOperations {
        let (store, totals) = (Arc::clone(&self.store), Arc::clone(&self.totals));
        ShardOperations { store, group: self.group(), totals }
    }

    /// Plans the job with this id.
    pub fn job_planner(&self, tenant: &str, id: u64) -> JobPlanner {
        JobPlanner::new(self.operations(), tenant, id)
    }

    /// The commands that drop the uploads and copies whose clients have left, and free parts.
    pub fn cleanup_commands(&self, now_ms: u64) -> Result<Vec<Command>, ReadError> {
        let is_freeing = self.unfreed_parts() + self.totals.open_trims.load(Relaxed) > 0;
        Ok(super::abandoned::commands(&self.store, self.group(), now_ms, is_freeing)?)
    }

    /// The vectors by which tenants search by meaning.
    pub fn vectors(&self) -> ShardVectors {
        ShardVectors::new(Arc::clone(&self.store), self.group())
    }

    /// Reads a tenant and its history from one database snapshot.
    fn read_past<T>(
        &self,
        tenant: &str,
        phext: Option<&str>,
        read: impl FnOnce(&Past<'_>) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        check_names(tenant, phext)?;
        let (view, group) = (&View::snapshot(&self.store), self.group());
        let (usage, changes) =
            (usage_row(view, group, tenant)?, &ChangeLog::new(view, group, tenant));
        read(&Past { view, group, tenant, usage, changes, scope: &self.scope })
    }

    /// A scroll with its whole text, however large. `coordinate` is encoded.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn get(
        &self,
        tenant: &str,
        phext: &str,
        coordinate: &[u8],
    ) -> Result<Option<(ScrollHeader, Bytes)>, ReadError> {
        let view = View::snapshot(&self.store);
        let key = self.body_key(&view, tenant, phext, coordinate)?;
        let Some(row) = view.get(&key)? else { return Ok(None) };
        let (header, text) = view.whole_text(&key, &row)?;
        Ok(Some((header.with_hash(&text), text)))
    }

    fn get_scroll(&self, tenant: &str, get: &GetScroll) -> Result<Option<Scroll>, ReadError> {
        if Coordinate::legacy_key(&get.coordinate).is_none() {
            // Nearly all texts are in one row, which needs no snapshot.
            let now = View::latest(&self.store);
            let key = self.body_key(&now, tenant, &get.phext, &get.coordinate)?;
            let Some(row) = now.get(&key)? else { return Ok(None) };
            if let BodyRow::Whole(header, text) = decode_body(&row)?
                && !header.is_file
            {
                let text = Bytes::copy_from_slice(text);
                return Ok(Some(scan::with_text(get.coordinate.clone(), &header, text)));
            }
        }
        let view = View::snapshot(&self.store);
        let key = self.body_key(&view, tenant, &get.phext, &get.coordinate)?;
        scroll_reply(&view, &key, get, &mut 0)
    }

    /// Several scrolls as of one moment. After [`MANY_BYTES_MAX`] bytes of texts, further texts are
    /// omitted.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn many(&self, tenant: &str, many: &GetMany) -> Result<ManyReply, ReadError> {
        let view = View::snapshot(&self.store);
        // A smaller limit of the request is applied by counting the difference as already sent.
        let room = Some(u64::from(many.max_bytes)).filter(|bytes| *bytes > 0);
        let mut bytes = room.map_or(0, |room| MANY_BYTES_MAX.saturating_sub(room));
        let replies = many.scrolls.iter().map(|get| {
            let key = self.body_key(&view, tenant, &get.phext, &get.coordinate)?;
            let mut scroll = scroll_reply(&view, &key, get, &mut bytes)?;
            if let Some(scroll) = scroll.as_mut().filter(|_| room.is_some()) {
                scroll.coordinate = Bytes::new();
            }
            Ok(GetReply { scroll })
        });
        Ok(ManyReply { scrolls: replies.collect::<Result<_, ReadError>>()? })
    }

    /// A part of the text that a scroll had at a revision. If the scroll has changed since, the
    /// part comes from the history; `None` if the history does not have it.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn part(&self, tenant: &str, part: &GetPart) -> Result<Option<Bytes>, ReadError> {
        let view = View::snapshot(&self.store);
        let scroll = self.history_key(&view, tenant, &part.phext, &part.coordinate)?;
        let changes = ChangeLog::new(&view, self.group(), tenant);
        Ok(Versions::new(&changes, &scroll).part_at(part.revision, part.part)?)
    }

    /// The key of the body that a path leads to: its own, or if there is none, the body of a scroll
    /// that it shares with other paths (see `compat/shared_paths.rs`).
    fn body_key(
        &self,
        view: &View<'_>,
        tenant: &str,
        phext: &str,
        coordinate: &[u8],
    ) -> Result<Vec<u8>, ReadError> {
        check_names(tenant, Some(phext))?;
        let parsed = Coordinate::from_key(coordinate)?;
        let own = keys::body(self.group(), tenant, phext, coordinate);
        let Some(old) = self.shared_key(phext, coordinate) else { return Ok(own) };
        if view.get(&own)?.is_some() {
            return Ok(own);
        }
        let shared = keys::body(self.group(), tenant, phext, &old);
        let Some(row) = view.get(&shared)? else { return Ok(own) };
        let (BodyRow::Whole(header, _) | BodyRow::InParts(header, _)) = decode_body(&row)?;
        let is_shared = usage_row(view, self.group(), tenant)?.is_shared(&old, header.revision);
        Ok(if is_shared || parsed.is_alias() { shared } else { own })
    }

    /// The coordinate that a path may share with others, unless it is outside the scope.
    fn shared_key(&self, phext: &str, coordinate: &[u8]) -> Option<Vec<u8>> {
        Coordinate::legacy_key(coordinate).filter(|shared| self.scope.contains(phext, shared))
    }

    /// A page of the scrolls of a phext, in key order.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn scan(&self, tenant: &str, scan: &ScanScrolls) -> Result<ScanReply, ReadError> {
        self.scan_page(tenant, scan, true)
    }

    fn scan_page(
        &self,
        tenant: &str,
        scan: &ScanScrolls,
        files: bool,
    ) -> Result<ScanReply, ReadError> {
        check_names(tenant, Some(&scan.phext))?;
        if !scan.link_keys.is_empty() {
            return search::link_keys::page(&self.store, self.group(), tenant, scan, &self.scope);
        }
        scan::page(&self.store, self.group(), tenant, scan, &self.scope, files)
    }

    /// Changes after a revision, in order.
    ///
    /// # Errors
    /// As [`ShardReader::read`]; [`ReadError::NotPrepared`] while earlier scrolls lack change rows.
    pub fn changes(
        &self,
        tenant: &str,
        list: &ListChanges,
        stale: bool,
    ) -> Result<ChangesReply, ReadError> {
        check_names(tenant, (!list.phext.is_empty()).then_some(&list.phext))?;
        changes::page(&View::snapshot(&self.store), self.group(), tenant, list, stale, &self.scope)
    }

    /// Whether all scrolls have change rows.
    ///
    /// # Errors
    /// When the database fails.
    pub fn is_prepared(&self) -> Result<bool, ReadError> {
        Ok(changes::is_prepared(&View::snapshot(&self.store), self.group())?)
    }

    /// The commands that drop the versions which have expired. `history_ms` gives the retention of
    /// a tenant that has a setting. Reads the totals of all tenants.
    ///
    /// # Errors
    /// When the database fails.
    pub fn expiry_commands(
        &self,
        time: expired_history::LeaderTime,
        history_ms: impl Fn(&str) -> Option<u64>,
    ) -> Result<Vec<Command>, ReadError> {
        Ok(expired_history::commands(&self.store, self.group(), time, history_ms)?)
    }

    /// Registers a request that waits for changes of a tenant.
    pub fn waiter(&self, tenant: &str) -> Waiter {
        self.waiters.register(tenant)
    }

    /// Versions of a scroll and its deletions, newest first.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn versions(&self, tenant: &str, list: &ListVersions) -> Result<VersionsReply, ReadError> {
        let view = View::snapshot(&self.store);
        let scroll = self.history_key(&view, tenant, &list.phext, &list.coordinate)?;
        let changes = ChangeLog::new(&view, self.group(), tenant);
        Ok(Versions::new(&changes, &scroll).list(list)?)
    }

    /// A scroll as it was.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn version(&self, tenant: &str, get: &GetVersion) -> Result<VersionReply, ReadError> {
        self.read_past(tenant, Some(&get.phext), |past| {
            let scroll = self.history_key(past.view, tenant, &get.phext, &get.coordinate)?;
            let at = get.at.map(|at| past.moment_for(&scroll, at)).transpose()?;
            let get = GetVersion { at, ..get.clone() };
            Ok(Versions::new(past.changes, &scroll).get(&get, &past.usage)?)
        })
    }

    fn listed_parts(&self, tenant: &str, list: &ListParts) -> Result<PartsReply, ReadError> {
        self.read_past(tenant, Some(&list.phext), |past| {
            let scroll = self.history_key(past.view, tenant, &list.phext, &list.coordinate)?;
            Ok(Versions::new(past.changes, &scroll).listed_parts(list, &past.usage)?)
        })
    }

    /// The key under which a path's history is stored: the key of its own scroll, or if there is
    /// none, the key of a scroll that it shared with other paths.
    fn history_key(
        &self,
        view: &View<'_>,
        tenant: &str,
        phext: &str,
        coordinate: &[u8],
    ) -> Result<Vec<u8>, ReadError> {
        let visible = self.body_key(view, tenant, phext, coordinate)?;
        let Some(old) = self.shared_key(phext, coordinate) else { return Ok(visible) };
        let changes = ChangeLog::new(view, self.group(), tenant);
        let newest = |scroll: &[u8]| EarlierVersions::new(&changes, scroll).last_before(u64::MAX);
        if view.get(&visible)?.is_some() || newest(&visible)?.is_some() {
            return Ok(visible);
        }
        let shared = keys::body(self.group(), tenant, phext, &old);
        let usage = usage_row(view, self.group(), tenant)?;
        let is_shared =
            newest(&shared)?.is_some_and(|version| usage.is_shared(&old, version.revision));
        Ok(if is_shared { shared } else { visible })
    }

    /// Searches the texts of a tenant as long as `may_continue` returns true, with up to `helpers`
    /// further threads.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn search(
        &self,
        tenant: &str,
        request: &SearchScrolls,
        helpers: usize,
        may_continue: &(dyn Fn() -> bool + Sync),
    ) -> Result<SearchReply, ReadError> {
        check_names(tenant, (!request.phext.is_empty()).then_some(&request.phext))?;
        search::search(
            &self.store,
            self.group(),
            tenant,
            request,
            &self.scope,
            helpers,
            may_continue,
        )
    }

    /// Builds or updates the search index of a tenant, if it is large enough for one. This can take
    /// seconds; searches go on meanwhile.
    pub fn maintain_search_index(&self, tenant: &str) {
        if is_tenant_id(tenant) {
            search::maintain_index(&self.store, &(self.group(), tenant.to_owned()));
        }
    }

    /// Numbers and sizes of scrolls, by the beginning of their coordinates.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn counts(&self, tenant: &str, request: &CountScrolls) -> Result<CountsReply, ReadError> {
        self.read_past(tenant, Some(&request.phext), |past| {
            scroll_counts::page(&self.store, past, request, &self.rules)
        })
    }

    /// The totals of a tenant; all 0 if it never wrote.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn usage(&self, tenant: &str) -> Result<Usage, ReadError> {
        check_names(tenant, None)?;
        let mut usage = Usage::default();
        if let Some(row) = self.store.get(&keys::usage(self.group(), tenant))? {
            let row = UsageRow::decode(&row)?;
            row.fill(&mut usage);
            row.fill_history(&mut usage);
            if usage.history_complete_from > row.change_totals().history_start {
                let view = View::latest(&self.store);
                let change =
                    ChangeLog::new(&view, self.group(), tenant).get(usage.history_complete_from)?;
                usage.history_complete_from_ms = change.map_or(0, |(_, stamp_ms)| stamp_ms);
            }
        }
        if let Some(row) = self.store.get(&keys::calls(self.group(), tenant))? {
            CallsRow::decode(&row)?.fill(&mut usage);
        }
        let clock = TenantClock::read(&View::latest(&self.store), self.group(), tenant)?;
        expiry::fill_usage(clock, self.expiry().now_ms(), &mut usage);
        Ok(usage)
    }

    /// The generation of a tenant whose rows this replica has; 0 if they record none.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn generation(&self, tenant: &str) -> Result<u64, ReadError> {
        check_names(tenant, None)?;
        let row = self.store.get(&keys::usage(self.group(), tenant))?;
        Ok(row.map_or_else(|| Ok(UsageRow::default()), |row| UsageRow::decode(&row))?.generation)
    }

    /// The highest generation that any tenant of this replica has had.
    pub fn newest_generation(&self) -> u64 {
        self.totals.newest_generation.load(SeqCst)
    }

    /// Whether any tenant has moved from or to the shard. The value is outdated while a snapshot is
    /// installed.
    pub fn has_fences(&self) -> bool {
        self.totals.has_fences.load(SeqCst)
    }

    /// The fence of a tenant; the default if it has never moved from or to the shard.
    pub fn fence(&self, tenant: &str) -> Result<TenantFence, ReadError> {
        check_names(tenant, None)?;
        let row = self.store.get(&keys::fence(self.group(), tenant))?;
        Ok(row.map(|row| decode_fence(&row)).transpose()?.unwrap_or_default())
    }

    /// Up to `limit` tenants of which the shard has any row, after the id `after`.
    pub fn inventory(&self, after: &str, limit: usize) -> Result<Inventory, ReadError> {
        Ok(inventory::page(&self.store, self.group(), after, limit)?)
    }

    /// The first page of a tenant's phexts, by name.
    ///
    /// # Errors
    /// As [`ShardReader::read`].
    pub fn phexts(&self, tenant: &str) -> Result<PhextsReply, ReadError> {
        let list = ListPhexts { limit: u32::MAX, ..ListPhexts::default() };
        self.read_past(tenant, None, |it| self.phext_page(it, &list))
    }

    fn phext_page(&self, past: &Past<'_>, list: &ListPhexts) -> Result<PhextsReply, ReadError> {
        let (tenant, mut filter) = (past.tenant, PhextFilter::new(past, list));
        let key_of = |name| keys::phext(self.group(), tenant, name);
        let key_after = |name| [key_of(name), vec![0]].concat();
        let bounds = if list.name.is_empty() {
            let first = key_after(&list.after).max(key_of(resumed_name(list)));
            (first, keys::tenant_bounds(Kind::Phext, self.group(), tenant).1)
        } else {
            (key_of(&list.name), key_after(&list.name))
        };
        let (mut page, mut bytes) = (PhextsReply::default(), 0);
        past.view.for_each(bounds, |key, value| {
            let (_, name) = keys::read_phext(key)
                .map_err(|source| StateError::Key { what: "phext", source })?;
            let info = if self.scope.contains_phext(name) {
                PhextRow::decode(value)?.info(name)
            } else if filter.includes(name)? {
                PhextInfo { name: name.to_owned(), ..PhextInfo::default() }
            } else {
                return Ok(filter.paused_at.is_none());
            };
            page.more = page.phexts.len() == list.limit as usize || bytes >= PHEXT_PAGE_BYTES;
            if !page.more {
                // Protobuf adds a field tag and a length to each entry.
                bytes += 3 + info.encoded_len();
                page.phexts.push(info);
            }
            Ok(!page.more)
        })?;
        Ok(PhextsReply { paused_at: filter.paused_at, ..page })
    }

    fn group(&self) -> GroupId {
        self.progress.group()
    }
}

/// The totals of a tenant.
pub(crate) fn usage_row(
    view: &View<'_>,
    group: GroupId,
    tenant: &str,
) -> Result<UsageRow, StateError> {
    let row = view.get(&keys::usage(group, tenant))?;
    row.map_or_else(|| Ok(UsageRow::default()), |row| UsageRow::decode(&row))
}

/// A scroll with its text, or the first part of it. `bytes` counts the texts of the whole answer;
/// after [`MANY_BYTES_MAX`] the text is omitted.
fn scroll_reply(
    view: &View<'_>,
    key: &[u8],
    get: &GetScroll,
    bytes: &mut u64,
) -> Result<Option<Scroll>, ReadError> {
    let Some(row) = view.get(key)? else { return Ok(None) };
    let (header, text, parts) = match decode_body(&row)? {
        // An empty file has no part that could be read later.
        BodyRow::Whole(header, text)
            if text.is_empty() || *bytes + text.len() as u64 <= MANY_BYTES_MAX =>
        {
            (header, Some(Bytes::copy_from_slice(text)), 0)
        }
        BodyRow::Whole(header, _) => (header, None, parts_of(header.length.into()).max(1)),
        BodyRow::InParts(header, rows) => {
            let text = StoredText::new(key, rows, header.length);
            let first = (*bytes < MANY_BYTES_MAX).then(|| text.part(view, 0)).transpose()?;
            let parts = parts_of(header.length.into()).max(first.is_none().into());
            (header, first, parts)
        }
    };
    *bytes += text.as_ref().map_or(0, |text| text.len() as u64);
    let media_type = view.media_type(key, header.is_file)?;
    if let Some(text) = text.clone().filter(|_| parts == 0) {
        let with_text = scan::with_text(get.coordinate.clone(), &header, text);
        return Ok(Some(Scroll { media_type, ..with_text }));
    }
    let without_text = scan::without_text(get.coordinate.clone(), &header);
    Ok(Some(Scroll { text, parts, media_type, ..without_text }))
}

/// Whether a reply about scrolls that its request names has the bytes of a file.
fn has_file(reply: &read_reply::Kind) -> bool {
    let is_file = |get: &GetReply| get.scroll.as_ref().is_some_and(Scroll::is_file);
    match reply {
        read_reply::Kind::Get(get) => is_file(get),
        read_reply::Kind::Many(many) => many.scrolls.iter().any(is_file),
        read_reply::Kind::Version(it) => it.version.iter().any(|it| it.media_type().is_some()),
        _ => false,
    }
}

fn check_names(tenant: &str, phext: Option<&str>) -> Result<(), ReadError> {
    if !is_tenant_id(tenant) {
        return Err(ReadError::Tenant);
    }
    if phext.is_some_and(|name| !is_storable_phext(name)) {
        return Err(ReadError::Phext);
    }
    Ok(())
}
