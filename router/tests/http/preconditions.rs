//! Every precondition of RFC 9110 is evaluated or rejected, on every route.

use futures_util::future::join_all;
use http::Method;

use crate::support::{ADMIN, Client, Described, Fault, Router, Trigger, WILL, send, succeed};

const PAST: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
const FUTURE: &str = "Thu, 31 Dec 2099 23:59:59 GMT";

type Headers<'a> = &'a [(&'static str, &'a str)];

fn with(client: &Client, headers: Headers<'_>) -> Client {
    let client = client.with("accept", "*/*");
    headers.iter().fold(client, |client, (name, value)| client.with(name, value))
}

/// The headers are false for the scroll `will`. A new route fails this test if it ignores one.
#[tokio::test]
async fn no_route_ignores_a_false_precondition() {
    let (router, will) = Router::with_client(WILL).await;
    succeed(&will, "PUT write/will hay").await;
    let mut requests = router.operations().await;
    requests.push(Described { method: Method::POST, path: "/mcp".into(), parameters: Vec::new() });
    for Described { method, path, parameters } in requests {
        let has = |name: &str| parameters.iter().any(|it| it == name);
        let is_admin = ["/admin/", "/metrics", "/reload"].iter().any(|it| path.contains(it));
        let client = router.client(if is_admin { ADMIN } else { WILL });
        let query = match path.split('/').nth(3).unwrap_or_default() {
            "insert" | "update" => "?c=will&s=oats",
            "delete" if !path.ends_with("will") => "?c=will",
            "restore" => "?at=1",
            "touch" => "?ttl_s=5",
            _ => "",
        };
        let target = format!("{path}{query}");
        for (name, value) in
            [("If-Match", "\"9\""), ("If-None-Match", "*"), ("If-Unmodified-Since", PAST)]
        {
            let reply = client.with(name, value).send(method.clone(), &target, "").await;
            let expected = match name {
                _ if !has(name) => 400,
                "If-None-Match" if has("If-Modified-Since") => 304,
                _ => 412,
            };
            assert_eq!(reply.status, expected, "{method} {target} with {name}: {}", reply.text());
            assert!(expected != 400 || reply.text().contains(name), "{target}: {}", reply.text());
        }
    }
    for request in ["DELETE delete/will?recursive=true", "POST restore/will?recursive=true&at=0"] {
        for name in ["if-match", "if-none-match", "if-unmodified-since"] {
            assert_eq!(send(&will.with(name, "*"), request).await.status, 400, "{request} {name}");
        }
    }
    let read = succeed(&will, "GET read/will").await;
    assert_eq!(
        (read.text(), read.header("etag"), read.header("x-ranch-ttl")),
        ("hay", "\"1\"", "")
    );
}

#[tokio::test]
async fn conditions_that_hold_without_an_entity_tag_are_accepted() {
    let router = Router::start().await;
    let headers = [("if-match", "*"), ("if-none-match", "\"1\""), ("if-modified-since", FUTURE)];
    for request in ["GET list", "GET select", "GET identity"] {
        succeed(&with(&router.client(WILL), &headers), request).await;
    }
}

#[tokio::test]
async fn conditions_of_writes() {
    let (router, will) = Router::with_client(WILL).await;
    let too_many = ["\"#\""; 17].join(",");
    // `#` stands for the current revision.
    let cases: &[(Headers<'_>, u16)] = &[
        (&[("if-match", "*")], 200),
        (&[("if-match", "#")], 200),
        (&[("if-match", "W/\"#\"")], 200),
        (&[("if-match", "\"#-gzip\"")], 200),
        (&[("if-match", "\"#-zstd\"")], 200),
        (&[("if-match", "W/\"#-br\"")], 200),
        (&[("if-match", "\"#\"-gzip")], 200),
        (&[("if-match", "\"other\", , \"#\",")], 200),
        (&[("if-match", "\"999\""), ("if-match", "\"#\"")], 200),
        (&[("if-match", "\"#\""), ("if-unmodified-since", PAST)], 200),
        (&[("if-modified-since", FUTURE), ("if-range", "\"999\"")], 200),
        (&[("if-match", "0")], 412),
        (&[("if-match", "\"999-gzip\"")], 412),
        (&[("if-match", "\"#-other\"")], 412),
        (&[("if-match", "\"a,#,b\"")], 412),
        (&[("if-match", "\"999\""), ("if-unmodified-since", FUTURE)], 412),
        (&[("if-none-match", "*"), ("if-none-match", "*")], 412),
        (&[("if-match", "")], 400),
        (&[("if-match", ",")], 400),
        (&[("if-match", "+#")], 400),
        (&[("if-match", "\"#")], 400),
        (&[("if-match", "#"), ("if-match", "eight")], 400),
        (&[("if-match", "*"), ("if-match", "\"999\"")], 400),
        (&[("if-match", too_many.as_str())], 400),
        (&[("if-match", "#"), ("if-none-match", "*")], 400),
        (&[("if-none-match", "")], 400),
        (&[("if-none-match", "\"#\"")], 400),
        (&[("if-none-match", "*"), ("if-none-match", "\"#\"")], 400),
        (&[("if-unmodified-since", FUTURE)], 400),
        (&[("if-unmodified-since", "yesterday")], 400),
    ];
    for (headers, status) in cases {
        let written = succeed(&will, "PUT write/a hay").await;
        let revision = written.header("x-ranch-revision");
        let client = headers.iter().fold(router.client(WILL), |client, (name, value)| {
            client.with(name, &value.replace('#', revision))
        });
        assert_eq!(send(&client, "PUT write/a oats").await.status, *status, "{headers:?}");
        send(&will, "GET read/a").await.is(200, if *status == 200 { "oats" } else { "hay" });
    }
}

#[tokio::test]
async fn a_wildcard_requires_a_scroll_and_applies_each_write_once() {
    let router = Router::start().await;
    let (will, existing) = (router.client(WILL), router.client(WILL).with("if-match", "*"));
    for request in ["PUT write/a x", "PUT files/a x", "GET insert?c=a&s=x", "DELETE delete/a"] {
        assert_eq!(send(&existing, request).await.status, 412, "{request}");
    }
    succeed(&will, "PUT write/a x").await;
    join_all((0..8).map(|_| succeed(&existing, "POST insert?c=a y"))).await;
    router.shards.fail_at(Trigger::Command, &[Fault::LostAnswer, Fault::None, Fault::LostAnswer]);
    let keyed = existing.with("idempotency-key", "k");
    let first = succeed(&keyed, "POST insert?c=a z").await;
    send(&will, "GET read/a").await.is(200, "xyyyyyyyyz");
    succeed(&existing, &format!("PUT write/a {}", "hay ".repeat(200_000))).await;
    succeed(&existing, "DELETE delete/a").await;
    let retry = succeed(&keyed, "POST insert?c=a z").await;
    assert_eq!(retry.header("x-ranch-revision"), first.header("x-ranch-revision"));
    assert_eq!(send(&will.with("idempotency-key", "k"), "POST insert?c=a z").await.status, 422);
    assert_eq!(send(&will, "GET read/a").await.status, 404);
}

#[tokio::test]
async fn conditions_of_reads() {
    let (_router, will) = Router::with_client(WILL).await;
    succeed(&will, "PUT write/a?mtime_ms=1000 hay").await;
    let read = succeed(&will, "GET read/a").await;
    let modified = read.header("last-modified");
    let cases: &[(Headers<'_>, u16)] = &[
        (&[("if-match", "*")], 200),
        (&[("if-match", "\"2\""), ("if-match", "\"1-gzip\"")], 200),
        (&[("if-match", "\"2\"")], 412),
        (&[("if-match", "")], 412),
        (&[("if-match", "\"2\""), ("if-none-match", "\"1\"")], 412),
        (&[("if-match", "\"1\""), ("if-unmodified-since", PAST)], 200),
        (&[("if-unmodified-since", modified)], 200),
        (&[("if-unmodified-since", PAST)], 412),
        (&[("if-unmodified-since", "Sunday, 06-Nov-94 08:49:37 GMT")], 412),
        (&[("if-unmodified-since", PAST), ("if-none-match", "\"1\"")], 412),
        (&[("if-none-match", "*")], 304),
        (&[("if-none-match", "1")], 304),
        (&[("if-none-match", "\"2\", W/\"1\"")], 304),
        (&[("if-none-match", "\"1-zstd\"")], 304),
        (&[("if-none-match", "one")], 200),
        (&[("if-none-match", "\"2\""), ("if-modified-since", FUTURE)], 200),
        (&[("if-none-match", "\"1\""), ("if-modified-since", PAST)], 304),
        (&[("if-modified-since", modified)], 304),
        (&[("if-modified-since", FUTURE)], 304),
        (&[("if-modified-since", PAST)], 200),
        (&[("if-modified-since", "tomorrow")], 200),
        (&[("if-modified-since", FUTURE), ("if-modified-since", FUTURE)], 200),
    ];
    for (headers, status) in cases {
        for target in ["read/a", "read/a?at=1", "files/a", "files/a?at=1"] {
            for method in ["GET", "HEAD"] {
                let reply = send(&with(&will, headers), &format!("{method} {target}")).await;
                assert_eq!(reply.status, *status, "{method} {target} {headers:?}");
            }
        }
    }
    for (tag, status) in [("\"1\"", 206), ("W/\"1\"", 200), ("\"1-gzip\"", 200), (modified, 200)] {
        let client = with(&will, &[("range", "bytes=1-"), ("if-range", tag)]);
        assert_eq!(send(&client, "GET files/a").await.status, status, "{tag}");
    }
}

#[tokio::test]
async fn a_date_does_not_hide_a_change_within_its_second() {
    let (router, will) = Router::with_client(WILL).await;
    succeed(&will, "PUT write/a hay").await;
    let modified = succeed(&will, "HEAD read/a").await.header("last-modified").to_owned();
    succeed(&will, "PUT write/a oats").await;
    assert_eq!(succeed(&will, "HEAD read/a").await.header("last-modified"), modified);
    send(&will.with("if-modified-since", &modified), "GET read/a").await.is(200, "oats");
    let resumed = will.with("if-unmodified-since", &modified).with("range", "bytes=1-");
    assert_eq!(send(&resumed, "GET files/a").await.status, 412);
    router.shards.state.lock().advance_clock(2_000);
    succeed(&will, "PUT write/a corn").await;
    let read = succeed(&will, "GET read/a").await;
    let known = will.with("if-modified-since", read.header("last-modified"));
    send(&known, "GET read/a").await.is(304, "");
}

#[tokio::test]
async fn a_condition_holds_for_the_text_that_is_sent() {
    let (router, will) = Router::with_client(WILL).await;
    let written = succeed(&will, &format!("PUT write/a {}", "hay ".repeat(600_000))).await;
    router.shards.fail_at(Trigger::Part, &[Fault::Replace("oats")]);
    let client = will.with("if-match", written.header("x-ranch-revision"));
    assert_eq!(send(&client, "GET read/a").await.status, 412);
}

#[tokio::test]
async fn files_of_the_explorer_have_preconditions() {
    let (_router, browser) = Router::with_client("").await;
    let file = browser.get("/main.js").await;
    let compressed = format!("{}-gzip\"", file.header("etag").trim_end_matches('"'));
    for (name, value, status) in [
        ("if-none-match", compressed.as_str(), 304),
        ("if-none-match", "*", 304),
        ("if-match", compressed.as_str(), 200),
        ("if-match", "\"other\"", 412),
    ] {
        assert_eq!(
            browser.with(name, value).get("/main.js").await.status,
            status,
            "{name} {value}"
        );
    }
}
