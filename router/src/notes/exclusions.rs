//! The scrolls that a tenant excludes from the model for embeddings.
//!
//! The rules have the form of a scope, so they name places. A folder or scroll with another name
//! would no longer be excluded, and the model would get its text. So no operation takes a version
//! from an excluded address to one that is not, unless that version decides for itself.
//!
//! A scroll's history follows it when it moves. So the rule also covers the operations that write
//! an earlier version again: a restore of one scroll, an upload's copy, and an undo by key. Other
//! restores write each version to its own address.

use std::collections::HashSet;

use bytes::Bytes;
use ranch_api::keys::{KeyRole, ScopeRule};
use ranch_proto::pattern::as_given;
use ranch_proto::rename::Rename;
use ranch_proto::schema::{
    self, Cause, ChangesReply, GetScroll, ListChanges, RangeOp, ReadRequest, ScanScrolls, Scroll,
    op, read_reply, read_request,
};
use ranch_proto::scope::{RULES_MAX, Scope};
use ranch_proto::{Coordinate, Pattern};
use ranch_search::has_embed_property;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::forwarding::auth::{Caller, scope};
use crate::forwarding::forward::TenantLocation;
use crate::forwarding::{ApiError, Call};
use crate::notes::error::SearchError;
use crate::notes::files::Download;
use crate::notes::scrolls::ScrollAddress;
use crate::notes::source::Source;

/// Maximum scrolls in a page of a scan.
const PAGE_SCROLLS: u32 = 1_000;
/// Bytes at the start of a text that are searched for `ranch_embed`.
const START_BYTES: usize = 16 << 10;
/// The paths of a sync's conflict copies.
const CONFLICT_COPIES: &str = "**/* (conflict *";

/// Validates the rules in a field of a request, and omits repeated ones.
pub fn parse(field: &'static str, rules: &[ScopeRule]) -> Result<Vec<schema::ScopeRule>, ApiError> {
    check_count(rules.len())?;
    let mut parsed = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        let result = match rule.role {
            Some(_) => Err(" has a role: give only `p`, `in` or both".to_owned()),
            None => scope::parse_rule(rule, KeyRole::Rw),
        };
        let invalid =
            |fault| SearchError::BadSearch { field, reason: format!("{field}[{index}]{fault}") };
        let mut rule = result.map_err(invalid)?;
        // A rule is removed by its value, so it must have only one spelling.
        if rule.pattern.is_empty() {
            rule.pattern = Pattern::ALL.to_wire();
        }
        if !parsed.contains(&rule) {
            parsed.push(rule);
        }
    }
    Ok(parsed)
}

pub fn check_count(rules: usize) -> Result<(), ApiError> {
    if rules <= RULES_MAX {
        return Ok(());
    }
    let reason = format!("a tenant can have {RULES_MAX} rules that exclude scrolls, not {rules}");
    Err(SearchError::BadSearch { field: "embeddings_exclude", reason }.into())
}

/// Whether an undo may move scrolls back with others' later edits. With exclusions it may not,
/// because that could take text out of an excluded place.
pub fn may_return_edited(call: &Call<'_>, caller: &Caller) -> bool {
    let directory = call.app.directory().read();
    let tenant = directory.tenants.get(&caller.tenant);
    tenant.is_some_and(|it| it.embeddings_exclude.is_empty())
}

/// Refuses a move or copy that takes an excluded scroll to a place that is not excluded.
pub async fn check_transfer(
    call: &Call<'_>,
    caller: &Caller,
    range: &RangeOp,
) -> Result<(), ApiError> {
    let rules = rules_of(call, caller);
    if rules.is_empty() {
        return Ok(());
    }
    let rename = Rename::from_wire(&range.from, &range.to).map_err(|_| ApiError::InvalidReply)?;
    let (excluded, permissions) =
        (Scope::new(&rules)?, call.app.forward.permissions(caller.shard)?);
    let readable = permissions.as_ref().map_or(&Scope::ALL, |it| it.scope(op::Kind::Read));
    let is_exposed = |source: &[u8], target: &[u8]| {
        excluded.contains_with_copies(&range.phext, source)
            && readable.contains(&range.phext, source)
            && !excluded.contains_with_copies(&range.to_phext, target)
    };
    if let Some(listed) = &range.listed {
        for moved in listed.moves.iter().filter(|it| is_exposed(&it.source, &it.target)) {
            check_single(call, caller, &range.phext, moved.source.clone()).await?;
        }
        return Ok(());
    }
    let from = as_given(&range.from);
    let named = Coordinate::parse(from).ok().filter(|_| !from.ends_with('/'));
    let leaves = |source: &Coordinate| {
        rename.target(source).is_some_and(|it| is_exposed(&source.to_key(), &it.to_key()))
    };
    for rule in with_copies(rules)? {
        if !Scope::new([&rule])?.may_overlap(&range.phext, rename.pattern()) {
            continue;
        }
        for source in sources(call, caller, &range.phext, rename.pattern(), rule, &leaves).await? {
            if named.as_ref() != Some(&source) {
                return Err(refusal(&source, "move single scrolls that have `ranch_embed`"));
            }
            check_single(call, caller, &range.phext, source.to_key().into()).await?;
        }
    }
    Ok(())
}

/// Refuses to write a version from an excluded address to one that is not excluded.
pub fn check_version(
    call: &Call<'_>,
    caller: &Caller,
    version: &Download,
    target: &ScrollAddress,
) -> Result<(), ApiError> {
    let excluded = Scope::new(&rules_of(call, caller))?;
    let source = &version.scroll.coordinate;
    if !excluded.contains_with_copies(&version.phext, source)
        || excluded.contains_with_copies(&target.phext, &target.key())
        || may_leave(&version.scroll)
    {
        return Ok(());
    }
    let source = Coordinate::from_key(source).map_err(|_| ApiError::InvalidReply)?;
    Err(refusal(&source, "read this version, and write what the model may get"))
}

/// Refuses an undo by key that may bring back excluded text: the key has changed a scroll at an
/// excluded address, and somebody else has since moved that scroll to one that is not excluded.
pub async fn check_undo(call: &Call<'_>, caller: &Caller, undo: &RangeOp) -> Result<(), ApiError> {
    let rules = rules_of(call, caller);
    // From beyond the start of the history, an undo follows no moves.
    if rules.is_empty() || undo.authors.is_empty() || undo.at_ms.is_some() {
        return Ok(());
    }
    let (excluded, pattern) = (Scope::new(&rules)?, Pattern::from_wire(&undo.from)?);
    let permissions = call.app.forward.permissions(caller.shard)?;
    let readable = permissions.as_ref().map_or(&Scope::ALL, |it| it.scope(op::Kind::Read));
    let id = |phext: &str, at: &[u8]| xxh3_64_with_seed(at, xxh3_64(phext.as_bytes()));
    // The addresses that those scrolls have had. Until there is one, only excluded ones matter.
    let (mut changed, places) = (HashSet::new(), with_copies(rules)?);
    let mut list = ListChanges { after: undo.at, every: true, ..ListChanges::default() };
    loop {
        let is_narrow = changed.is_empty();
        let scope = if is_narrow { places.clone() } else { Vec::new() };
        let page = changes(call, caller, scope, list.clone()).await?;
        if list.deletions_after == 0 && page.revision > list.after {
            // Deletions do not matter, and the shard may have forgotten some.
            list.deletions_after = page.revision;
            continue;
        }
        list.after = page.complete_to;
        for change in page.changes.iter().filter(|it| readable.contains(&it.phext, &it.coordinate))
        {
            let Some(details) = &change.details else { continue };
            let ancestors = details.ancestors.iter().flat_map(|it| &it.key_ids);
            let is_own = ancestors.chain([&details.key_id]).any(|it| undo.authors.contains(it));
            let is_excluded = excluded.contains_with_copies(&change.phext, &change.coordinate);
            let origin = details.origin.as_ref().filter(|_| details.cause() != Cause::Copy);
            let is_carried =
                origin.is_some_and(|it| changed.contains(&id(&it.phext, &it.coordinate)));
            let is_affected = if is_own { is_excluded } else { is_carried };
            if !is_affected {
                continue;
            }
            let at =
                Coordinate::from_key(&change.coordinate).map_err(|_| ApiError::InvalidReply)?;
            let is_in_phext = undo.phext.is_empty() || undo.phext == change.phext;
            if !is_excluded && is_in_phext && pattern.matches(&at) {
                return Err(undo_refusal(&at, change.revision));
            }
            changed.insert(id(&change.phext, &change.coordinate));
            if is_narrow {
                list.after = change.revision;
                break;
            }
        }
        if page.too_old || list.after >= list.deletions_after {
            return Ok(());
        }
    }
}

fn undo_refusal(moved: &Coordinate, revision: u64) -> ApiError {
    let reason = format!(
        "the key has changed {moved} while it was excluded from the search by meaning, and the \
         model would get its earlier text; select other scrolls, undo only the changes after \
         revision {revision}, or have an administrator exclude that address too"
    );
    ApiError::NotNow { reason }
}

fn rules_of(call: &Call<'_>, caller: &Caller) -> Vec<schema::ScopeRule> {
    let directory = call.app.directory().read();
    let tenant = directory.tenants.get(&caller.tenant);
    tenant.map_or_default(|tenant| tenant.embeddings_exclude.clone())
}

/// Rules that select at least all excluded scrolls. A conflict copy may be excluded only by its
/// original's rule, which does not select it.
fn with_copies(mut rules: Vec<schema::ScopeRule>) -> Result<Vec<schema::ScopeRule>, ApiError> {
    let pattern = Pattern::parse(CONFLICT_COPIES)?.to_wire();
    rules.push(schema::ScopeRule { pattern, ..<_>::default() });
    Ok(rules)
}

/// Whether a version decides for itself, or is a file, which the model never gets.
fn may_leave(version: &Scroll) -> bool {
    let text = version.text.as_deref().unwrap_or_default();
    let start = String::from_utf8_lossy(&text[..text.len().min(START_BYTES)]);
    version.is_file() || has_embed_property(&start)
}

/// A page of the changes in a scope, whatever the caller may read.
async fn changes(
    call: &Call<'_>,
    caller: &Caller,
    scope: Vec<schema::ScopeRule>,
    list: ListChanges,
) -> Result<ChangesReply, ApiError> {
    let (tenant, kind) = (caller.tenant.clone(), Some(read_request::Kind::Changes(list)));
    let request = ReadRequest { tenant, scope, files: true, kind, ..ReadRequest::default() };
    let reply = call.app.forward.read(TenantLocation { key: None, ..caller.shard }, request);
    let Some(read_reply::Kind::Changes(page)) = reply.await?.kind else {
        return Err(ApiError::InvalidReply);
    };
    Ok(page)
}

/// Lets a scroll leave an exclusion only if its current version may.
async fn check_single(
    call: &Call<'_>,
    caller: &Caller,
    phext: &str,
    coordinate: Bytes,
) -> Result<(), ApiError> {
    let source = Coordinate::from_key(&coordinate).map_err(|_| ApiError::InvalidReply)?;
    let get = GetScroll { phext: phext.to_owned(), coordinate };
    let found = Source::new(call, caller)?.with_files().scroll(get).await?.0;
    if found.as_ref().is_none_or(may_leave) {
        return Ok(());
    }
    Err(refusal(&source, "first put `ranch_embed: true` or `false` into its front matter"))
}

/// A sync recognizes this refusal by its code, which no other dry run of a move may get.
fn refusal(source: &Coordinate, remedy: &str) -> ApiError {
    let reason = format!(
        "{source} is excluded from the search by meaning, and the model would get it at its new \
         address; have an administrator exclude that address too, or {remedy}"
    );
    ApiError::NotNow { reason }
}

/// The scrolls that a pattern, a rule and `is_wanted` select, whatever the caller may read. The
/// scan ends when it has found several, because only a single scroll may leave an exclusion.
async fn sources(
    call: &Call<'_>,
    caller: &Caller,
    phext: &str,
    pattern: &Pattern,
    rule: schema::ScopeRule,
    is_wanted: &(dyn Fn(&Coordinate) -> bool + Sync),
) -> Result<Vec<Coordinate>, ApiError> {
    let (mut found, mut after) = (Vec::new(), Bytes::new());
    loop {
        let (phext, pattern, hashes) = (phext.to_owned(), pattern.to_wire(), Some(false));
        let scan =
            ScanScrolls { phext, pattern, after, hashes, limit: PAGE_SCROLLS, ..<_>::default() };
        let request = ReadRequest {
            tenant: caller.tenant.clone(),
            scope: vec![rule.clone()],
            files: true,
            kind: Some(read_request::Kind::Scan(scan)),
            ..ReadRequest::default()
        };
        let reply = call.app.forward.read(TenantLocation { key: None, ..caller.shard }, request);
        let Some(read_reply::Kind::Scan(page)) = reply.await?.kind else {
            return Err(ApiError::InvalidReply);
        };
        for scroll in &page.scrolls {
            let source = super::pages::coordinate(scroll)?;
            found.extend(is_wanted(&source).then_some(source));
        }
        if !page.more || found.len() > 1 {
            return Ok(found);
        }
        after = page.next_after;
    }
}
