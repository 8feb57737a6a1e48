//! Paths lead to their routes, and no table has a row that the dispatcher would misread.

use std::collections::BTreeSet;

use http::Method;
use ranch_proto::schema::CallMethod;
use ranch_router::routes::handler::Handler;
use ranch_router::routes::index::{ARGUMENTS_MAX, Index};
use ranch_router::routes::table::UNKNOWN;
use ranch_router::routes::{Audience, Compression, Effect, Endpoint, Memory, Preconditions, Route};
use ranch_router::toolkit::{ApiError, RouteLabel};

use super::all;

fn endpoints() -> impl Iterator<Item = (&'static Route, &'static Endpoint)> {
    all().flat_map(|route| route.endpoints.iter().map(move |endpoint| (route, endpoint)))
}

#[test]
fn every_route_is_reachable_with_its_arguments() {
    let index = Index::new(all());
    for route in all() {
        let mut given = Vec::new();
        let segments = route.path.split('/').map(|segment| {
            let Some(name) = segment.strip_prefix('{') else { return segment };
            given.push(name);
            name
        });
        let path = segments.collect::<Vec<_>>().join("/");
        let target = index.find(&path);
        assert!(std::ptr::eq(target.route, route), "{path} leads to {:?}", target.route.path);
        given.resize(ARGUMENTS_MAX, "");
        assert_eq!(given, target.arguments, "{path}");
    }
}

#[test]
fn literals_precede_arguments_in_any_order_of_the_table() {
    for index in [Index::new(all()), Index::new(all().rev())] {
        for (path, pattern, arguments) in [
            ("delete", "delete", ["", ""]),
            ("delete/a/b", "delete/{*c}", ["a/b", ""]),
            ("list/", "list/{*prefix}", ["", ""]),
            ("read/a%2Fb/", "read/{*c}", ["a%2Fb/", ""]),
            ("admin/tenants/add", "admin/tenants/add", ["", ""]),
            ("admin/tenants/add/keys", "admin/tenants/{id?}/keys", ["add", ""]),
            ("admin/tenants//keys/k", "admin/tenants/{id?}/keys/{key_id}", ["", "k"]),
            ("admin/backup/copies/c/bases", "admin/backup/copies/{copy}/bases", ["c", ""]),
            (
                "admin/backup/copies/c/bases/bytes",
                "admin/backup/copies/{copy}/{piece}/bytes",
                ["c", "bases"],
            ),
        ] {
            let path = format!("/api/v2/{path}");
            let target = index.find(&path);
            assert_eq!(target.route.path, format!("/api/v2/{pattern}"));
            assert_eq!(target.arguments, arguments, "{path}");
        }
    }
}

#[test]
fn only_the_reserved_tenant_id_collides_with_a_route() {
    let below = all().filter_map(|route| route.path.split_once("/tenants/"));
    let literals = below.map(|(_, rest)| rest).filter(|rest| !rest.starts_with('{'));
    assert_eq!(literals.collect::<Vec<_>>(), [ranch_proto::ids::RESERVED_TENANT_ID]);
}

#[test]
fn an_unknown_path_has_the_label_of_its_verb() {
    let (index, other) = (Index::new(all()), UNKNOWN.label);
    for (path, label) in [
        ("/api/v2/select/", RouteLabel::Call(CallMethod::Select)),
        ("/api/v2/history", RouteLabel::Call(CallMethod::History)),
        ("/api/v2/admin", RouteLabel::Admin),
        ("/api/v2/admin/tenants/", RouteLabel::Admin),
        ("/api/v2/admin/cluster/nodes//drain", RouteLabel::Admin),
        ("/api/v2/admin/cluster/nodes/1/drain/x", RouteLabel::Admin),
        ("/api/v2/admin/backup/copies/c/7/x", RouteLabel::Admin),
        ("/healthy", RouteLabel::Health),
        ("/api/v2/selects", other),
        ("/api/v2/Select", other),
        ("/api/v2/%73elect", other),
        ("/api/v2/pmb-v1-secret", other),
        ("/api/v2/", other),
        ("//api/v2/select", other),
        ("/mcp/", other),
        ("/.well-known", other),
        ("/", other),
        ("*", other),
        ("", other),
    ] {
        let target = index.find(path);
        assert!(std::ptr::eq(target.route, &raw const UNKNOWN), "{path}");
        assert_eq!((target.label, target.arguments), (label, ["", ""]), "{path}");
    }
}

#[test]
fn another_method_gets_the_allowed_ones() {
    let index = Index::new(all());
    let refusal = |path| index.find(path).route.endpoint(&Method::TRACE).err();
    for (path, allowed) in [
        ("/api/v2/insert", "GET, POST"),
        ("/api/v2/uploads/a", "GET, HEAD, PUT, DELETE"),
        ("/mcp", "GET, POST"),
    ] {
        assert_eq!(refusal(path), Some(ApiError::MethodNotAllowed { allowed: allowed.into() }));
    }
    assert_eq!(refusal("/.well-known/other"), Some(ApiError::NotFound));
}

#[test]
fn each_method_has_one_endpoint_and_head_only_reads() {
    let mut seen = BTreeSet::new();
    for (route, endpoint) in endpoints() {
        for method in endpoint.methods {
            assert!(seen.insert((route.path, method.as_str())), "{method} {} twice", route.path);
            assert!(method != Method::HEAD || endpoint.effect != Effect::Writes, "{}", route.path);
        }
    }
}

#[test]
fn handlers_suit_their_audience() {
    for (route, endpoint) in endpoints() {
        let suits = match route.audience {
            Audience::Tenants | Audience::KeyHolders | Audience::Agents => {
                matches!(endpoint.handler, Handler::Tenant(_) | Handler::Inline(_))
            }
            Audience::Administrators | Audience::Monitors => {
                matches!(endpoint.handler, Handler::Admin(..))
            }
            Audience::Oauth(_) => matches!(endpoint.handler, Handler::Oauth(_)),
            _ => matches!(endpoint.handler, Handler::Plain(_)),
        };
        assert!(suits, "{}", route.path);
    }
}

/// The dispatcher serves these audiences on a shorter path, which does not read these columns.
#[test]
fn keyless_and_local_routes_need_no_reservation_or_compression() {
    let is_short =
        |route: &&Route| !route.audience.needs_key() || route.audience == Audience::Local;
    for route in all().filter(is_short) {
        let columns = (route.memory, route.compression, route.preconditions);
        let expected = (Memory::Zero, Compression::Never, Preconditions::Rejected);
        assert_eq!(columns, expected, "{}", route.path);
        assert!(!route.dialect.is_strict(), "{}", route.path);
    }
}
