//! The files of the web explorer need no key, and `/` is a page only for browsers.

use crate::support::{Router, WILL};

const BROWSER: &str = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";

#[tokio::test]
async fn browsers_get_the_page_without_a_key() {
    let router = Router::start().await;
    let browser = router.client("").with("accept", BROWSER);
    let page = browser.get("/").await.with_status(200);
    assert!(page.text().contains("<script type=\"module\" src=\"main.js\">"));
    for (name, value) in [
        ("content-type", "text/html; charset=utf-8"),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("cache-control", "no-cache"),
        ("vary", "Accept"),
    ] {
        assert_eq!(page.header(name), value, "{name}");
    }
    assert!(page.header("content-security-policy").contains("script-src 'self';"));
    for (name, content_type) in [
        ("main.js", "text/javascript; charset=utf-8"),
        ("style.css", "text/css; charset=utf-8"),
        ("icon.svg", "image/svg+xml"),
    ] {
        let file = router.client("").get(&format!("/{name}")).await;
        assert_eq!((file.status.as_u16(), file.header("content-type")), (200, content_type));
    }
    let known = browser.with("if-none-match", page.header("etag")).get("/").await;
    known.is(304, "");
    assert_eq!(known.header("etag"), page.header("etag"));
}

#[tokio::test]
async fn other_clients_get_the_usual_errors() {
    let router = Router::start().await;
    router.client("").get("/").await.is(401, "Unauthorized");
    router.client(WILL).with("accept", "*/*").get("/").await.is(404, "Not Found");
    router.client("").with("accept", BROWSER).post("/", "x").await.is(401, "Unauthorized");
    router.client("").with("accept", BROWSER).get("/other.js").await.is(401, "Unauthorized");
}
