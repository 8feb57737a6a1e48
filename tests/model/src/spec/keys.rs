//! What a key may do: `docs/how-to/scopes.md`.

use super::names::{Address, Pattern};
use super::{Answer, Call, Change, Stop, Tenant};
use crate::op::{Action, Grant, OwnKeys, Phext, Place, Rule};
use crate::shape::{Shape, fields};

/// Ancestors from which on a key cannot manage keys.
const DEPTH_MAX: usize = 4;
/// Keys of a tenant from which on the product may refuse another child key.
const KEYS_MAX: usize = 100;
/// Length up to which patterns certainly fit into a child key's scope, in bytes.
const SHORT_PATTERN_BYTES: usize = 20;

#[derive(Clone, Debug)]
struct ScopeRule {
    phext: Option<Phext>,
    text: String,
    pattern: Pattern,
    may_write: bool,
}

impl ScopeRule {
    fn is_for(&self, phext: Phext) -> bool {
        self.phext.is_none_or(|own| own == phext)
    }

    fn selects(&self, place: &Place) -> bool {
        self.is_for(place.phext) && self.pattern.selects(&place.address)
    }

    /// Exact for [plain](is_plain) patterns.
    fn is_inside(&self, outer: &Self) -> bool {
        let folder = format!("{}/", outer.text.trim_end_matches('/'));
        (outer.phext.is_none() || outer.phext == self.phext)
            && (outer.text == "*" || outer.text == self.text || self.text.starts_with(&folder))
    }

    /// Whether this is a read-only rule inside a writable one.
    fn protects(&self, rules: &[Self]) -> bool {
        !self.may_write && rules.iter().any(|outer| outer.may_write && self.is_inside(outer))
    }

    /// Whether this is a writable rule inside a larger one.
    fn reopens(&self, outer: &Self) -> bool {
        self.may_write && self.is_inside(outer) && !outer.is_inside(self)
    }

    /// Whether it is certain if this rule lies inside the other one.
    fn is_comparable(&self, other: &Self) -> bool {
        let first = |rule: &Self| {
            let word = rule.text.split('/').next().filter(|it| *it != "*" && is_plain(it));
            word.filter(|it| !it.is_empty()).map(str::to_owned)
        };
        (is_plain(&self.text) && is_plain(&other.text))
            || first(self).zip(first(other)).is_some_and(|(own, other)| own != other)
    }
}

fn is_plain(text: &str) -> bool {
    let is_path = text.chars().all(|it| it.is_ascii_lowercase() || it == '/');
    text == "*" || (is_path && !text.starts_with('/') && !text.contains("//"))
}

#[derive(Clone, Debug)]
pub struct Key {
    may_write: bool,
    /// The scopes of the key and its ancestors, all of which must allow an access.
    scopes: Vec<Vec<ScopeRule>>,
    /// The patterns of these scopes, as they were given.
    patterns: Vec<String>,
    ancestors: Vec<usize>,
    pub manages_keys: bool,
    is_revoked: bool,
    /// The secret that the product has chosen for a child key.
    pub secret: Option<String>,
    /// The id that the product has chosen, once it is known.
    pub id: Option<String>,
}

impl Key {
    pub(super) fn owner() -> Self {
        Self {
            may_write: true,
            scopes: Vec::new(),
            patterns: Vec::new(),
            ancestors: Vec::new(),
            manages_keys: true,
            is_revoked: false,
            secret: None,
            id: None,
        }
    }

    fn new(grant: &Grant) -> Result<Self, Stop> {
        let rule = |rule: &Rule| {
            let text = rule.pattern.as_deref().unwrap_or("*").to_owned();
            let (pattern, may_write) =
                (Pattern::parse(&text)?, rule.may_write.unwrap_or(grant.may_write));
            Ok(ScopeRule { phext: rule.phext, text, pattern, may_write })
        };
        let scope: Option<Result<Vec<_>, Stop>> =
            grant.scope.as_ref().map(|rules| rules.iter().map(rule).collect());
        let scope = scope.transpose()?;
        let rules = scope.as_deref().unwrap_or_default();
        let (writable, read_only): (Vec<_>, Vec<_>) = rules.iter().partition(|it| it.may_write);
        if !read_only.iter().all(|one| writable.iter().all(|other| one.is_comparable(other))) {
            return Err(Stop::Unspecified("a read-only rule may lie inside a writable one"));
        }
        // The key does not get a writable rule that is repeated as read-only.
        let is_overruled = |rule: &&ScopeRule| {
            rule.may_write && read_only.iter().any(|it| it.is_inside(rule) && rule.is_inside(it))
        };
        let kept: Vec<_> = rules.iter().filter(|it| !is_overruled(it)).cloned().collect();
        let has_write_rule = scope.is_none() || kept.iter().any(|it| it.may_write);
        Ok(Self {
            may_write: grant.may_write && has_write_rule,
            manages_keys: grant.may_write && scope.is_none(),
            scopes: scope.is_some().then_some(kept).into_iter().collect(),
            patterns: grant.scope.iter().flatten().filter_map(|it| it.pattern.clone()).collect(),
            ..Self::owner()
        })
    }

    pub fn is_scoped(&self) -> bool {
        !self.scopes.is_empty()
    }

    pub fn may_read(&self, place: &Place) -> bool {
        self.allows(place, false)
    }

    pub fn may_write(&self, place: &Place) -> bool {
        self.may_write && self.allows(place, true)
    }

    /// Whether the key may read or write everything in some folders. No pattern names a NUL.
    pub(super) fn covers(&self, phext: Phext, folders: &[String], is_write: bool) -> bool {
        let any_path = |folder| Place { phext, address: Address::Path(format!("{folder}\0")) };
        let has_protected_part = |folder: &str| {
            self.scopes.iter().any(|rules| {
                let mut inner = rules.iter().filter(|it| it.text.starts_with(folder));
                inner.any(|it| it.is_for(phext) && it.protects(rules))
            })
        };
        folders.iter().all(|folder| {
            self.allows(&any_path(folder), is_write) && !(is_write && has_protected_part(folder))
        })
    }

    /// A key may do what any of its rules allows. But a read-only rule inside a writable one
    /// protects its scrolls, apart from those of a writable rule further inside.
    fn allows(&self, place: &Place, is_write: bool) -> bool {
        self.scopes.iter().all(|rules| {
            let selecting = || rules.iter().filter(|it| it.selects(place));
            let is_protected = selecting()
                .any(|rule| rule.protects(rules) && !selecting().any(|it| it.reopens(rule)));
            selecting().any(|it| !is_write || (it.may_write && !is_protected))
        })
    }
}

impl Tenant {
    pub fn key(&self, number: usize) -> Option<&Key> {
        self.keys.get(&number)
    }

    /// A key and its descendants.
    pub fn family(&self, root: usize) -> Vec<usize> {
        let is_member =
            |number: &usize| *number == root || self.keys[number].ancestors.contains(&root);
        self.keys.keys().copied().filter(is_member).collect()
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

    pub fn learn_secret(&mut self, number: usize, secret: &str) {
        self.keys.entry(number).and_modify(|key| key.secret = Some(secret.to_owned()));
    }

    pub(super) fn add_child_key(
        &mut self,
        parent: usize,
        number: usize,
        grant: &Grant,
        manages_keys: bool,
    ) {
        let Ok(mut key) = Key::new(grant) else { return };
        let Key { scopes, patterns, ancestors, .. } = self.keys[&parent].clone();
        key.scopes.extend(scopes);
        key.patterns.extend(patterns);
        key.ancestors.extend(ancestors.into_iter().chain([parent]));
        self.keys.insert(number, Key { manages_keys, ..key });
    }

    pub(super) fn revoke_key(&mut self, revoked: usize) {
        for (number, key) in &mut self.keys {
            key.is_revoked |= *number == revoked || key.ancestors.contains(&revoked);
        }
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
        // No generated child key has the right to erase.
        let erases = matches!(self.op.action, Action::Erase(_) | Action::EraseAll { .. });
        self.refuse_if(erases && !self.key.ancestors.is_empty(), 403);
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

    /// A key sees and revokes only its descendants.
    pub(super) fn own_keys(&mut self, request: &OwnKeys) -> Answer {
        let (tenant, own) = (self.tenant, self.op.key);
        let is_visible = |key: &&Key| !key.is_revoked && key.ancestors.contains(&own);
        match request {
            OwnKeys::Add { number, grant, manages_keys } => {
                self.add_child_key(*number, grant, *manages_keys)
            }
            OwnKeys::Revoke(number) => {
                let key = tenant.key(*number).filter(|key| key.id.is_some());
                let key = key.ok_or(Stop::Unspecified("the key is unknown"))?;
                self.stop_if(!is_visible(&key), 404)?;
                Ok(Shape::Any)
            }
            OwnKeys::List => {
                let ids = tenant.keys.values().filter(is_visible).filter_map(|it| it.id.as_deref());
                Ok(fields! { "keys": Shape::set(ids.map(|id| fields! { "key_id": id })) })
            }
        }
    }

    /// A child key may do what both its request and its parent allow. If both have scopes, that is
    /// exact only for plain paths.
    fn add_child_key(&mut self, number: usize, grant: &Grant, manages_keys: bool) -> Answer {
        let tenant = self.tenant;
        let parent = &tenant.keys[&self.op.key];
        if tenant.keys.len() >= KEYS_MAX {
            return Err(Stop::Unspecified("the tenant may have too many keys"));
        }
        let is_too_deep = manages_keys && parent.ancestors.len() + 1 >= DEPTH_MAX;
        self.refuse_if(!parent.manages_keys || is_too_deep, 403);
        self.add_key(number, grant)?;
        let key = Key::new(grant)?;
        let patterns = || key.patterns.iter().chain(&parent.patterns);
        let is_intersected = key.is_scoped() && parent.is_scoped();
        // Limited to one phext, a read-only rule may come to lie inside a writable one.
        let rules = || key.scopes.iter().chain(&parent.scopes).flatten();
        let is_narrowed = rules().any(|it| it.phext.is_some())
            && rules().any(|it| it.phext.is_none() && !it.may_write);
        if is_intersected && (is_narrowed || !patterns().all(|text| is_plain(text))) {
            return Err(Stop::Unspecified("the scopes may overlap partly"));
        }
        self.refuse_if(key.may_write && !parent.may_write, 403);
        self.may_refuse_if(is_intersected, 403);
        self.may_refuse_if(patterns().any(|text| text.len() > SHORT_PATTERN_BYTES), 400);
        Ok(fields! { "role": if key.may_write { "rw" } else { "ro" } })
    }

    pub(super) fn revoke_key(&self, number: usize) -> Answer {
        match self.tenant.key(number) {
            Some(Key { is_revoked: false, id: Some(_), .. }) => Ok(Shape::Any),
            _ => Err(Stop::Unspecified("the key is unknown")),
        }
    }
}
