//! What a key may do: `docs/how-to/scopes.md`.

use super::names::Pattern;
use super::{Answer, Call, Change, Stop, Tenant};
use crate::op::{Grant, Phext, Place, Rule};
use crate::shape::{Shape, fields};

#[derive(Clone, Debug)]
pub struct Key {
    may_write: bool,
    /// Each rule with its phext, its pattern, and whether it allows writes.
    scope: Option<Vec<(Option<Phext>, Pattern, bool)>>,
    is_revoked: bool,
    /// The id that the product has chosen, once it is known.
    pub id: Option<String>,
}

impl Key {
    pub(super) fn owner() -> Self {
        Self { may_write: true, scope: None, is_revoked: false, id: None }
    }

    fn new(grant: &Grant) -> Result<Self, Stop> {
        let rule = |rule: &Rule| {
            let pattern = Pattern::parse(rule.pattern.as_deref().unwrap_or("*"))?;
            Ok((rule.phext, pattern, rule.may_write.unwrap_or(grant.may_write)))
        };
        let scope: Option<Result<Vec<_>, Stop>> =
            grant.scope.as_ref().map(|rules| rules.iter().map(rule).collect());
        let scope = scope.transpose()?;
        let has_write_rule = scope.as_ref().is_none_or(|rules| rules.iter().any(|rule| rule.2));
        Ok(Self { may_write: grant.may_write && has_write_rule, scope, ..Self::owner() })
    }

    pub fn is_scoped(&self) -> bool {
        self.scope.is_some()
    }

    pub fn may_read(&self, place: &Place) -> bool {
        self.allows(place, false)
    }

    pub fn may_write(&self, place: &Place) -> bool {
        self.may_write && self.allows(place, true)
    }

    /// A key may do what any of its rules allows.
    fn allows(&self, place: &Place, is_write: bool) -> bool {
        self.scope.as_ref().is_none_or(|rules| {
            rules.iter().any(|(phext, pattern, may_write)| {
                phext.is_none_or(|phext| phext == place.phext)
                    && pattern.selects(&place.address)
                    && (*may_write || !is_write)
            })
        })
    }
}

impl Tenant {
    pub fn key(&self, number: usize) -> Option<&Key> {
        self.keys.get(&number)
    }

    /// The numbers of the keys that are not revoked.
    pub fn valid_keys(&self) -> impl Iterator<Item = usize> {
        self.keys.iter().filter(|(_, key)| !key.is_revoked).map(|(number, _)| *number)
    }

    /// Records the id of a key when the product first names it.
    pub fn learn_key_id(&mut self, number: usize, id: &str) {
        if let Some(key) = self.keys.get_mut(&number) {
            key.id.get_or_insert_with(|| id.to_owned());
        }
    }

    pub(super) fn add_key(&mut self, number: usize, grant: &Grant) {
        self.keys.extend(Key::new(grant).ok().map(|key| (number, key)));
    }

    pub(super) fn revoke_key(&mut self, number: usize) {
        self.keys.entry(number).and_modify(|key| key.is_revoked = true);
    }

    /// Everybody who may read a scroll sees which key has changed it.
    pub(super) fn key_id(&self, change: &Change) -> Shape {
        let Some(number) = change.key else { return Shape::null() };
        self.keys[&number].id.as_deref().map_or(Shape::Any, Shape::from)
    }
}

impl Call<'_> {
    pub(super) fn authorize(&mut self) -> Result<(), Stop> {
        self.stop_if(self.key.is_revoked, 401)?;
        self.stop_if(self.op.action.is_write() && !self.key.may_write, 403)
    }

    /// A rule must name something, and cannot allow more than its key.
    pub(super) fn add_key(&mut self, number: usize, grant: &Grant) -> Answer {
        if self.tenant.keys.contains_key(&number) {
            return Err(Stop::Unspecified("the key exists"));
        }
        let is_invalid = |rule: &Rule| {
            (rule.phext.is_none() && rule.pattern.is_none())
                || rule.pattern.as_deref() == Some("")
                || (rule.may_write == Some(true) && !grant.may_write)
        };
        let scope = grant.scope.as_deref();
        self.stop_if(scope.is_some_and(|it| it.is_empty() || it.iter().any(is_invalid)), 400)?;
        Key::new(grant)?;
        Ok(fields! { "role": if grant.may_write { "rw" } else { "ro" } })
    }

    pub(super) fn revoke_key(&self, number: usize) -> Answer {
        match self.tenant.key(number) {
            Some(Key { is_revoked: false, id: Some(_), .. }) => Ok(Shape::Any),
            _ => Err(Stop::Unspecified("the key is unknown")),
        }
    }
}
