//! Finds a path's route without allocating, in a tree of path segments.
//!
//! Only whole segments match, and they are compared before percent-decoding. A literal segment
//! takes precedence over an argument, wherever the two routes are in the table.

use std::collections::BTreeMap;

use http::Method;
use ranch_proto::ids::RESERVED_TENANT_ID;

use super::Route;
use super::table::UNKNOWN;
use crate::metrics::RouteLabel;
use crate::paths;

/// Maximum arguments in a path pattern.
pub const ARGUMENTS_MAX: usize = 2;

/// The route that adds a tenant, and the route of one tenant.
const ADD_TENANT: &str = "/api/v2/admin/tenants/add";
const ONE_TENANT: &str = "/api/v2/admin/tenants/{id}";

/// A path's arguments in order, not yet percent-decoded. Unused ones are empty.
pub type Arguments<'a> = [&'a str; ARGUMENTS_MAX];

/// Where a path leads.
pub struct Target<'a> {
    pub route: &'static Route,
    pub arguments: Arguments<'a>,
    /// The route's label. An unknown path gets that of its verb, so that the metrics show a
    /// client's mistakes next to the route that it meant.
    pub label: RouteLabel,
}

/// The routes that a router serves.
#[derive(Default)]
pub struct Index {
    root: Node,
    labels_by_verb: BTreeMap<&'static str, RouteLabel>,
}

#[derive(Default)]
struct Node {
    /// The route whose path ends here.
    route: Option<&'static Route>,
    /// Literals precede arguments, and otherwise keep the table's order.
    children: Vec<(Segment, Node)>,
}

/// A segment of a path pattern; see [`Route::path`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Segment {
    Literal(&'static str),
    Argument,
    OptionalArgument,
    Rest,
}

impl Index {
    pub fn new(routes: impl IntoIterator<Item = &'static Route>) -> Self {
        let mut index = Self::default();
        for route in routes {
            let segments = route.path.split('/').map(Segment::parse);
            segments.fold(&mut index.root, Node::child).route = Some(route);
            index.labels_by_verb.entry(paths::verb(route.path)).or_insert(route.label);
        }
        index
    }

    /// As [`Index::find`], but also reaches a tenant whose id a literal segment hides.
    pub fn find_for<'a>(&self, method: &Method, path: &'a str) -> Target<'a> {
        if path == ADD_TENANT
            && let tenant = self.find(ONE_TENANT)
            && tenant.route.endpoint(method).is_ok()
        {
            return Target { arguments: [RESERVED_TENANT_ID, ""], ..tenant };
        }
        self.find(path)
    }

    pub fn find<'a>(&self, path: &'a str) -> Target<'a> {
        let mut arguments = Arguments::default();
        if let Some(route) = self.root.find(path, &mut arguments) {
            return Target { route, arguments, label: route.label };
        }
        let label = self.labels_by_verb.get(paths::verb(path)).copied();
        Target { route: &UNKNOWN, arguments, label: label.unwrap_or(UNKNOWN.label) }
    }
}

impl Node {
    /// The child for a segment, which is added if it is missing.
    fn child(&mut self, segment: Segment) -> &mut Self {
        let found = self.children.iter().position(|(known, _)| *known == segment);
        let position = found.unwrap_or_else(|| {
            let end = match segment {
                Segment::Literal(_) => self.children.partition_point(|(it, _)| it.is_literal()),
                _ => self.children.len(),
            };
            self.children.insert(end, (segment, Self::default()));
            end
        });
        &mut self.children[position].1
    }

    /// Finds the route for the path below this node. Writes `arguments` only if there is one.
    fn find<'a>(&self, path: &'a str, arguments: &mut [&'a str]) -> Option<&'static Route> {
        // Segments are short, so a loop over their bytes is faster than a substring search.
        let (first, below) = match path.bytes().position(|byte| byte == b'/') {
            Some(slash) => (&path[..slash], Some(&path[slash + 1..])),
            None => (path, None),
        };
        self.children.iter().find_map(|(segment, child)| {
            let (argument, below) = match *segment {
                Segment::Literal(name) if name == first => return child.descend(below, arguments),
                Segment::Literal(_) => return None,
                Segment::Argument if first.is_empty() => return None,
                Segment::Argument | Segment::OptionalArgument => (first, below),
                Segment::Rest => (path, None),
            };
            let (slot, later) = arguments.split_first_mut()?;
            child.descend(below, later).inspect(|_| *slot = argument)
        })
    }

    /// This node's route if the path has ended, and otherwise the route below it.
    fn descend<'a>(
        &self,
        below: Option<&'a str>,
        arguments: &mut [&'a str],
    ) -> Option<&'static Route> {
        below.map_or(self.route, |below| self.find(below, arguments))
    }
}

impl Segment {
    fn parse(text: &'static str) -> Self {
        match text.as_bytes() {
            [b'{', b'*', ..] => Self::Rest,
            [b'{', .., b'?', b'}'] => Self::OptionalArgument,
            [b'{', ..] => Self::Argument,
            _ => Self::Literal(text),
        }
    }

    fn is_literal(self) -> bool {
        matches!(self, Self::Literal(_))
    }
}
