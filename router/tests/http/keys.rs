//! What each key permits: keys in every header, roles, other tenants, CORS.

use http::Method;
use ranch_router::Options;

use crate::support::{ADMIN, ANN, GONE, READER, Router, WILL};

#[tokio::test]
async fn without_a_valid_key_every_path_is_401() {
    let router = Router::start().await;
    let admin = ["/api/v2/admin/tenants", "/api/v2/admin/cluster"];
    for path in ["/api/v2/select", "/api/v2/version", "/api/v2/nothing", "/"].iter().chain(&admin) {
        for key in ["", "wrong", "pmb-v1-00000000000000000000000000000000000000aa"] {
            let reply = router.client(key).with("accept", "application/json").get(path).await;
            reply.is(401, "Unauthorized");
            assert_eq!(reply.header("content-type"), "text/plain; charset=utf-8");
            assert_eq!(reply.header("access-control-allow-origin"), "*");
        }
    }
}

#[tokio::test]
async fn a_key_is_accepted_in_several_headers() {
    let (_router, anonymous) = Router::with_client("").await;
    for (name, value) in [
        ("authorization", format!("Bearer {WILL}")),
        ("authorization", format!("bearer {WILL}")),
        ("authorization", format!("bEARER {WILL}")),
        ("authorization", WILL.to_owned()),
        ("x-sq-api-key", WILL.to_owned()),
    ] {
        let reply = anonymous.with(name, &value).get("/api/v2/select").await;
        reply.is(200, "");
    }
    for wrong in ["", "Bearer ", "Basic eDp5"] {
        anonymous.with("authorization", wrong).get("/api/v2/select").await.is(401, "Unauthorized");
    }
}

#[tokio::test]
async fn roles_decide_what_is_allowed() {
    let router = Router::start().await;
    let disabled = "Forbidden: this tenant is disabled";
    let no_tenant = "Forbidden: with the admin key, name a tenant with ?tenant=ID";
    let other_tenant = "Forbidden: this key is not of the tenant named";
    let table = [
        (READER, Method::GET, "/api/v2/select", 200, ""),
        (READER, Method::GET, "/api/v2/insert?s=x", 403, "Forbidden: this key may only read"),
        (READER, Method::DELETE, "/api/v2/delete/a/b", 403, "Forbidden: this key may only read"),
        (GONE, Method::GET, "/api/v2/select", 403, disabled),
        (ADMIN, Method::GET, "/api/v2/select", 403, no_tenant),
        (ADMIN, Method::GET, "/api/v2/select?tenant=will", 200, ""),
        (ADMIN, Method::POST, "/api/v2/insert?tenant=will&s=x", 200, "Inserted 1 bytes"),
        (ADMIN, Method::GET, "/api/v2/select?tenant=nobody", 404, "no tenant \"nobody\""),
        (ADMIN, Method::GET, "/api/v2/select?tenant=gone", 403, disabled),
        (WILL, Method::GET, "/api/v2/select?tenant=will", 200, "x"),
        (WILL, Method::GET, "/api/v2/select?tenant=ann", 403, other_tenant),
        (WILL, Method::GET, "/api/v2/select?tenant=nobody", 403, other_tenant),
        (WILL, Method::GET, "/api/v2/nothing", 404, "Not Found"),
        (WILL, Method::GET, "/api/v2/selects", 404, "Not Found"),
        (ADMIN, Method::GET, "/nothing", 404, "Not Found"),
        (WILL, Method::PATCH, "/api/v2/select", 405, "Method Not Allowed: use GET, HEAD"),
        (WILL, Method::DELETE, "/api/v2/update", 405, "Method Not Allowed: use GET, POST"),
    ];
    for (key, method, path, status, text) in table {
        let reply = router.client(key).send(method.clone(), path, "").await;
        assert_eq!((reply.status.as_u16(), reply.text()), (status, text), "{method} {path}");
    }
    for path in ["/api/v2/admin/tenants", "/api/v2/admin/cluster", "/api/v2/metrics"] {
        let problem = router.client(WILL).get(path).await;
        assert_eq!(problem.status.as_u16(), 403, "{path}");
        assert_eq!(problem.json()["detail"], "Forbidden: this needs the admin key");
    }
    for path in ["/", "/api/v2", "/api/v2/", "/api/v1/version", "/api/v2/Get"] {
        router.client(WILL).get(path).await.is(404, "Not Found");
    }
}

#[tokio::test]
async fn web_pages_of_any_origin_may_send_requests() {
    let router = Router::start().await;
    let browser = router.client("").with("origin", "https://notepad.example");
    let browser = browser.with("access-control-request-method", "PUT");
    let browser = browser.with("access-control-request-headers", "authorization");
    let preflight = browser.send(Method::OPTIONS, "/api/v2/update", "").await;
    preflight.is(204, "");
    assert_eq!(preflight.header("access-control-allow-origin"), "*");
    let methods = preflight.header("access-control-allow-methods");
    assert_eq!(methods, "GET, POST, PUT, PATCH, DELETE, OPTIONS");
    let accepted = preflight.header("access-control-allow-headers");
    for name in ["Authorization", "Content-Type", "X-SQ-API-Key", "Idempotency-Key", "If-Match"] {
        assert!(accepted.contains(name), "{accepted}");
    }
    let answer = router.client(WILL).with("origin", "https://notepad.example");
    let answer = answer.get("/api/v2/select").await;
    assert!(answer.header("access-control-expose-headers").contains("X-Ranch-Revision"));
    assert_eq!(answer.header("x-request-id").len(), 32);
}

#[tokio::test]
async fn with_a_list_only_listed_origins_may_send_requests() {
    let cors_origins = vec!["https://a.example".to_owned(), "https://b.example".to_owned()];
    let options = ranch_router::Options { cors_origins, ..Router::options() };
    let router = Router::with(options).await;
    for (origin, allowed) in
        [("https://b.example", "https://b.example"), ("https://evil.example", "https://a.example")]
    {
        let reply = router.client("").with("origin", origin).get("/health/live").await;
        assert_eq!(reply.header("access-control-allow-origin"), allowed);
        assert_eq!(reply.header("vary"), "Origin");
    }
}

#[tokio::test]
async fn an_open_tenant_needs_no_key_from_programs_on_this_machine() {
    let options = Options { open_tenant: Some("will".to_owned()), ..Router::options() };
    let router = Router::with(options).await;
    let anyone = router.client("");
    anyone.post("/api/v2/update", "x").await.is(200, "Updated 1 bytes");
    router.client(WILL).get("/api/v2/select").await.is(200, "x");
    let own = format!("http://{}", router.addr);
    anyone.with("origin", &own).get("/api/v2/select").await.is(200, "x");
    for (name, value) in [
        ("origin", "https://example.org"),
        ("sec-fetch-site", "cross-site"),
        ("authorization", "Bearer wrong"),
        ("x-sq-api-key", "wrong"),
    ] {
        anyone.with(name, value).get("/api/v2/select").await.is(401, "Unauthorized");
    }
    anyone.get("/api/v2/admin/tenants").await.with_status(403);
    assert_eq!(anyone.get("/api/v2/select?tenant=ann").await.status.as_u16(), 403);
    router.client(ANN).get("/api/v2/select").await.is(404, "no scroll at 1.1.1/1.1.1/1.1.1");
}

#[tokio::test]
async fn a_key_for_metrics_reads_nothing_else() {
    let router = Router::start().await;
    let path = "/api/v2/admin/tenants/will/keys";
    let made = router.client(ADMIN).post(path, "{\"role\":\"metrics\"}").await.json();
    assert_eq!(made["role"], "metrics");
    let client = router.client(made["api_key"].as_str().unwrap());
    assert_eq!(client.get("/api/v2/metrics").await.status.as_u16(), 200);
    let text = "Forbidden: this key may only read /api/v2/metrics";
    for path in ["select", "select?tenant=will", "version", "nothing"] {
        client.get(&format!("/api/v2/{path}")).await.is(403, text);
    }
    for path in ["phexts", "admin/tenants", "admin/cluster", "openapi.json"] {
        let reply = client.get(&format!("/api/v2/{path}")).await;
        assert_eq!(reply.json()["detail"], text, "{path}");
    }
}
