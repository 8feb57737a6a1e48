//! Where earlier versions stored the scrolls of paths. Those scrolls keep their keys.

use crate::coordinate::{
    CLASS_NAMED, Coordinate, NamedCoordinate, PATH_ROOT, is_of_path, legacy, looks_numeric,
    unescape,
};

impl Coordinate {
    /// The coordinate at which versions before `Feature::LiteralPaths` stored this coordinate's
    /// scroll. `None` for a path that they refused or could not express.
    #[must_use]
    pub fn to_padded(&self) -> Option<Self> {
        let Self::Path(path) = self else { return Some(self.clone()) };
        if path.needs_mark() || looks_numeric(&unescape(path.as_str())) {
            return None;
        }
        let padded = legacy(path.as_str()).filter(NamedCoordinate::may_be_padded);
        Some(padded.map_or_else(|| self.clone(), Self::Named))
    }

    /// Whether a valid key encodes a path that versions before `Feature::LiteralPaths` cannot read,
    /// because they take the path for a named coordinate.
    #[must_use]
    pub fn is_literal_key(key: &[u8]) -> bool {
        if !Self::is_path_key(key) {
            return false;
        }
        let Ok(Self::Path(path)) = Self::from_key(key) else { return false };
        legacy(path.as_str()).is_some_and(|named| path.needs_mark() || named.may_be_padded())
    }

    /// Whether versions before `Feature::LiteralPaths` stored several paths under this key, such as
    /// `v1.2.3/logs/app.log` and `v1.2.3/logs/app.log.1`.
    #[must_use]
    pub fn is_padded_key(key: &[u8]) -> bool {
        key.first() == Some(&CLASS_NAMED)
            && !key.starts_with(&PATH_ROOT)
            && matches!(Self::from_key(key), Ok(Self::Named(named)) if named.may_be_padded())
    }

    /// The coordinate at which versions before `Feature::ExactPaths` stored this coordinate's
    /// scroll. Those versions stored different paths at one coordinate, such as `issue/7`,
    /// `issue/07` and `issue/7/1`. `None` for a path that they refused.
    #[must_use]
    pub fn to_legacy(&self) -> Option<Self> {
        match self {
            Self::Path(path) if path.needs_mark() => None,
            Self::Path(path) => legacy(path.as_str()).map(Self::Named),
            Self::Numeric(_) | Self::Named(_) => Some(self.clone()),
        }
    }

    /// Whether this path spells a named coordinate in full, but with other separators of arms, such
    /// as `1.1;notes.todo.1;1.1.1`. While such a path has no scroll of its own, reads find the
    /// scroll at [`Coordinate::to_legacy`].
    #[must_use]
    pub fn is_alias(&self) -> bool {
        let Self::Path(path) = self else { return false };
        let arms = unescape(path.as_str()).replace(';', "/");
        legacy(&arms).is_some_and(|named| named.in_arms() == arms)
    }

    /// Whether a valid key encodes a [`Coordinate::Path`]. Versions before `Feature::ExactPaths`
    /// cannot read such keys.
    #[must_use]
    pub fn is_path_key(key: &[u8]) -> bool {
        is_of_path(key)
    }

    /// The key under which versions before `Feature::ExactPaths` stored the path with this key, if
    /// that key differs from this one.
    #[must_use]
    pub fn legacy_key(key: &[u8]) -> Option<Vec<u8>> {
        if !Self::is_path_key(key) {
            return None;
        }
        Some(Self::from_key(key).ok()?.to_legacy()?.to_key())
    }
}
