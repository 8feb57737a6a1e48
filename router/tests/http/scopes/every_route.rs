//! Every route and every MCP tool, used by a key with a scope.
//!
//! Two tenants have the same scrolls in the scope and different ones outside it. Each request must
//! get the same response from both, so no response depends on anything outside the scope. A new
//! route or tool fails these tests until it has requests here.

use std::collections::BTreeSet;

use http::Method;
use serde_json::{Value, json};

use super::{add_key, each, scope};
use crate::mcp::ask;
use crate::support::client::Reply;
use crate::support::{Client, Router, WILL, send, succeed};

/// The changes before the test: for both tenants, or one for each. Both use the same revisions.
const HISTORY: &[[&str; 2]] = &[
    both("PUT write/agents/anna/a hay one"),
    ["PUT write/agents/bob/plan hush hay hay", UNRELATED],
    ["PUT write/agents/annabel/a hush hay", UNRELATED],
    ["PUT write/agents/anna hush", UNRELATED],
    both("PUT write/agents/anna/b hay and oats"),
    both("PUT write/agents/anna/gone hay"),
    ["PUT write/agents/bob/gone hush oats", UNRELATED],
    ["PUT write/agents/anna/a?p=farm hush hay", UNRELATED],
    both("PUT write/shared/rules hay is for horses"),
    both("PUT write/shared/rules?p=farm more hay"),
    ["PUT write/zebra/a?p=farm hush oats", UNRELATED],
    ["PUT write/1.1.1/1.1.1/1.1.1 hush hay", UNRELATED],
    both("PUT write/2.1.1/1.1.1/1.1.1 hay by number"),
    ["PUT write/3.1.1/1.1.1/1.1.1 hush", UNRELATED],
    ["PUT write/a/b?p=vault hush hay", UNRELATED],
    ["PUT write/a/b?p=emptied hush", UNRELATED],
    ["DELETE delete/a/b?p=emptied", UNRELATED],
    both("PUT write/monday?p=diary hay day"),
    both("DELETE delete/agents/anna/gone"),
    ["DELETE delete/agents/bob/gone", UNRELATED],
    ["PUT write/hush/origin hush", UNRELATED],
    ["PUT write/hush/origin a gift", "PUT write/elsewhere/origin a gift"],
    [
        "POST move?from=hush/origin&to=agents/anna/gift",
        "POST move?from=elsewhere/origin&to=agents/anna/gift",
    ],
    ["PUT write/zebra/last hush hay", UNRELATED],
];
const UNRELATED: &str = "PUT write/a?p=aaa nothing";

const fn both(request: &str) -> [&str; 2] {
    [request; 2]
}

/// Requests, each with its status and a part of its response.
const REQUESTS: &[(&str, u16, &str)] = &[
    ("GET version", 200, "."),
    ("GET routers?current=true", 200, "\"members\":[]"),
    ("GET key-proof?tenant=will&hint=0", 200, "\"proof\":\"\""),
    ("GET openapi.json", 200, "openapi"),
    ("POST markdown # a", 200, "a"),
    ("GET backlinks?c=agents/anna/a", 200, r#""results":[]"#),
    ("GET backlinks?c=agents/bob/plan", 403, "scope"),
    ("GET permissions?c=agents/bob/plan", 200, "false"),
    ("POST move?from=agents/anna/a&to=agents/anna/z&update_links=true&dry_run=true", 200, "links"),
    ("POST where hay", 200, "Calculated"),
    ("GET load?p=vault", 200, "Loaded"),
    // Single scrolls.
    ("GET select?c=agents/anna/a", 200, "hay one"),
    ("GET select?c=agents/bob/plan", 403, "scope"),
    ("GET select?c=agents/bob/plan&at=2", 403, "scope"),
    ("GET select", 403, "scope"),
    ("GET read/shared/rules?p=farm", 200, "more hay"),
    ("GET read/agents/anna/a?p=farm", 403, "scope"),
    ("GET read/agents/anna", 403, "scope"),
    ("GET read/agents/annabel/a?consistency=stale", 403, "scope"),
    ("GET read/1.1/agents.bob.plan/1.1.1", 403, "scope"),
    ("GET read/1.1;agents.bob.plan;1.1.1", 403, "scope"),
    ("GET read/agents/anna/%2E%2E/bob/plan", 400, "malformed"),
    ("GET read/agents/bob/gone?at=7", 403, "scope"),
    ("GET read/agents/anna/gift?at=22", 404, ""),
    ("GET files/agents/anna/a", 200, "hay one"),
    ("GET files/agents/bob/plan", 403, "scope"),
    ("GET files/agents/bob/gone?at=7", 403, "scope"),
    ("PUT files/agents/bob/plan?media_type=a/b x", 403, "scope"),
    ("GET parts/agents/anna/a", 200, "digest"),
    ("GET parts/agents/bob/plan", 403, "scope"),
    ("GET parts/agents/bob/gone?at=7", 403, "scope"),
    ("GET parts/agents/anna/gift?at=22", 404, ""),
    ("GET usage", 200, r#""storage":null"#),
    // Uploads.
    ("PUT uploads/agents/anna/u?upload=u&size=12 hush hay hay", 200, r#""end":12"#),
    ("PUT uploads/agents/bob/plan?upload=u&size=1", 403, "scope"),
    ("PUT uploads/shared/rules?upload=u&size=1", 403, "scope"),
    (
        "PUT uploads/monday?p=diary&upload=v&size=3&from_p=index&\
         from=shared/rules&from_revision=9&length=3",
        200,
        "3",
    ),
    (
        "PUT uploads/agents/anna/u?upload=w&size=1&from=zebra/last&from_revision=25&length=1",
        403,
        "",
    ),
    (
        "PUT uploads/agents/anna/u?upload=w&size=1&from=agents/anna/gift&\
         from_revision=21&length=1",
        404,
        "",
    ),
    ("GET uploads/agents/anna/u?upload=u", 200, r#""end":12"#),
    ("GET uploads/agents/bob/plan?upload=u", 403, "scope"),
    ("PUT files/agents/bob/plan?upload=u", 403, "scope"),
    ("DELETE uploads/agents/bob/plan?upload=u", 403, "scope"),
    ("DELETE uploads/agents/anna/u?upload=u", 200, "Abandoned"),
    // Histories and batches.
    ("GET history/agents/anna/gift", 200, "move"),
    ("GET history/agents/bob/plan", 403, "scope"),
    ("GET fetch?c=agents/anna/a", 200, "hay one"),
    ("GET fetch?c=agents/bob/plan", 403, "scope"),
    (r#"POST fetch [{"coordinate":"shared/rules"}]"#, 200, "horses"),
    (r#"POST fetch [{"coordinate":"shared/rules"},{"coordinate":"zebra/last"}]"#, 403, "scope"),
    (r#"POST batch {"ops":[{"op":"read","c":"agents/anna/b"}]}"#, 200, "oats"),
    (r#"POST batch {"ops":[{"op":"read","c":"agents/bob/plan","if_rev":0}]}"#, 403, "scope"),
    (r#"POST batch?at=7 {"ops":[{"op":"read","c":"agents/bob/gone"}]}"#, 403, "scope"),
    // Lists, counts and checksums.
    ("GET identity", 200, "\"may_write\":true"),
    ("GET authors", 200, "\"key_label\":\"Anna\"}]"),
    ("GET phexts", 200, "diary\nfarm\nindex\n"),
    ("GET phexts?long=true", 200, "farm\t1\t8\t"),
    ("GET phexts?limit=3&long=true&at=16", 200, "farm\t1\t8\t"),
    ("GET list", 200, "agents/anna/b\nagents/anna/gift\nshared/rules\n"),
    ("GET list?limit=5", 200, "shared/rules"),
    ("GET list?p=farm&limit=1", 200, "shared/rules"),
    ("GET list?p=vault", 200, ""),
    ("GET list?group=3", 200, "shared/"),
    ("GET list?group=3&limit=3", 200, "shared/"),
    ("GET list?at=16&limit=5&long=true", 200, "agents/anna/gone"),
    ("GET list?at=16&group=3", 200, "shared/"),
    ("GET list?deleted=true", 200, "agents/anna/gone"),
    ("GET list/agents/?group=3", 200, "agents/anna/"),
    ("GET list/agents/bob/", 200, ""),
    ("GET list/**/a", 200, "agents/anna/a"),
    ("GET toc", 200, "hay one"),
    ("GET toc?mode=summary", 200, r#""scrolls":1"#),
    ("GET toc?mode=children", 200, "[2]"),
    ("GET toc?mode=scrolls", 200, "2.1.1"),
    ("GET toc?mode=matches&at=1.1.1", 200, "2.1.1"),
    ("GET status", 200, "Scrolls: 5"),
    ("GET status?p=vault", 200, "Scrolls: 0"),
    ("GET get", 200, "hay by number"),
    ("GET get?at=16", 200, "hay by number"),
    ("GET checksum", 200, ""),
    ("GET checksum?p=vault", 200, ""),
    ("GET json-export", 200, "a gift"),
    ("GET json-export?at=16", 200, "agents/anna/gone"),
    ("GET seed", 200, r#""scrolls":5"#),
    ("GET delta", 200, "hay by number"),
    ("POST delta 3.1.1/1.1.1/1.1.1: 00", 200, "hay by number"),
    ("GET query?from=1.1.1/1.1.1/1.1.1&to=9.1.1/1.1.1/1.1.1", 200, "hay by number"),
    ("POST query 3.1.1/1.1.1/1.1.1", 403, "scope"),
    ("GET diff?at=1&p=*", 200, "monday"),
    ("GET diff?at=1&limit=1", 200, "next"),
    ("GET diff?at=1&p=farm&limit=1", 200, r#""next":null"#),
    ("GET diff/agents/?at=16", 200, "agents/anna/gone"),
    // Searches with their scores and cursors, and changes.
    ("GET search?q=hay", 200, "monday"),
    ("GET search?q=hay&limit=1", 200, "next"),
    ("GET search?q=hay&order=coordinate&limit=6", 200, "next"),
    ("GET search?q=hay&order=newest&limit=2", 200, "monday"),
    ("GET search?q=hus*", 200, r#""results":[]"#),
    ("GET search?re=h.s", 200, "results"),
    ("GET search?q=hay&in=agents/bob/", 200, r#""results":[]"#),
    ("GET search?q=oats+or+horsse+or+husk&match=any", 200, "oats"),
    ("POST search?match=auto which plan has hay", 200, "hay"),
    ("GET watch?from=0&wait=0&texts=true", 200, "a gift"),
    ("GET watch?from=1&wait=0&texts=true&every=true", 200, "agents/anna/gone"),
    ("GET watch?from=1&wait=0&p=vault", 200, r#""changes":[]"#),
    // Writes.
    ("PUT write/agents/anna/c x", 200, "Updated"),
    ("PUT write/agents/bob/plan x", 403, "scope"),
    ("POST write/tuesday?p=diary x", 200, "Updated"),
    ("POST write/shared/rules x", 403, "scope"),
    ("GET insert?c=agents/bob/plan&s=x", 403, "scope"),
    ("POST insert?c=agents/anna/c x", 200, "Inserted"),
    ("GET update?c=shared/new&s=x", 403, "scope"),
    ("POST update?c=2.2.1/1.1.1/1.1.1 x", 403, "scope"),
    ("GET delete?c=agents/bob/plan", 403, "scope"),
    ("POST delete?c=shared/rules", 403, "scope"),
    ("DELETE delete?c=agents/anna/c", 200, "Removed 2 bytes"),
    ("DELETE delete/agents/bob/plan", 403, "scope"),
    ("POST touch/agents/anna/a?ttl_s=0", 200, ""),
    ("POST touch/agents/bob/plan?ttl_s=1", 403, "scope"),
    ("POST touch/shared/rules?ttl_s=1", 403, "scope"),
    (r#"POST batch {"ops":[{"op":"touch","c":"shared/rules","ttl_s":1}]}"#, 403, "scope"),
    ("POST restore/agents/anna/gone?at=6", 200, "Restored"),
    ("POST restore/agents/bob/gone?at=7", 403, "scope"),
    ("POST restore/shared/rules?at=9", 403, "scope"),
    ("DELETE history/agents/anna/gift", 200, r#""kept":[]"#),
    ("DELETE history/agents/bob/gone", 403, "scope"),
    ("DELETE history/shared/rules", 403, "scope"),
    // Many scrolls.
    ("POST copy?from=shared/&to=agents/anna/copy/", 200, r#""created":1"#),
    ("POST copy?from=agents/&to=all/&to_p=diary&dry_run=true", 200, "all/anna/a"),
    ("POST copy?from=agents/bob/&to=agents/anna/bob/", 403, "scope"),
    ("POST copy?from=agents/anna/a&to=agents/bob/plan", 403, "scope"),
    ("POST copy?from=agents/anna/a&to=agents/anna&overwrite=true", 400, "itself"),
    ("POST copy?p=vault&to_p=diary", 404, ""),
    ("POST move?from=agents/anna/b&to=agents/anna/d", 200, r#""scrolls":1"#),
    ("POST move?from=shared/rules&to=agents/anna/rules", 403, "scope"),
    (r#"POST moves {"moves":[{"from":"agents/anna/d","to":"agents/anna/e"}]}"#, 200, ""),
    (r#"POST moves {"moves":[{"from":"agents/anna/e","to":"agents/anna/d"}]}"#, 200, ""),
    (r#"POST moves {"moves":[{"from":"agents/anna/d","to":"agents/bob/plan"}]}"#, 403, "scope"),
    (r#"POST moves {"moves":[{"from":"agents/bob/none","to":"agents/anna/e"}]}"#, 403, "scope"),
    (r#"POST moves {"moves":[{"from":"shared/rules","to":"agents/anna/e"}]}"#, 403, "scope"),
    ("POST move?from=agents/anna/&to=shared/anna/", 403, "scope"),
    ("POST move?from=agents/anna/&to=agents/annabel/&dry_run=true", 403, "scope"),
    ("POST move?from=/&to=/&to_p=diary", 403, "scope"),
    ("DELETE delete/agents/bob/?recursive=true", 403, "scope"),
    ("DELETE delete/shared/?recursive=true", 403, "scope"),
    ("DELETE delete/*?recursive=true", 403, "scope"),
    ("DELETE delete/agents/?recursive=true&dry_run=true", 200, r#""deleted":5"#),
    ("DELETE delete/agents/?recursive=true", 200, r#""deleted":5"#),
    ("POST restore/agents/bob/?recursive=true&at=1", 403, "scope"),
    ("POST restore/*?recursive=true&at=1&p=*", 403, "scope"),
    ("POST restore/*?recursive=true&at=16&p=*", 200, r#""created":3"#),
    ("GET keys", 200, r#""keys":[]"#),
    (r#"POST keys {"label":"more"}"#, 403, "may not create keys"),
    ("DELETE keys/k-01", 404, "no-key"),
    ("GET operations", 200, r#""operations":[]"#),
    ("GET operations/0123456789abcdef0123456789abcdef", 404, "no-operation"),
    ("DELETE operations/0123456789abcdef0123456789abcdef", 404, "no-operation"),
];

/// Calls of tools, each with a part of its result.
const TOOL_CALLS: &[(&str, &str, &str)] = &[
    ("list_phexts", "{}", "diary"),
    ("phext_toc", "{}", "hay one"),
    ("phext_toc", r#"{"phext":"vault"}"#, ""),
    ("phext_toc", r#"{"phext":"farm","limit":1}"#, "more hay"),
    ("read_scroll", r#"{"coordinate":"shared/rules"}"#, "horses"),
    ("read_scroll", r#"{"coordinate":"agents/bob/plan"}"#, "agents/anna/"),
    ("read_scroll", r#"{"coordinate":"agents/bob/gone","revision":7}"#, "scope"),
    ("search_scrolls", r#"{"query":"hay","limit":2}"#, "hay"),
    ("search_scrolls", r#"{"query":"which plan has oats?"}"#, "oats"),
    ("scroll_history", r#"{"coordinate":"agents/anna/gift"}"#, "move"),
    ("scroll_history", r#"{"coordinate":"agents/bob/plan"}"#, "scope"),
    ("recent_changes", "{}", "monday"),
    ("recent_changes", r#"{"after":"1"}"#, "agents/anna/gone"),
    ("write_scroll", r#"{"coordinate":"agents/anna/c","text":"x"}"#, "revision"),
    ("write_scroll", r#"{"coordinate":"agents/bob/plan","text":"x","if_revision":0}"#, "scope"),
    ("append_scroll", r#"{"coordinate":"agents/anna/c","text":"x"}"#, "revision"),
    ("append_scroll", r#"{"coordinate":"shared/rules","text":"x"}"#, "scope"),
    ("edit_scroll", r#"{"coordinate":"agents/anna/a","old_text":"one","new_text":"1"}"#, "revi"),
    ("edit_scroll", r#"{"coordinate":"shared/rules","old_text":"hay","new_text":"x"}"#, "scope"),
    ("edit_scroll", r#"{"coordinate":"zebra/last","old_text":"hay","new_text":"x"}"#, "scope"),
    ("move_scrolls", r#"{"from":"agents/anna/c","to":"agents/anna/d"}"#, "undo_at"),
    ("move_scrolls", r#"{"from":"agents/bob/","to":"agents/anna/bob/","copy":true}"#, "scope"),
    ("move_scrolls", r#"{"from":"agents/anna/a","to":"agents/bob/plan"}"#, "scope"),
    ("delete_scrolls", r#"{"pattern":"agents/bob/"}"#, "scope"),
    ("delete_scrolls", r#"{"pattern":"agents/"}"#, "undo_at"),
    ("restore_scrolls", r#"{"pattern":"zebra/","at":"1"}"#, "scope"),
    ("restore_scrolls", r#"{"pattern":"agents/","at":"16","dry_run":true}"#, "agents/anna/gone"),
];

/// A tenant after [`HISTORY`].
struct Tenant {
    router: Router,
    anna: Client,
    revision: u64,
}

impl Tenant {
    async fn both() -> [Self; 2] {
        [Self::new(0).await, Self::new(1).await]
    }

    async fn new(variant: usize) -> Self {
        let router = Router::start().await;
        let (will, (anna, _)) = (router.client(WILL), add_key(&router, scope()).await);
        for requests in HISTORY {
            succeed(&will, requests[variant]).await;
        }
        let revision = succeed(&will, "GET watch?wait=0").await.json()["revision"].as_u64();
        Self { router, anna, revision: revision.unwrap() }
    }

    /// Checks that the test has changed scrolls, but only those that the scope lets it write.
    async fn check_changes(&self) {
        let request = format!("GET watch?wait=0&every=true&from={}", self.revision);
        let changes = succeed(&self.router.client(WILL), &request).await.json();
        let changes = changes["changes"].as_array().unwrap();
        assert!(!changes.is_empty());
        for change in changes {
            let is_own = change["coordinate"].as_str().unwrap().starts_with("agents/anna/");
            assert!(change["p"] == "diary" || (change["p"] == "index" && is_own), "{change}");
        }
    }
}

/// A response without times and ids, which differ anyway.
fn comparable(reply: &Reply) -> String {
    const VARYING: [&str; 5] =
        ["date", "last-modified", "x-request-id", "x-ranch-applied", "content-length"];
    let headers = reply.headers.iter().filter(|(name, _)| !VARYING.contains(&name.as_str()));
    let mut body = reply.text().to_owned();
    // Times look like 2026-01-02T03:04:05.678Z.
    let is_time = |time: &[u8]| (time[4], time[10], time[13], time[23]) == (b'-', b'T', b':', b'Z');
    while let Some(at) = body.as_bytes().windows(24).position(is_time) {
        body.replace_range(at..at + 24, "TIME");
    }
    let lines: Vec<_> = body.lines().filter(|line| !line.starts_with("Connection ID")).collect();
    format!("{} {:?} {}", reply.status, headers.collect::<Vec<_>>(), lines.join("\n"))
}

/// What is wrong with the responses of both tenants to one request.
fn fault(request: &str, replies: &[Reply; 2], status: u16, part: &str) -> Option<String> {
    let [one, other] = replies.each_ref().map(comparable);
    if one != other || replies[0].text().contains("hush") {
        return Some(format!("{request} depends on scrolls outside the scope:\n{one}\n{other}"));
    }
    let is_expected = replies[0].status == status && replies[0].text().contains(part);
    (!is_expected).then(|| format!("{request}: expected {status} with {part:?}, found {one}"))
}

/// The method, the verb, and whether an argument follows it.
fn route<'a>(method: &str, path: &'a str) -> (String, &'a str, bool) {
    let path = path.split('?').next().unwrap();
    (method.to_uppercase(), path.split('/').next().unwrap(), path.contains('/'))
}

#[tokio::test]
async fn every_route_has_a_rule() {
    let router = Router::start().await;
    let (anna, _) = add_key(&router, scope()).await;
    let tested = REQUESTS.iter().map(|(request, ..)| {
        let mut words = request.split(' ');
        route(words.next().unwrap(), words.next().unwrap())
    });
    let tested: BTreeSet<_> = tested.collect();
    let description = succeed(&anna, "GET openapi.json").await.json();
    let mut without_rule = Vec::new();
    for (template, operations) in description["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let Some(path) = template.strip_prefix("/api/v2/") else {
                assert_eq!(operation["security"], json!([{}]), "{template} needs no key");
                continue;
            };
            if path.starts_with("admin/") || ["metrics", "reload"].contains(&path) {
                let path = template.replace("{id}", "will").replace(['{', '}'], "");
                let method: Method = method.to_uppercase().parse().unwrap();
                assert_eq!(anna.send(method, &path, "").await.status, 403, "{path}");
            } else if !tested.contains(&route(method, path)) {
                without_rule.push(format!("{method} {path}"));
            }
        }
    }
    assert!(without_rule.is_empty(), "add requests to REQUESTS for {without_rule:?}");
}

#[tokio::test]
async fn no_response_depends_on_scrolls_outside_the_scope() {
    let mut faults = Vec::new();
    for accept in ["text/plain", "application/json"] {
        let tenants = Tenant::both().await;
        let [one, other] = tenants.each_ref().map(|tenant| tenant.anna.with("accept", accept));
        for &(request, status, part) in REQUESTS {
            let replies = [send(&one, request).await, send(&other, request).await];
            let part = if accept == "text/plain" { part } else { "" };
            faults.extend(fault(request, &replies, status, part));
        }
        tenants[0].check_changes().await;
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n\n"));
}

/// Otherwise the comparison of responses would prove nothing.
#[tokio::test]
async fn the_tenants_differ_for_a_key_without_a_scope() {
    let [one, other] = Tenant::both().await;
    assert_eq!(one.revision, other.revision);
    for request in ["GET phexts", "GET list", "GET checksum", "GET search?q=hay&in=shared/"] {
        let first = succeed(&one.router.client(WILL), request).await;
        let second = succeed(&other.router.client(WILL), request).await;
        // Scores depend only on the scrolls that match the pattern.
        assert_eq!(comparable(&first) == comparable(&second), request.contains("in="), "{request}");
    }
}

#[tokio::test]
async fn every_tool_has_a_rule_and_no_result_depends_on_scrolls_outside_the_scope() {
    let [one, other] = Tenant::both().await;
    let tools = ask(&one.router.client(WILL), "tools/list", json!({})).await.json();
    for name in each(&tools["result"]["tools"], "name").as_array().unwrap() {
        assert!(TOOL_CALLS.iter().any(|(tool, ..)| name == tool), "add {name} to TOOL_CALLS");
    }
    let resources = [
        ("resources/list", json!({}), "shared/rules"),
        ("resources/read", json!({"uri": "ranch://index/"}), "hay one"),
        ("resources/read", json!({"uri": "ranch://vault/"}), ""),
        ("resources/read", json!({"uri": "ranch://index/shared/rules"}), "horses"),
        ("resources/read", json!({"uri": "ranch://index/agents/bob/plan"}), "scope"),
    ];
    let calls = TOOL_CALLS.iter().map(|&(name, arguments, part)| {
        let arguments: Value = serde_json::from_str(arguments).unwrap();
        ("tools/call", json!({"name": name, "arguments": arguments}), part)
    });
    let mut faults = Vec::new();
    for (method, params, part) in resources.into_iter().chain(calls) {
        let reply_to = |client| ask(client, method, params.clone());
        let replies = [reply_to(&one.anna).await, reply_to(&other.anna).await];
        faults.extend(fault(&format!("{method} {params}"), &replies, 200, part));
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n\n"));
    one.check_changes().await;
}
