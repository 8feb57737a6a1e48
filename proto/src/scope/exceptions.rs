//! A read-only rule that lies wholly inside a writable one protects its scrolls.
//!
//! Routers compare the rules, and shards get the result. So a better comparison needs no new
//! cluster version.
//!
//! A child key's rules are intersections with its parent's. They lack a protecting rule that
//! overlaps them only partly, so the exceptions of all ancestors apply too. They may also have the
//! same rule once as writable and once as read-only, which protects nothing.

use std::cmp::Reverse;

use crate::child_key::ChildKeyError;
use crate::pattern::{self, Pattern};
use crate::schema::{KeyRecord, Role, ScopeRule, WriteExceptions};

/// A parsed rule, and its position in the scope.
struct Parsed<'a> {
    index: usize,
    rule: &'a ScopeRule,
    pattern: Pattern,
}

impl<'a> Parsed<'a> {
    /// Omits old rules whose text is no longer valid. They select nothing.
    fn all(scope: &'a [ScopeRule]) -> Vec<Self> {
        let parse = |(index, rule): (usize, &'a ScopeRule)| {
            let pattern = Pattern::parse(pattern::as_given(&rule.pattern)).ok()?;
            Some(Self { index, rule, pattern })
        };
        scope.iter().enumerate().filter_map(parse).collect()
    }

    fn writes(&self) -> bool {
        self.rule.allows_writes()
    }

    fn covers_phext(&self, phext: &str) -> bool {
        self.rule.phext.is_empty() || self.rule.phext == phext
    }

    fn encloses(&self, other: &Parsed<'_>) -> bool {
        self.covers_phext(&other.rule.phext) && self.pattern.encloses(&other.pattern)
    }

    /// Whether one of the rules selects the same scrolls with the other role.
    fn is_contradicted(&self, rules: &[Parsed<'_>]) -> bool {
        let mut others = rules.iter().filter(|it| it.writes() != self.writes());
        others.any(|it| it.encloses(self) && self.encloses(it))
    }
}

/// The read-only rules that lie inside a larger writable one.
fn protecting<'r, 'a>(rules: &'r [Parsed<'a>]) -> Vec<&'r Parsed<'a>> {
    let read_only = rules.iter().filter(|it| !it.writes());
    let writable = || rules.iter().filter(|it| it.writes());
    read_only.filter(|it| writable().any(|own| own.encloses(it) && !it.encloses(own))).collect()
}

/// Removes from a new scope the writable rules that it repeats as read-only.
pub fn drop_overruled(scope: &mut Vec<ScopeRule>) {
    let rules = Parsed::all(scope);
    let overruled = rules.iter().filter(|it| it.writes() && it.is_contradicted(&rules));
    let positions: Vec<_> = overruled.map(|it| it.index).collect();
    for index in positions.into_iter().rev() {
        scope.remove(index);
    }
}

impl KeyRecord {
    /// Whether the key has both writable and read-only rules. Other keys have no exceptions.
    pub fn has_mixed_rules(&self) -> bool {
        self.role() == Role::ScopedReadWrite && !self.scope.iter().all(ScopeRule::allows_writes)
    }

    /// What the key's own read-only rules take away from its writable ones, if anything.
    pub fn write_exceptions(&self) -> Option<WriteExceptions> {
        let rules = self.has_mixed_rules().then(|| Parsed::all(&self.scope))?;
        // An operator's key from an earlier release may have a rule with both roles.
        let is_given = self.parent.is_none() && self.grant.is_none();
        let is_repeated = |it: &Parsed<'_>| is_given && it.is_contradicted(&rules);
        let mut protecting = protecting(&rules);
        protecting.extend(rules.iter().filter(|it| !it.writes() && is_repeated(it)));
        let writable = rules.iter().filter(|it| it.writes() && !is_repeated(it));
        let reopening = writable.filter(|it| protecting.iter().any(|outer| outer.encloses(it)));
        let mut listed: Vec<_> = reopening.chain(protecting.iter().copied()).collect();
        // The order is stable, so a writable rule precedes an equal read-only one.
        listed.sort_by_cached_key(|it| Reverse(rules.iter().filter(|by| by.encloses(it)).count()));
        let listed: Vec<_> = listed.into_iter().map(|it| it.rule.clone()).collect();
        (!listed.is_empty()).then_some(WriteExceptions { rules: listed })
    }

    /// Whether this key protects everything that a descendant's rules allow to write.
    pub fn protects_all_of(&self, descendant: &Self) -> bool {
        if !self.has_mixed_rules() || descendant.write_rules().next().is_none() {
            return false;
        }
        let (own, given) = (Parsed::all(&self.scope), Parsed::all(&descendant.scope));
        let protecting = protecting(&own);
        given.iter().filter(|it| it.writes()).all(|rule| {
            protecting.iter().any(|outer| {
                let mut reopening = own.iter().filter(|it| it.writes() && outer.encloses(it));
                outer.encloses(rule) && !reopening.any(|it| it.pattern.may_overlap(&rule.pattern))
            })
        })
    }

    /// Checks that a new child key protects what this request for it protects. Its rules cannot if
    /// a protecting rule reaches beyond a writable rule of the parent.
    pub fn check_protection(&self, child: &Self) -> Result<(), ChildKeyError> {
        if !self.has_mixed_rules() {
            return Ok(());
        }
        let (wanted, given) = (Parsed::all(&self.scope), Parsed::all(&child.scope));
        let kept = protecting(&given);
        for rule in protecting(&wanted) {
            let exposes = |own: &Parsed<'_>| {
                let phext = if own.rule.phext.is_empty() { rule.rule } else { own.rule };
                let phext = phext.phext.as_str();
                let reopens =
                    |it: &Parsed<'_>| it.writes() && rule.encloses(it) && it.encloses(own);
                let protects = |it: &Parsed<'_>| {
                    it.covers_phext(phext)
                        && it.pattern.encloses(&rule.pattern)
                        && !it.encloses(own)
                };
                own.writes()
                    && rule.covers_phext(phext)
                    && rule.pattern.may_overlap(&own.pattern)
                    && !wanted.iter().any(reopens)
                    && !kept.iter().copied().any(protects)
            };
            if given.iter().any(exposes) {
                return Err(ChildKeyError::OutOfScope { number: rule.index + 1 });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::scope_rule::Access;

    #[test]
    fn an_old_key_that_repeats_a_rule_as_read_only_may_not_write_there() {
        let rule = |access: Access| ScopeRule {
            pattern: Pattern::parse("notes/").unwrap().to_wire(),
            access: access.into(),
            ..ScopeRule::default()
        };
        let scope = vec![rule(Access::Write), rule(Access::Read)];
        let key = KeyRecord { role: Role::ScopedReadWrite.into(), scope, ..KeyRecord::default() };
        assert_eq!(key.write_exceptions().unwrap().rules, [rule(Access::Read)]);
    }
}
