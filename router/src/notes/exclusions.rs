//! The scrolls that a tenant excludes from the model for embeddings.
//!
//! The rules have the form of a scope, so they name places. A folder or scroll with another name
//! would no longer be excluded, and the model would get its text. So such a move or copy
//! is refused.

use bytes::Bytes;
use ranch_api::keys::{KeyRole, ScopeRule};
use ranch_proto::pattern::as_given;
use ranch_proto::rename::Rename;
use ranch_proto::schema::{
    self, GetScroll, RangeOp, ReadRequest, ScanScrolls, op, read_reply, read_request,
};
use ranch_proto::scope::{RULES_MAX, Scope};
use ranch_proto::{Coordinate, Pattern};
use ranch_search::has_embed_property;

use crate::forwarding::auth::{Caller, scope};
use crate::forwarding::forward::TenantLocation;
use crate::forwarding::{ApiError, Call};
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
            |fault| ApiError::BadSearch { field, reason: format!("{field}[{index}]{fault}") };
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
    Err(ApiError::BadSearch { field: "embeddings_exclude", reason })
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
    let rules = {
        let directory = call.app.directory().read();
        let tenant = directory.tenants.get(&caller.tenant);
        tenant.map_or_default(|tenant| tenant.embeddings_exclude.clone())
    };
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
    // A conflict copy may be excluded only by its original's rule, which does not select it.
    let pattern = Pattern::parse(CONFLICT_COPIES)?.to_wire();
    let copies = schema::ScopeRule { pattern, ..<_>::default() };
    let leaves = |source: &Coordinate| {
        rename.target(source).is_some_and(|it| is_exposed(&source.to_key(), &it.to_key()))
    };
    for rule in rules.into_iter().chain([copies]) {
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

/// Lets a scroll leave an exclusion only if it decides for itself, or is a file, which the model
/// never gets.
async fn check_single(
    call: &Call<'_>,
    caller: &Caller,
    phext: &str,
    coordinate: Bytes,
) -> Result<(), ApiError> {
    let source = Coordinate::from_key(&coordinate).map_err(|_| ApiError::InvalidReply)?;
    let get = GetScroll { phext: phext.to_owned(), coordinate };
    let found = Source::new(call, caller)?.with_files().scroll(get).await?.0;
    let Some(scroll) = found.filter(|it| !it.is_file()) else { return Ok(()) };
    let text = scroll.text.unwrap_or_default();
    let start = String::from_utf8_lossy(&text[..text.len().min(START_BYTES)]);
    if has_embed_property(&start) {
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
