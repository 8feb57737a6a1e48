//! Enforces the scopes of keys. Every request of an endpoint to a shard passes through here.
//!
//! - A request that names scrolls is refused unless all of them are in the scope.
//! - A request that selects scrolls carries the scope, and the shard treats all other scrolls as
//!   absent. Its reply is checked again.
//! - Before `Feature::WriteExceptions`, a shard cannot leave out the scrolls that a read-only rule
//!   protects. An operation on many scrolls then gets no writable rule that has such scrolls.
//! - A request about an upload needs an id, which a key gets only for a scroll that it may write.
//! - A key sees and cancels only the operations that it has begun.
//! - Any other request is refused, including kinds of requests that are added later.

use std::iter::once;
use std::mem::take;

use bytes::Bytes;
use ranch_proto::api_key::KeyHash;
use ranch_proto::command::{InScope, OpList};
use ranch_proto::rename::Rename;
use ranch_proto::schema::{
    Change, KeyAncestors, KeyRecord, Origin, RangeOp, ReadReply, ReadRequest, ScopeRule,
    WriteExceptions, op, range_op, read_reply, read_request,
};
use ranch_proto::scope::Scope;
use ranch_proto::versions::Feature;
use ranch_proto::{Command, CommandKind, Coordinate, Directory, Pattern, Shards};
use xxhash_rust::xxh3::xxh3_64;

use super::{Forward, ForwardError, TenantLocation};
use crate::forwarding::request::hash::hash;

/// Memory of a request for a rule of its scope, and for each byte of the rule, in bytes. A rule is
/// parsed for reads and for writes, and is sent to the shard.
const RULE_BYTES: usize = 2 << 10;
const BYTES_PER_RULE_BYTE: usize = 20;

/// The label of all agents that use their owners' logins. Such an agent writes like a child key
/// with the id `KEY_ID.mcp`, which has no record. The history lists the label among its ancestors.
pub const AGENT: &str = "mcp";

/// The key with which a request is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestKey {
    hash: KeyHash,
    is_scoped: bool,
    is_grant: bool,
    scope_bytes: u32,
}

impl RequestKey {
    /// `None` if the record is malformed.
    pub fn of(record: &KeyRecord) -> Option<Self> {
        let hash = KeyHash::from_slice(&record.hash)?;
        let of_rule = |rule: &ScopeRule| RULE_BYTES + BYTES_PER_RULE_BYTE * rule.pattern.len();
        let scope_bytes = record.scope.iter().map(of_rule).sum::<usize>() as u32;
        let (is_scoped, is_grant) = (record.is_scoped(), record.grant.is_some());
        Some(Self { hash, is_scoped, is_grant, scope_bytes })
    }

    pub fn hash(self) -> KeyHash {
        self.hash
    }

    /// The memory that the key's scope takes while a request waits for its shard, in bytes.
    pub fn scope_bytes(self) -> u64 {
        self.scope_bytes.into()
    }

    /// Whether the request has an access token instead of an API key.
    pub fn is_grant(self) -> bool {
        self.is_grant
    }
}

impl TenantLocation {
    /// The hash of the request's key, if that has a scope.
    pub fn scoped_key(&self) -> Option<KeyHash> {
        self.key.filter(|key| key.is_scoped).map(|key| key.hash)
    }

    /// The account that pays for what the request replaces; 0 if its key may erase history.
    pub fn undo_account(&self, directory: &Directory) -> u64 {
        // A key must not gain room by creating further keys.
        let key = self.key.and_then(|key| directory.key_by_hash(&key.hash));
        let lineage = key.into_iter().flat_map(|key| once(key).chain(directory.ancestors(key)));
        let payer = lineage.take_while(|key| !key.may_erase()).last();
        if payer.is_none() && !self.is_agent {
            return 0;
        }
        let id = self.author_id(payer.or(key).map_or("", |key| &key.key_id));
        xxh3_64(id.as_bytes()).max(1)
    }

    /// The id under which the history records the changes that this request makes with a key.
    fn author_id(&self, key_id: &str) -> String {
        if self.is_agent { format!("{key_id}.{AGENT}") } else { key_id.to_owned() }
    }
}

/// What a key with a scope may do.
#[derive(Clone, Debug)]
pub struct Permissions {
    key_id: String,
    rules: Vec<ScopeRule>,
    /// What a shard gets instead of `write`.
    write_rules: Vec<ScopeRule>,
    write_exceptions: Vec<WriteExceptions>,
    read: Scope,
    write: Scope,
}

impl<S: Shards> Forward<S> {
    /// The permissions of a request; `None` if its key has no scope.
    pub fn permissions(
        &self,
        location: TenantLocation,
    ) -> Result<Option<Permissions>, ForwardError> {
        let Some(hash) = location.scoped_key() else { return Ok(None) };
        let directory = self.shards.directory().read();
        let key = directory.key_by_hash(&hash).ok_or(ForwardError::OutOfScope)?;
        let ancestors = directory.ancestors(key).filter(|it| it.has_mixed_rules());
        let mut ancestors: Vec<_> = ancestors.cloned().collect();
        let mut key = KeyRecord { key_id: location.author_id(&key.key_id), ..key.clone() };
        let sends_exceptions = directory.allows(Feature::WriteExceptions);
        drop(directory);
        let lineage = once(&mut key).chain(&mut ancestors);
        lineage.flat_map(|it| &mut it.scope).for_each(ScopeRule::upgrade);
        let permissions = Permissions::of(key, &ancestors, sends_exceptions);
        permissions.map(Some).ok_or(ForwardError::OutOfScope)
    }

    /// Checks a command against the scope of its key, and records the key's id in the command.
    pub(super) fn authorize(
        &self,
        location: TenantLocation,
        command: &mut Command,
    ) -> Result<(), ForwardError> {
        if location.key.is_none() && !location.is_agent {
            return Ok(());
        }
        if let Some((permissions, key)) = self.permissions(location)?.zip(location.key) {
            permissions.restrict_command(command)?;
            // Otherwise, a key could find out which idempotency keys others have used.
            if let Some(idempotency) = &mut command.retry.idempotency {
                idempotency.key = hash([&idempotency.key, &key.hash.0]);
            }
        }
        let directory = self.shards.directory().read();
        let key = location.key.and_then(|key| directory.key_by_hash(&key.hash));
        if key.is_none() && location.key.is_some() {
            // Without its record, the key's changes would have neither an author nor an account.
            return Err(ForwardError::Unavailable);
        }
        command.author.key_id = location.author_id(key.map_or("", |key| &key.key_id));
        let ancestors = key.into_iter().flat_map(|key| directory.ancestors(key));
        let ancestors = key.filter(|_| location.is_agent).into_iter().chain(ancestors);
        let mut key_ids: Vec<_> = ancestors.map(|key| key.key_id.clone()).collect();
        key_ids.extend(location.is_agent.then(|| AGENT.to_owned()));
        let undo_account = location.undo_account(&directory);
        if undo_account > 0 || !key_ids.is_empty() {
            command.author.ancestors = Some(Box::new(KeyAncestors { key_ids, undo_account }));
        }
        Ok(())
    }

    /// Reads within the scope of a key, by means of `send`.
    pub(super) async fn read_in_scope<F: Future<Output = Result<ReadReply, ForwardError>>>(
        &self,
        location: TenantLocation,
        mut read: ReadRequest,
        send: impl FnOnce(ReadRequest) -> F,
    ) -> Result<ReadReply, ForwardError> {
        let permissions = self.permissions(location)?.ok_or(ForwardError::OutOfScope)?;
        if !permissions.may_request(&read) {
            return Err(ForwardError::OutOfScope);
        }
        read.scope.clone_from(&permissions.rules);
        if let Some(read_request::Kind::Operations(list)) = &mut read.kind {
            list.key_id.clone_from(&permissions.key_id);
        }
        let phext = match &read.kind {
            Some(read_request::Kind::Scan(scan)) => scan.phext.clone(),
            Some(read_request::Kind::Counts(count)) => count.phext.clone(),
            _ => String::new(),
        };
        let mut reply = send(read).await?;
        if !permissions.may_receive(&phext, &mut reply) {
            tracing::error!(shard = %location.shard, "a reply has scrolls outside its scope");
            return Err(ForwardError::InvalidReply);
        }
        Ok(reply)
    }
}

impl Permissions {
    /// `None` if the scope is empty or malformed.
    fn of(key: KeyRecord, ancestors: &[KeyRecord], sends_exceptions: bool) -> Option<Self> {
        let mut write_rules: Vec<_> = key.write_rules().cloned().collect();
        let mut write_exceptions: Vec<_> =
            once(&key).chain(ancestors).filter_map(KeyRecord::write_exceptions).collect();
        write_exceptions.dedup();
        let read = Scope::new(&key.scope).ok()?;
        let write = Scope::new(&write_rules).ok()?.except(&write_exceptions).ok()?;
        if !sends_exceptions && !write_exceptions.is_empty() {
            write_rules.retain(|rule| !write.has_exception_in(rule));
            write_exceptions.clear();
        }
        let KeyRecord { key_id, scope: rules, .. } = key;
        let has_rules = !rules.is_empty();
        has_rules.then_some(Self { key_id, rules, write_rules, write_exceptions, read, write })
    }

    pub fn rules(&self) -> &[ScopeRule] {
        &self.rules
    }

    /// The scrolls on which an operation is allowed.
    pub fn scope(&self, kind: op::Kind) -> &Scope {
        if kind == op::Kind::Read { &self.read } else { &self.write }
    }

    fn restrict_command(&self, command: &mut Command) -> Result<(), ForwardError> {
        if command.kind.rules().scope == InScope::Denied {
            return Err(ForwardError::OutOfScope);
        }
        let mut kind = take(&mut command.kind);
        let (request_id, tenant) = (command.request_id.clone(), command.tenant.clone());
        let plain = Command { request_id, tenant, ..Command::default() };
        if *command != plain.with_idempotency(command.retry.idempotency.clone()) {
            return Err(ForwardError::OutOfScope);
        }
        match &mut kind {
            CommandKind::Ops(OpList { ops, totals: None, expiry_clock_ms: None, .. }) => {
                for op in ops {
                    let scope = self.scope(op.kind());
                    if !scope.contains(&op.phext, &op.coordinate) {
                        return Err(ForwardError::OutOfScope);
                    }
                    op.own_scroll_only = scope.excludes_shared(&op.phext, &op.coordinate);
                }
            }
            CommandKind::Range(range) if self.may_begin(range) => {
                range.read_scope.clone_from(&self.rules);
                range.write_scope.clone_from(&self.write_rules);
                range.write_exceptions.clone_from(&self.write_exceptions);
            }
            CommandKind::Cancel(cancel) => cancel.only_own = true,
            _ => return Err(ForwardError::OutOfScope),
        }
        command.kind = kind;
        Ok(())
    }

    /// Whether the source of an operation on many scrolls overlaps the scope. The shard then checks
    /// each scroll.
    fn may_begin(&self, range: &RangeOp) -> bool {
        use range_op::Kind;
        let of_prefix = || Some(Rename::from_wire(&range.from, &range.to).ok()?.pattern().clone());
        let (scope, sources) = match range.kind() {
            Kind::Copy => (&self.read, of_prefix()),
            Kind::Move => (&self.write, of_prefix()),
            Kind::EraseHistory if !range.recursive => {
                let named = Coordinate::parse(&range.from);
                return named.is_ok_and(|named| self.write.contains(&range.phext, &named.to_key()));
            }
            Kind::Delete | Kind::Restore | Kind::EraseHistory => {
                (&self.write, Pattern::from_wire(&range.from).ok())
            }
            Kind::Unspecified => return false,
        };
        sources.is_some_and(|sources| scope.may_overlap(&range.phext, &sources))
    }

    fn may_request(&self, read: &ReadRequest) -> bool {
        use read_request::Kind;
        let has = |phext: &str, coordinate: &Bytes| self.read.contains(phext, coordinate);
        match &read.kind {
            Some(Kind::Get(get)) => has(&get.phext, &get.coordinate),
            Some(Kind::Many(many)) => {
                many.scrolls.iter().all(|get| has(&get.phext, &get.coordinate))
            }
            Some(Kind::Part(get)) => has(&get.phext, &get.coordinate),
            Some(Kind::Parts(list)) => has(&list.phext, &list.coordinate),
            Some(Kind::Versions(list)) => has(&list.phext, &list.coordinate),
            Some(Kind::Version(get)) => has(&get.phext, &get.coordinate),
            Some(
                Kind::Scan(_)
                | Kind::Counts(_)
                | Kind::Measure(_)
                | Kind::Phexts(_)
                | Kind::Changes(_)
                | Kind::Search(_)
                | Kind::Differences(_)
                | Kind::Operations(_)
                | Kind::Moment(_),
            ) => true,
            _ => false,
        }
    }

    /// Whether a reply lists only scrolls of the scope. Removes the origins and the moved folders
    /// that are outside it. `phext` is that of a scan or count.
    fn may_receive(&self, phext: &str, reply: &mut ReadReply) -> bool {
        use read_reply::Kind;
        let has = |phext: &str, coordinate: &Bytes| self.read.contains(phext, coordinate);
        let is_hidden = |origin: &Origin| !has(&origin.phext, &origin.coordinate);
        let hide_origin = |change: &mut Change| {
            let hides_folders = self.read.hides_folder_move(change);
            if let Some(details) = &mut change.details {
                details.folder_move.take_if(|_| hides_folders);
                details.origin.take_if(|origin| is_hidden(origin));
            }
        };
        match &mut reply.kind {
            Some(
                Kind::Get(_)
                | Kind::Many(_)
                | Kind::Part(_)
                | Kind::Parts(_)
                | Kind::Revision(_)
                | Kind::Dropped(_)
                | Kind::Size(_),
            ) => true,
            Some(Kind::Versions(page)) => {
                page.versions.iter_mut().for_each(hide_origin);
                page.origin.take_if(|origin| is_hidden(origin));
                page.origins.retain(|origin| !is_hidden(origin));
                true
            }
            Some(Kind::Version(reply)) => {
                reply.version.iter_mut().for_each(hide_origin);
                true
            }
            Some(Kind::Scan(page)) => page.scrolls.iter().all(|one| has(phext, &one.coordinate)),
            Some(Kind::Counts(page)) => page.counts.iter().all(|count| has(phext, &count.last)),
            Some(Kind::Phexts(page)) => page
                .phexts
                .iter()
                .all(|one| one.scrolls == 0 || self.read.contains_phext(&one.name)),
            Some(Kind::Changes(page)) => {
                page.changes.iter_mut().for_each(hide_origin);
                page.changes.iter().all(|change| has(&change.phext, &change.coordinate))
            }
            Some(Kind::Search(page)) => {
                page.hits.iter().all(|hit| has(&hit.phext, &hit.coordinate))
            }
            Some(Kind::Operations(list)) => list.operations.iter().all(|progress| {
                progress.operation.as_ref().is_some_and(|it| it.key_id == self.key_id)
            }),
            Some(Kind::Differences(page)) => {
                page.differences.iter().all(|one| has(&one.phext, &one.coordinate))
            }
            _ => false,
        }
    }
}
