//! What only the keys, log entries and clusters of earlier releases need.
//!
//! Stored commands, coordinates, patterns, prefixes and scopes keep the meaning that their version
//! gave them, so this code must never change it. Tidy rejects checks for old features elsewhere.

mod command;
mod coordinate;
mod pattern;
mod prefix;
mod rules;
mod scope;

pub(crate) use command::drop_copies;
pub(crate) use pattern::OldPattern;
pub(crate) use prefix::OldPrefix;

use std::borrow::Cow;

use crate::coordinate::Coordinate;

/// The path of a coordinate. One with three components in its first arm never counted as a path.
fn path_of(coordinate: &Coordinate) -> Option<Cow<'_, str>> {
    match coordinate {
        Coordinate::Named(named) if named.may_be_padded() => None,
        _ => coordinate.path(),
    }
}
