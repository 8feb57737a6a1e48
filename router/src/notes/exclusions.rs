//! The scrolls that a tenant excludes from the model for embeddings.
//!
//! The rules have the form of a scope, so they name places. A folder with another name would no
//! longer be excluded, and the model would get all of its texts. So such a move or copy is refused.

use bytes::Bytes;
use ranch_api::keys::{KeyRole, ScopeRule};
use ranch_proto::pattern::as_given;
use ranch_proto::rename::Rename;
use ranch_proto::schema::{self, RangeOp, ReadRequest, ScanScrolls, op, read_reply, read_request};
use ranch_proto::scope::{RULES_MAX, Scope};
use ranch_proto::{Coordinate, Pattern};

use crate::forwarding::auth::{Caller, scope};
use crate::forwarding::forward::TenantLocation;
use crate::forwarding::{ApiError, Call};

/// Scrolls of each rule whose new addresses are checked.
const CHECKED_MAX: u32 = 1_000;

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

/// Refuses a move or copy of a folder that takes an excluded scroll to a place that is not
/// excluded. A user who names that scroll itself may do so.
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
    let from = as_given(&range.from);
    let named = Coordinate::parse(from).ok().filter(|_| !from.ends_with('/'));
    let is_exposed = |source: &Coordinate| {
        let is_open = |target: Coordinate| !excluded.contains(&range.to_phext, &target.to_key());
        named.as_ref() != Some(source)
            && readable.contains(&range.phext, &source.to_key())
            && rename.target(source).is_some_and(is_open)
    };
    for rule in rules {
        if !Scope::new([&rule])?.may_overlap(&range.phext, rename.pattern()) {
            continue;
        }
        let sources = sources(call, caller, &range.phext, rename.pattern(), rule).await?;
        if let Some(source) = sources.iter().find(|source| is_exposed(source)) {
            // A sync recognizes this refusal by its code, which no other dry run of a move may get.
            let reason = format!(
                "{source} is excluded from the search by meaning, and the model would get it at \
                 its new address; have an administrator exclude that address too, or move single \
                 scrolls"
            );
            return Err(ApiError::NotNow { reason });
        }
    }
    Ok(())
}

/// The first scrolls that both a pattern and a rule select, whatever the caller may read.
async fn sources(
    call: &Call<'_>,
    caller: &Caller,
    phext: &str,
    pattern: &Pattern,
    rule: schema::ScopeRule,
) -> Result<Vec<Coordinate>, ApiError> {
    let (mut found, mut after) = (Vec::new(), Bytes::new());
    loop {
        let (phext, pattern, hashes) = (phext.to_owned(), pattern.to_wire(), Some(false));
        let scan =
            ScanScrolls { phext, pattern, after, hashes, limit: CHECKED_MAX, ..<_>::default() };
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
            found.push(super::pages::coordinate(scroll)?);
        }
        if !page.more || found.len() >= CHECKED_MAX as usize {
            return Ok(found);
        }
        after = page.next_after;
    }
}
