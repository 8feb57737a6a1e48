//! No cache may store a response, except for the files of the explorer.

use std::collections::BTreeSet;

use http::Method;
use ranch_config::Config;
use ranch_router::Options;

use crate::support::{ADMIN, Client, Fault, GONE, READER, Router, WILL, succeed};

/// The paths that the `OpenAPI` description lacks.
const OTHER_PATHS: [&str; 10] = [
    "/",
    "/nothing",
    "/mcp",
    "/.well-known/nothing",
    "/.well-known/oauth-authorization-server",
    "/.well-known/oauth-protected-resource",
    "/oauth/authorize",
    "/oauth/register",
    "/oauth/revoke",
    "/oauth/token",
];

/// Checks the head of a response, and returns its status.
async fn check(client: &Client, method: &Method, path: &str) -> u16 {
    let response = client.begin(method.clone(), path, "").await.unwrap();
    let rules: Vec<_> = response.headers().get_all("cache-control").iter().collect();
    assert_eq!(rules, ["no-store"], "{method} {path}: {}", response.status());
    response.status().as_u16()
}

#[tokio::test]
async fn no_route_may_be_cached_with_any_key_or_method() {
    let oauth = Config::parse("[oauth]\nurl = 'https://ranch.example.org'").unwrap().oauth;
    let router = Router::with(Options { oauth, ..Router::options() }).await;
    let described = router.operations().await.into_iter().map(|it| (it.method, it.path));
    let others = OTHER_PATHS
        .iter()
        .flat_map(|path| [Method::GET, Method::POST].map(|method| (method, (*path).to_owned())));
    let requests: Vec<_> = described.chain(others).collect();
    let anonymous = router.client("");
    let clients = [
        router.client(""),
        anonymous.with("x-sq-api-key", WILL),
        anonymous.with("authorization", READER),
        Client::http2(router.addr, WILL),
        router.client(GONE),
    ];
    let mut statuses = BTreeSet::new();
    for client in &clients {
        for (method, path) in &requests {
            for method in [method, &Method::HEAD, &Method::OPTIONS] {
                statuses.insert(check(client, method, path).await);
            }
        }
    }
    // The shards in memory cannot make backups, recover, or finish a verification.
    let needs_nodes =
        |path: &str| ["copies", "recover", "verify"].iter().any(|it| path.contains(it));
    let admin = router.client(ADMIN);
    for (method, path) in requests.iter().filter(|(_, path)| !needs_nodes(path)) {
        statuses.insert(check(&admin, method, path).await);
    }
    assert!(statuses.is_superset(&[200, 204, 400, 401, 403, 404, 405].into()), "{statuses:?}");
}

#[tokio::test]
async fn no_conditional_partial_or_failed_response_may_be_cached() {
    let (router, will) = Router::with_client(WILL).await;
    succeed(&will, "PUT write/a hay").await;
    for (name, value, path, status) in [
        ("if-none-match", "\"1\"", "read/a", 304),
        ("if-none-match", "\"1\"", "files/a", 304),
        ("if-match", "\"2\"", "files/a", 412),
        ("range", "bytes=1-", "files/a", 206),
        ("range", "bytes=9-", "files/a", 416),
        ("accept", "text/event-stream", "watch", 200),
        ("accept", "*/*", "read/a?at=1", 200),
    ] {
        let (client, path) = (will.with(name, value), format!("/api/v2/{path}"));
        assert_eq!(check(&client, &Method::GET, &path).await, status, "{path}");
    }
    router.shards.keep_failing(Fault::DiskFull);
    assert_eq!(check(&will, &Method::GET, "/api/v2/update?s=oats").await, 507);
}
