//! A pattern as the arms of coordinates.

use crate::coordinate::{
    self, CLASS_NAMED, CLASS_NUMERIC, COMPONENTS_MAX, Component, Coordinate, is_arm_separator,
};

/// The beginnings of up to three arms.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Arms(pub(crate) Vec<Vec<Part>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Part {
    /// `*`, which matches any component.
    Any,
    One(Component),
}

impl Arms {
    /// Parses arms that `/` or `;` separate.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let arms = text.split(is_arm_separator).take(4).map(|arm| parts(arm.split('.')));
        arms.collect::<Option<Vec<_>>>().filter(|arms| arms.len() <= 3).map(Self)
    }

    /// Whether each arm of a numeric or named coordinate begins with the same arm of the pattern.
    pub(crate) fn begin(&self, coordinate: &Coordinate) -> bool {
        let arms = self.0.iter();
        match coordinate {
            Coordinate::Numeric(components) => arms
                .zip(components.as_chunks::<3>().0)
                .all(|(parts, arm)| is_prefix(parts, arm, |part, &n| part.matches_number(n))),
            Coordinate::Named(named) => {
                arms.zip(named.arms()).all(|(parts, arm)| is_prefix(parts, arm, Part::matches))
            }
            Coordinate::Path(_) => false,
        }
    }

    /// Whether the arms omit nothing but padding of a coordinate that they [begin](Self::begin).
    pub(crate) fn are_whole(&self, coordinate: &Coordinate) -> bool {
        self.0.iter().enumerate().all(|(index, parts)| match coordinate {
            _ if parts.last() == Some(&Part::Any) => true,
            Coordinate::Named(named) => {
                let omitted = named.arms()[index].get(parts.len()..).unwrap_or_default();
                // All arms but the first are padded.
                omitted.iter().all(|component| index > 0 && *component == Component::Number(1))
            }
            _ => parts.len() == 3,
        })
    }

    /// Whether a coordinate may begin with both.
    pub(crate) fn may_overlap(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).all(|(one, other)| may_be_equal(one, other))
    }

    /// Whether all coordinates that begin with `other` begin with these arms.
    pub(crate) fn enclose(&self, other: &Self) -> bool {
        self.0.iter().enumerate().all(|(index, parts)| match other.0.get(index) {
            Some(arm) => is_prefix(parts, arm, |part, other| *part == Part::Any || part == other),
            None => parts.iter().all(|part| *part == Part::Any),
        })
    }

    /// The key prefixes of all matches.
    pub(crate) fn key_prefixes(&self) -> Vec<Vec<u8>> {
        // An arm of a named coordinate may continue after the given components, so only the first
        // arm contributes to the prefix.
        let first = self.0.first().map_or(&[][..], Vec::as_slice);
        self.numeric_prefix().into_iter().chain([key_prefix(&[CLASS_NAMED], first)]).collect()
    }

    /// The common key prefix of all numeric matches; `None` if no numeric coordinate can match.
    fn numeric_prefix(&self) -> Option<Vec<u8>> {
        let arms = &self.0;
        if arms.iter().any(|arm| arm.len() > 3) {
            return None;
        }
        let mut prefix = vec![CLASS_NUMERIC];
        let mut literal = true;
        for arm in arms {
            for part in arm {
                match part {
                    Part::One(Component::Name(_)) => return None,
                    Part::One(Component::Number(number)) if literal => {
                        coordinate::encode_number(*number, &mut prefix);
                    }
                    Part::One(Component::Number(_)) => {}
                    Part::Any => literal = false,
                }
            }
            literal &= arm.len() == 3;
        }
        Some(prefix)
    }
}

impl Part {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text.trim_ascii() == "*" {
            return Some(Self::Any);
        }
        Component::parse(text).map(Self::One)
    }

    pub(crate) fn matches(&self, component: &Component) -> bool {
        match self {
            Self::Any => true,
            Self::One(one) => one == component,
        }
    }

    fn matches_number(&self, number: u32) -> bool {
        match self {
            Self::Any => true,
            Self::One(one) => *one == Component::Number(number),
        }
    }
}

/// Whether the first components of `arm` match `parts`.
pub(crate) fn is_prefix<C>(parts: &[Part], arm: &[C], matches: impl Fn(&Part, &C) -> bool) -> bool {
    parts.len() <= arm.len() && parts.iter().zip(arm).all(|(part, c)| matches(part, c))
}

/// Whether the common beginning of two arms can be equal.
pub(crate) fn may_be_equal(one: &[Part], other: &[Part]) -> bool {
    let mut pairs = one.iter().zip(other);
    pairs.all(|(one, other)| one == other || *one == Part::Any || *other == Part::Any)
}

/// `start` and the encoded components before the first wildcard.
pub(crate) fn key_prefix(start: &[u8], parts: &[Part]) -> Vec<u8> {
    let mut prefix = start.to_vec();
    for part in parts {
        let Part::One(component) = part else { break };
        coordinate::encode_component(component, &mut prefix);
    }
    prefix
}

pub(crate) fn parts<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Vec<Part>> {
    let parts: Vec<_> = texts.take(COMPONENTS_MAX + 1).map(Part::parse).collect::<Option<_>>()?;
    (parts.len() <= COMPONENTS_MAX).then_some(parts)
}
