//! Describes the JSON values that a response may have.

use std::fmt;

use serde_json::Value;

use crate::op::Content;

/// Stands for a member that an API does not report. It fits any shape.
pub const UNREPORTED: &str = "\0";

#[derive(Clone, Debug)]
pub enum Shape {
    Any,
    /// An absent member is null.
    Is(Value),
    /// A string with these bytes, in which U+FFFD stands for those that are not UTF-8.
    Text(Content),
    /// An array of sizes and BLAKE3 digests, which describe consecutive pieces of these bytes.
    Parts(Content),
    /// A number, with both bounds included.
    Between(u64, u64),
    OneOf(Vec<Shape>),
    /// An object with these members, and perhaps others. A repeated member fits all its shapes.
    Fields(Vec<(&'static str, Shape)>),
    /// An array with exactly these elements.
    List(Vec<Shape>),
    /// An array with this many elements.
    Length(usize),
    /// An array without duplicates. Each shape says whether it must occur.
    Set(Vec<(Certainty, Shape)>, Order),
}

/// Whether something holds, where the product may choose. The lesser of two is their conjunction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    No,
    Maybe,
    Yes,
}

/// The order of the elements of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Any,
    RisingRevisions,
    FallingRevisions,
}

/// Builds [`Shape::Fields`].
macro_rules! fields {
    ($($name:literal: $shape:expr),* $(,)?) => {
        $crate::shape::Shape::Fields(vec![$(($name, $crate::shape::Shape::from($shape))),*])
    };
}
pub(crate) use fields;

impl Certainty {
    pub fn yes_or(holds: bool, otherwise: Self) -> Self {
        if holds { Self::Yes } else { otherwise }
    }
}

impl Shape {
    /// An array with exactly these elements, in any order.
    pub fn set(elements: impl IntoIterator<Item = Self>) -> Self {
        Self::Set(elements.into_iter().map(|shape| (Certainty::Yes, shape)).collect(), Order::Any)
    }

    /// This shape if something holds, and the other one if not.
    #[must_use]
    pub fn when(self, holds: Certainty, other: Self) -> Self {
        match holds {
            Certainty::Yes => self,
            Certainty::Maybe => Self::OneOf(vec![self, other]),
            Certainty::No => other,
        }
    }

    /// Adds the members of another object to those of this one.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Fields(fields), Self::Fields(more)) => Self::Fields([fields, more].concat()),
            (shape, _) => shape,
        }
    }

    pub fn null() -> Self {
        Self::Is(Value::Null)
    }

    pub fn fits(&self, value: &Value) -> bool {
        match self {
            _ if value == UNREPORTED => true,
            Self::Any => true,
            Self::Is(expected) => expected == value,
            Self::Text(Content { bytes, .. }) => value.as_str().is_some_and(|text| {
                text.as_bytes() == &**bytes || text == String::from_utf8_lossy(bytes)
            }),
            Self::Parts(content) => are_parts_of(&content.bytes, value),
            Self::Between(low, high) => value.as_u64().is_some_and(|it| *low <= it && it <= *high),
            Self::OneOf(shapes) => shapes.iter().any(|shape| shape.fits(value)),
            Self::Fields(fields) => fields.iter().all(|(name, shape)| shape.fits(&value[name])),
            Self::List(shapes) => value.as_array().is_some_and(|values| {
                values.len() == shapes.len() && shapes.iter().zip(values).all(|(s, v)| s.fits(v))
            }),
            Self::Length(length) => value.as_array().is_some_and(|it| it.len() == *length),
            Self::Set(shapes, order) => check_set(shapes, *order, value).is_ok(),
        }
    }

    /// Says why a value does not fit.
    pub fn explain(&self, value: &Value) -> String {
        let detail = match self {
            Self::Fields(fields) => {
                let wrong = fields.iter().find(|(name, shape)| !shape.fits(&value[name]));
                wrong.map(|(name, shape)| format!("{name}: {}", shape.explain(&value[name])))
            }
            Self::List(shapes) => {
                let wrong = shapes.iter().enumerate().find(|(at, shape)| !shape.fits(&value[at]));
                wrong.map(|(at, shape)| format!("element {at}: {}", shape.explain(&value[at])))
            }
            // Of several objects, the first is the rule, and the others are its exceptions.
            Self::OneOf(shapes) => {
                let rule = shapes.first().filter(|it| matches!(it, Self::Fields(_)));
                rule.map(|rule| rule.explain(value))
            }
            Self::Set(shapes, order) => check_set(shapes, *order, value).err(),
            _ => None,
        };
        detail.unwrap_or_else(|| format!("expected {self}, got {}", abridged(value)))
    }
}

fn are_parts_of(mut bytes: &[u8], value: &Value) -> bool {
    let Some(parts) = value.as_array() else { return false };
    for part in parts {
        let size = part["size"].as_u64().filter(|size| *size > 0);
        let Some(own) = size.and_then(|size| bytes.split_off(..size as usize)) else {
            return false;
        };
        if part["digest"] != blake3::hash(own).to_hex()[..32] {
            return false;
        }
    }
    bytes.is_empty()
}

fn check_set(shapes: &[(Certainty, Shape)], order: Order, value: &Value) -> Result<(), String> {
    let values = value.as_array().ok_or("expected an array")?;
    let mut unused: Vec<_> = shapes.iter().filter(|(occurs, _)| *occurs > Certainty::No).collect();
    for value in values {
        let Some(at) = unused.iter().position(|(_, shape)| shape.fits(value)) else {
            let others: Vec<_> = unused.iter().take(6).map(|it| it.1.to_string()).collect();
            return Err(format!("{} is none of [{}]", abridged(value), others.join(", ")));
        };
        unused.remove(at);
    }
    if let Some((_, shape)) = unused.iter().find(|(occurs, _)| *occurs == Certainty::Yes) {
        return Err(format!("{shape} is missing"));
    }
    let revisions = values.iter().map(|value| value["revision"].as_u64());
    let is_sorted = match order {
        Order::Any => true,
        Order::RisingRevisions => revisions.is_sorted(),
        Order::FallingRevisions => revisions.rev().is_sorted(),
    };
    if is_sorted { Ok(()) } else { Err("the revisions are out of order".to_owned()) }
}

/// The beginning of a value, for messages.
pub fn abridged(value: &impl fmt::Display) -> String {
    let mut text = value.to_string();
    if text.len() > 600 {
        text.truncate(text.floor_char_boundary(600));
        text.push('…');
    }
    text
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joined = |shapes: &[Self], separator| {
            shapes.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
        };
        match self {
            Self::Any => f.write_str("anything"),
            Self::Is(value) => value.fmt(f),
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Parts(content) => write!(f, "the parts of {content:?}"),
            Self::Between(low, high) => write!(f, "{low} to {high}"),
            Self::OneOf(shapes) => f.write_str(&joined(shapes, " or ")),
            Self::List(shapes) => write!(f, "[{}]", joined(shapes, ", ")),
            Self::Length(length) => write!(f, "{length} elements"),
            Self::Set(shapes, _) => write!(f, "up to {} elements", shapes.len()),
            Self::Fields(fields) => {
                let fields: Vec<_> =
                    fields.iter().map(|it| format!("{}: {}", it.0, it.1)).collect();
                write!(f, "{{{}}}", fields.join(", "))
            }
        }
    }
}

macro_rules! from_values {
    ($($type:ty),*) => {$(
        impl From<$type> for Shape {
            fn from(value: $type) -> Self {
                Self::Is(value.into())
            }
        }
    )*};
}
from_values!(bool, u16, i64, u64, usize, &str, String);

impl From<&Content> for Shape {
    fn from(text: &Content) -> Self {
        Self::Text(text.clone())
    }
}

impl<T: Into<Self>> From<Option<T>> for Shape {
    fn from(value: Option<T>) -> Self {
        value.map_or_else(Self::null, Into::into)
    }
}
