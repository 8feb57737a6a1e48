//! The scrolls of all shards in memory, for tests only. The rules are those of the replicated state
//! machine, without Raft, disks and separate shards. Times are derived from revisions, so that
//! responses are always the same.

mod changes;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use prost::Message;
use ranch_proto::schema::{
    CallMethod, ChangeKind, Command, CommandResult, CountScrolls, CountsReply, GetReply, GetScroll,
    ListUsages, ManyReply, MethodCalls, Op, OpResult, OpStatus, PartReply, PendingCalls, PhextInfo,
    PhextsReply, ReadReply, ReadRequest, ScanReply, ScanScrolls, Scroll, SearchHit, SearchReply,
    SearchScrolls, TenantCalls, TenantUsageRow, Usage, UsagesReply, op::Kind, read_reply,
    read_request, search_scrolls,
};
use ranch_proto::scroll_counts::{CountedScroll, ScrollCounter};
use ranch_proto::value::{PART_BYTES, SCROLL_COST, parts_of};
use ranch_proto::{Coordinate, Pattern};
use ranch_search::{Case, Order, Query, Search};

use changes::LoggedChange;

/// The time of revision 0.
pub const EPOCH_MS: u64 = 1_772_366_400_000;
/// A phext without the time of its last change.
pub const OLD_PHEXT: &str = "old";
/// Scrolls per page: few, so that every listing takes several.
const PAGE: usize = 3;
/// Number of texts in a reply about many scrolls: few, so that some must be fetched.
const MANY_TEXTS: usize = 5;
/// Maximum length of a first line, even if whole lines are requested. Only for ASCII.
const LINE_MAX: usize = 300;

type ScrollKey = (String, String, Vec<u8>);

#[derive(Default)]
pub struct State {
    scrolls: BTreeMap<ScrollKey, (u64, Bytes)>,
    revisions: HashMap<String, u64>,
    seen: HashMap<Bytes, CommandResult>,
    keys: HashMap<Bytes, (Bytes, CommandResult)>,
    /// Parts of uploads, by tenant and upload.
    pub staged: HashMap<(String, Bytes), BTreeMap<u32, Bytes>>,
    pub applied: u64,
    /// Number of texts that scans have returned.
    pub texts_read: usize,
    calls: BTreeMap<(String, i32), u64>,
    /// All changes of all scrolls, in order.
    log: Vec<LoggedChange>,
    /// The first revision for which changes and earlier versions are kept.
    pub dropped_until: u64,
}

impl State {
    /// Applies a command, once per request id.
    pub fn apply(&mut self, command: &Command, quota: Option<u64>) -> CommandResult {
        if command.trial.is_some() {
            return CommandResult::default();
        }
        if let Some(stage) = &command.stage {
            let place = (command.tenant.clone(), stage.upload.clone());
            let parts = self.staged.entry(place).or_default();
            parts.insert(stage.part, stage.bytes.clone());
            return one(OpStatus::OpOk, 0, 0);
        }
        if let Some(first) = self.seen.get(&command.request_id) {
            return CommandResult { repeated_request: true, ..first.clone() };
        }
        if let Some(commit) = &command.commit {
            let place = (command.tenant.clone(), commit.upload.clone());
            let parts = self.staged.remove(&place).unwrap_or_default();
            let whole: Vec<u8> = parts.into_values().flatten().collect();
            if commit.hash != xxhash_rust::xxh3::xxh3_128(&whole).to_be_bytes().to_vec() {
                return one(OpStatus::OpNotStaged, 0, 0);
            }
            let whole = match commit.write.clone() {
                Some(op) => {
                    let ops = vec![Op { text: whole.into(), ..op }];
                    Command { ops, commit: None, ..command.clone() }
                }
                None => Command::decode(&whole[..]).unwrap(),
            };
            return self.apply(&whole, quota);
        }
        self.applied += 1;
        let result = self.apply_new(command, quota);
        self.seen.insert(command.request_id.clone(), result.clone());
        result
    }

    fn apply_new(&mut self, command: &Command, quota: Option<u64>) -> CommandResult {
        if let Some(idempotency) = &command.idempotency
            && let Some((content, first)) = self.keys.get(&idempotency.key)
        {
            return if *content == idempotency.content {
                CommandResult { repeated_request: true, ..first.clone() }
            } else {
                let reused = one(OpStatus::OpKeyReused, 0, 0).results.remove(0);
                let results = vec![reused; command.ops.len()];
                CommandResult { results, repeated_request: false, index: 0 }
            };
        }
        let result = self.ops(command, quota);
        let done = result.results.iter().all(|result| result.status() == OpStatus::OpOk);
        if let Some(idempotency) = &command.idempotency
            && done
        {
            let remembered = (idempotency.content.clone(), result.clone());
            self.keys.insert(idempotency.key.clone(), remembered);
        }
        result
    }

    /// Applies all operations, or none if one of an atomic command is refused.
    fn ops(&mut self, command: &Command, quota: Option<u64>) -> CommandResult {
        let before = (self.scrolls.clone(), self.revisions.clone());
        let logged = self.log.len();
        let mut results = Vec::new();
        for op in &command.ops {
            results.extend(self.op(&command.tenant, op, quota).results);
        }
        let failed = results.iter().position(|result| result.status() != OpStatus::OpOk);
        if let Some(failed) = failed
            && !command.independent
        {
            (self.scrolls, self.revisions) = before;
            self.log.truncate(logged);
            let aborted = one(OpStatus::OpAborted, 0, 0).results.remove(0);
            for (at, result) in results.iter_mut().enumerate() {
                if at != failed {
                    *result = aborted.clone();
                }
            }
        }
        CommandResult { results, repeated_request: false, index: 0 }
    }

    fn op(&mut self, tenant: &str, op: &Op, quota: Option<u64>) -> CommandResult {
        let place = (tenant.to_owned(), op.phext.clone(), op.coordinate.to_vec());
        let before = self.scrolls.get(&place).cloned();
        let found = before.as_ref().map_or(0, |scroll| scroll.0);
        if op.if_revision.is_some_and(|wanted| wanted != found) {
            return one(OpStatus::OpPreconditionFailed, found, 0);
        }
        let old = before.map(|scroll| scroll.1).unwrap_or_default();
        let (after, bytes) = match op.kind() {
            Kind::Append => ([&old[..], &op.text[..]].concat().into(), op.text.len()),
            Kind::Write => (op.text.clone(), op.text.len()),
            Kind::Delete => (Bytes::new(), old.len()),
            Kind::Read => {
                let mut read = one(OpStatus::OpOk, found, old.len() as u64);
                read.results[0].text = (found > 0).then_some(old);
                return read;
            }
            Kind::Unspecified => panic!("tests do not send it"),
        };
        if after == old {
            return one(OpStatus::OpOk, self.revision(tenant), bytes as u64);
        }
        let cost = |text: &Bytes| if text.is_empty() { 0 } else { text.len() as u64 + SCROLL_COST };
        let storage = self.usage(tenant).storage_bytes - cost(&old) + cost(&after);
        if cost(&after) > cost(&old) && quota.is_some_and(|quota| storage > quota) {
            return one(OpStatus::OpQuotaExceeded, found, 0);
        }
        let revision = self.revision(tenant) + 1;
        self.revisions.insert(tenant.to_owned(), revision);
        let kind = match op.kind() {
            _ if after.is_empty() => ChangeKind::ChangeDelete,
            Kind::Append => ChangeKind::ChangeAppend,
            _ => ChangeKind::ChangeWrite,
        };
        self.log(revision, kind, place.clone(), after.clone());
        if after.is_empty() {
            self.scrolls.remove(&place);
        } else {
            self.scrolls.insert(place, (revision, after));
        }
        one(OpStatus::OpOk, revision, bytes as u64)
    }

    pub fn purge(&mut self, tenant: &str) {
        self.scrolls.retain(|place, _| place.0 != tenant);
        self.revisions.remove(tenant);
    }

    /// Replaces the text of a tenant's first scroll. An empty text removes it.
    pub fn replace_first(&mut self, tenant: &str, text: &str) {
        let first = self.scrolls.keys().find(|place| place.0 == tenant).unwrap().clone();
        let revision = self.revision(tenant) + 1;
        self.revisions.insert(tenant.to_owned(), revision);
        self.scrolls.remove(&first);
        if !text.is_empty() {
            self.scrolls.insert(first, (revision, Bytes::copy_from_slice(text.as_bytes())));
        }
    }

    fn revision(&self, tenant: &str) -> u64 {
        self.revisions.get(tenant).copied().unwrap_or(0)
    }

    /// Searches for words, ordered by phext and coordinate.
    fn search(&self, tenant: &str, request: &SearchScrolls) -> SearchReply {
        let Some(search_scrolls::Query::Words(words)) = &request.query else {
            panic!("this shard only searches for words")
        };
        let words = Query::words(words, Case::Ignore).unwrap();
        let search = Search::new(words, Order::Coordinate, request.limit as usize);
        let search =
            if request.after.is_empty() { search } else { search.after(&request.after).unwrap() };
        let mut scan = search.scan(&|| true);
        let key = |phext: &str, coordinate: &[u8]| [phext.as_bytes(), &[0], coordinate].concat();
        let scrolls = self.scrolls.iter().filter(|((owner, ..), _)| owner == tenant);
        let texts: BTreeMap<_, _> =
            scrolls.map(|((_, phext, at), scroll)| (key(phext, at), (phext, at, scroll))).collect();
        for (key, (_, _, (revision, text))) in &texts {
            if scan.text(key, *revision, text).is_break() {
                break;
            }
        }
        let page = scan.finish(|key, _| texts.get(key).map(|found| &found.2.1).ok_or(())).unwrap();
        let hits = page.hits.into_iter().map(|hit| {
            let (phext, at, _) = texts[&hit.key];
            SearchHit {
                phext: phext.clone(),
                coordinate: at.clone().into(),
                revision: hit.revision,
                score: hit.score,
                offset: hit.offset,
                parts: hit.parts,
            }
        });
        let (hits, revision) = (hits.collect(), self.revision(tenant));
        SearchReply { hits, next: page.next, complete: page.is_complete, revision }
    }

    pub fn read(&mut self, request: &ReadRequest) -> ReadReply {
        let tenant = request.tenant.as_str();
        let kind = match request.kind.as_ref().unwrap() {
            read_request::Kind::Get(get) => {
                read_reply::Kind::Get(GetReply { scroll: self.get(tenant, get, true) })
            }
            read_request::Kind::Many(many) => {
                // Only the first scrolls have their texts, as if the reply were full.
                let scrolls = many.scrolls.iter().enumerate();
                let scrolls = scrolls
                    .map(|(at, get)| GetReply { scroll: self.get(tenant, get, at < MANY_TEXTS) });
                read_reply::Kind::Many(ManyReply { scrolls: scrolls.collect() })
            }
            read_request::Kind::Part(part) => {
                let place = (tenant.to_owned(), part.phext.clone(), part.coordinate.to_vec());
                let scroll = self.scrolls.get(&place).filter(|stored| stored.0 == part.revision);
                let text = scroll.and_then(|(_, text)| {
                    let from = part.part as usize * PART_BYTES;
                    (from < text.len()).then(|| text.slice(from..text.len().min(from + PART_BYTES)))
                });
                read_reply::Kind::Part(PartReply { text })
            }
            read_request::Kind::Scan(scan) => read_reply::Kind::Scan(self.scan(tenant, scan)),
            read_request::Kind::Usage(_) => read_reply::Kind::Usage(self.usage(tenant)),
            read_request::Kind::Phexts(_) => read_reply::Kind::Phexts(self.phexts(tenant)),
            read_request::Kind::Usages(list) => read_reply::Kind::Usages(self.usages(list)),
            read_request::Kind::Counts(request) => {
                read_reply::Kind::Counts(self.counts(tenant, request))
            }
            read_request::Kind::Search(search) => {
                read_reply::Kind::Search(self.search(tenant, search))
            }
            read_request::Kind::Changes(list) => {
                read_reply::Kind::Changes(self.changes(tenant, list))
            }
            read_request::Kind::Versions(list) => {
                read_reply::Kind::Versions(self.versions(tenant, list))
            }
            read_request::Kind::Version(get) => {
                read_reply::Kind::Version(self.version(tenant, get))
            }
        };
        ReadReply { applied: self.applied, kind: Some(kind) }
    }

    fn get(&self, tenant: &str, get: &GetScroll, with_text: bool) -> Option<Scroll> {
        let place = (tenant.to_owned(), get.phext.clone(), get.coordinate.to_vec());
        let (place, stored) = self.scrolls.get_key_value(&place)?;
        let mut scroll = shown(place, stored, with_text);
        if with_text && scroll.parts > 0 {
            scroll.text = Some(stored.1.slice(..PART_BYTES));
        } else if !with_text {
            scroll.parts = scroll.parts.max(1);
        }
        Some(scroll)
    }

    fn scan(&mut self, tenant: &str, scan: &ScanScrolls) -> ScanReply {
        let pattern = Pattern::parse(&scan.pattern).unwrap();
        let matches = |place: &ScrollKey| {
            let coordinate = Coordinate::from_key(&place.2).unwrap();
            place.0 == tenant
                && place.1 == scan.phext
                && place.2[..] > scan.after[..]
                && (coordinate.is_numeric() || !scan.numeric_only)
                && pattern.matches(&coordinate)
        };
        let mut found = self.scrolls.iter().filter(|(place, _)| matches(place)).peekable();
        let limit = if scan.limit == 0 { PAGE } else { PAGE.min(scan.limit as usize) };
        let mut scrolls = Vec::new();
        while scrolls.len() < limit
            && let Some((place, stored)) = found.next()
        {
            let mut scroll = shown(place, stored, scan.texts);
            if !scan.whole_lines {
                scroll.line_cut = false;
            }
            scrolls.push(scroll);
        }
        let more = found.peek().is_some();
        self.texts_read += if scan.texts { scrolls.len() } else { 0 };
        let next_after = scrolls.last().map(|last| last.coordinate.clone()).unwrap_or_default();
        ScanReply { scrolls, more, next_after }
    }

    fn counts(&mut self, tenant: &str, request: &CountScrolls) -> CountsReply {
        let scan = ScanScrolls {
            phext: request.phext.clone(),
            after: request.after.clone(),
            pattern: request.pattern.clone(),
            ..ScanScrolls::default()
        };
        let ScanReply { scrolls, more, next_after } = self.scan(tenant, &scan);
        let pattern = Pattern::parse(&request.pattern).unwrap();
        let mut counter = ScrollCounter::new(&pattern, request.components);
        for scroll in scrolls {
            let Scroll { length, revision, modified_ms, .. } = scroll;
            let facts = CountedScroll { length, revision, modified_ms };
            counter.add(&scroll.coordinate, facts).unwrap();
        }
        CountsReply { counts: counter.finish(), more, next_after }
    }

    pub fn usage(&self, tenant: &str) -> Usage {
        let phexts = self.phexts(tenant).phexts;
        let revision = self.revision(tenant);
        Usage {
            storage_bytes: phexts.iter().map(|phext| phext.storage_bytes).sum(),
            scrolls: phexts.iter().map(|phext| phext.scrolls).sum(),
            phexts: phexts.len() as u64,
            revision,
            last_write_ms: if revision == 0 { 0 } else { EPOCH_MS + revision },
            calls_today: self.called(tenant),
            calls: self.calls_of(tenant),
            ..Usage::default()
        }
    }

    /// Two tenants per page, so that every listing takes several.
    fn usages(&self, list: &ListUsages) -> UsagesReply {
        let tenants = self.revisions.keys().chain(self.calls.keys().map(|(tenant, _)| tenant));
        let known: BTreeSet<_> = tenants.filter(|tenant| **tenant > list.after).collect();
        let rows = known.iter().take(2).map(|tenant| TenantUsageRow {
            tenant: (*tenant).clone(),
            usage: Some(self.usage(tenant)),
        });
        UsagesReply { tenants: rows.collect(), more: known.len() > 2 }
    }

    pub fn count(&mut self, tenant: &str, method: CallMethod, count: u64) {
        *self.calls.entry((tenant.to_owned(), method as i32)).or_default() += count;
    }

    pub fn record_calls(&mut self, pending_calls: &PendingCalls) {
        for TenantCalls { tenant, calls, .. } in &pending_calls.tenants {
            for calls in calls {
                self.count(tenant, calls.method(), calls.count);
            }
        }
    }

    /// Number of calls of a tenant.
    pub fn called(&self, tenant: &str) -> u64 {
        self.calls_of(tenant).iter().map(|calls| calls.count).sum()
    }

    pub fn calls_of(&self, tenant: &str) -> Vec<MethodCalls> {
        let own = self.calls.iter().filter(|((of, _), _)| of == tenant);
        own.map(|((_, method), count)| MethodCalls { method: *method, count: *count }).collect()
    }

    fn phexts(&self, tenant: &str) -> PhextsReply {
        let mut phexts = BTreeMap::<&str, PhextInfo>::new();
        for ((_, phext, _), (revision, text)) in self.scrolls.iter().filter(|(p, _)| p.0 == tenant)
        {
            let info = phexts.entry(phext).or_default();
            info.name.clone_from(phext);
            info.scrolls += 1;
            info.storage_bytes += text.len() as u64 + SCROLL_COST;
            // Simulates a phext that was last changed by an earlier version of Ranch.
            if phext != OLD_PHEXT {
                info.revision = info.revision.max(*revision);
                info.modified_ms = EPOCH_MS + info.revision;
            }
        }
        PhextsReply { phexts: phexts.into_values().collect(), more: false }
    }
}

fn shown(place: &ScrollKey, (revision, text): &(u64, Bytes), with_text: bool) -> Scroll {
    let line = std::str::from_utf8(text).unwrap();
    let whole = line.split('\n').next().unwrap_or_default();
    let first_line = &whole[..whole.len().min(LINE_MAX)];
    let parts = parts_of(text.len() as u64);
    Scroll {
        coordinate: place.2.clone().into(),
        revision: *revision,
        created_ms: EPOCH_MS + revision,
        modified_ms: EPOCH_MS + revision,
        length: text.len() as u64,
        hash: Bytes::copy_from_slice(&xxhash_rust::xxh3::xxh3_128(text).to_be_bytes()),
        first_line: first_line.to_owned(),
        more_lines: first_line.len() < text.len(),
        line_cut: first_line.len() < whole.len(),
        text: (with_text && parts == 0).then(|| text.clone()),
        parts: if with_text { parts } else { 0 },
        ..Scroll::default()
    }
}

fn one(status: OpStatus, revision: u64, bytes: u64) -> CommandResult {
    let result = OpResult { status: status.into(), revision, bytes, text: None };
    CommandResult { results: vec![result], repeated_request: false, index: 0 }
}
