//! OAuth as clients use it: discovery, registration, consent, tokens, and the end of a grant.

use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use http_body_util::BodyExt;
use ranch_config::Config;
use ranch_http_client::percent_encode;
use ranch_proto::Shards as _;
use ranch_proto::grant::{GRACE_MS, RENEWAL_BURST};
use ranch_proto::schema::record::Entity;
use ranch_proto::versions::SERVED_MIN;
use ranch_router::Options;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::child_keys;
use crate::revocation::open_idle_mcp_stream;
use crate::support::client::Reply;
use crate::support::{ADMIN, Client, GONE, READER, Router, WILL, new_shards};

const URL: &str = "https://ranch.example.org";
const CALLBACK: &str = "https://wiki.example.org/callback";
/// The example of RFC 7636.
const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
const CHALLENGE: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";
const KEYS: &str = "/api/v2/admin/tenants/will/keys";

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn options(settings: &str) -> Options {
    let clients = format!("clients = {{ wiki = ['{CALLBACK}'], other = ['{CALLBACK}'] }}");
    let oauth = Config::parse(&format!("[oauth]\n{settings}\n{clients}")).unwrap().oauth;
    Options { oauth, ..Router::options() }
}

pub fn with_oauth() -> Options {
    options(&format!("url = '{URL}'"))
}

async fn start() -> Router {
    Router::with(with_oauth()).await
}

/// Encodes `defaults`, of which `changes` replace those with the same name.
fn encode(defaults: Pairs<'_>, changes: Pairs<'_>) -> String {
    let kept = defaults.iter().filter(|(name, _)| changes.iter().all(|(other, _)| other != name));
    let pairs =
        kept.chain(changes).map(|(name, value)| format!("{name}={}", percent_encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// The path of the consent page.
fn page(changes: Pairs<'_>) -> String {
    let defaults = [
        ("response_type", "code"),
        ("client_id", "wiki"),
        ("redirect_uri", CALLBACK),
        ("code_challenge", CHALLENGE),
        ("code_challenge_method", "S256"),
        ("resource", "https://RANCH.example.org/mcp"),
        ("state", "a&b c"),
    ];
    format!("/oauth/authorize?{}", encode(&defaults, changes))
}

async fn consent(router: &Router, page: &str, changes: Pairs<'_>) -> Reply {
    router.client("").post(page, encode(&[("key", WILL), ("access", "write")], changes)).await
}

fn code_of(reply: &Reply) -> String {
    assert_eq!(reply.status, 303, "{}", reply.text());
    reply
        .header("location")
        .split(['=', '&'])
        .skip_while(|it| !it.ends_with("code"))
        .nth(1)
        .unwrap()
        .to_owned()
}

async fn redeem(router: &Router, code: &str, changes: Pairs<'_>) -> Reply {
    let defaults = [
        ("grant_type", "authorization_code"),
        ("client_id", "wiki"),
        ("code", code),
        ("code_verifier", VERIFIER),
        ("redirect_uri", CALLBACK),
    ];
    router.client("").post("/oauth/token", encode(&defaults, changes)).await
}

pub async fn sign_in(router: &Router, answers: Pairs<'_>) -> Value {
    let reply = redeem(router, &code_of(&consent(router, &page(&[]), answers).await), &[])
        .await
        .with_status(200);
    reply.json()
}

fn text<'a>(json: &'a Value, name: &str) -> &'a str {
    json[name].as_str().unwrap()
}

async fn refresh(router: &Router, tokens: &Value, changes: Pairs<'_>) -> Reply {
    let token = text(tokens, "refresh_token");
    let defaults =
        [("grant_type", "refresh_token"), ("client_id", "wiki"), ("refresh_token", token)];
    router.client("").post("/oauth/token", encode(&defaults, changes)).await
}

/// Has the effect of waiting for the end of all grace periods.
fn end_grace(router: &Router) {
    let mut directory = router.shards.directory().write();
    for mut record in directory.records().collect::<Vec<_>>() {
        if let Some(Entity::Grant(key)) = &mut record.entity
            && let Some(grace) = key.grant.as_mut().and_then(|grant| grant.grace.as_mut())
        {
            grace.until_ms -= GRACE_MS;
            directory.apply(record);
        }
    }
}

#[track_caller]
fn assert_error(reply: &Reply, code: &str) {
    assert_eq!((reply.status.as_u16(), &reply.json()["error"]), (400, &json!(code)));
}

pub async fn ping(client: &Client) -> Reply {
    client.post("/mcp", r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#).await
}

async fn status_with(router: &Router, tokens: &Value) -> u16 {
    ping(&router.client(text(tokens, "access_token"))).await.status.as_u16()
}

async fn may_write(router: &Router, tokens: &Value, phext: &str, path: &str) -> bool {
    let arguments = json!({"phext": phext, "coordinate": path, "text": "hay"});
    let params = json!({"name": "write_scroll", "arguments": arguments});
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    let reply = router.client(text(tokens, "access_token")).post("/mcp", call.to_string()).await;
    reply.json()["result"]["isError"] == false
}

async fn register(router: &Router, metadata: Value) -> Reply {
    router.client("").post("/oauth/register", metadata.to_string()).await
}

async fn grants(router: &Router) -> Vec<Value> {
    let keys = router.client(ADMIN).get(KEYS).await.json()["keys"].as_array().unwrap().clone();
    let is_grant = |key: &Value| key["label"].as_str().is_some_and(|it| it.starts_with("OAuth"));
    keys.into_iter().filter(is_grant).collect()
}

#[tokio::test]
async fn nothing_changes_while_oauth_is_off() {
    let on = start().await;
    let tokens = sign_in(&on, &[]).await;
    let off = Router::over(on.shards.clone(), Router::options()).await;
    assert_eq!(ping(&off.client("")).await.header("www-authenticate"), "Bearer");
    assert_eq!(status_with(&off, &tokens).await, 401);
    assert_eq!(off.client("").get("/.well-known/oauth-authorization-server").await.status, 404);
    off.client("").get(&page(&[])).await.is(401, "Unauthorized");
    off.client(WILL).post("/oauth/token", "").await.is(404, "Not Found");
}

#[tokio::test]
async fn a_client_finds_the_server_through_a_401() {
    let router = start().await;
    let path = "/.well-known/oauth-protected-resource/mcp";
    let rest = format!(r#"resource_metadata="{URL}{path}", scope="read write""#);
    assert_eq!(ping(&router.client("")).await.header("www-authenticate"), format!("Bearer {rest}"));
    let wrong = ping(&router.client("pmb-access~AA.AA")).await;
    assert_eq!(
        wrong.header("www-authenticate"),
        format!(r#"Bearer error="invalid_token", {rest}"#)
    );
    assert_eq!(ping(&router.client(WILL)).await.status, 200);
    let client = router.client("");
    assert_eq!(client.get("/api/v2/status").await.header("www-authenticate"), "Bearer");
    let resource = client.get(path).await.json();
    assert_eq!(resource["resource"], format!("{URL}/mcp"));
    assert_eq!(resource["authorization_servers"], json!([URL]));
    let server = client.get("/.well-known/oauth-authorization-server").await;
    assert_eq!(server.header("access-control-allow-origin"), "*");
    assert_eq!(server.json()["issuer"], URL);
    assert_eq!(server.json()["client_id_metadata_document_supported"], false);
}

#[tokio::test]
async fn each_step_may_reach_another_router() {
    let (shards, mut routers) = (new_shards(), Vec::new());
    for _ in 0..4 {
        routers.push(Router::over(shards.clone(), options(&format!("url = '{URL}/'"))).await);
    }
    let metadata = json!({"client_name": "Notes", "redirect_uris": [CALLBACK]});
    let client = register(&routers[0], metadata).await.json();
    let id = [("client_id", text(&client, "client_id"))];
    let answer = consent(&routers[1], &page(&id), &[("phext", "p"), ("folder", "notes/")]).await;
    let code = code_of(&answer);
    let state_and_issuer = "state=a%26b%20c&iss=https%3A%2F%2Franch.example.org";
    assert_eq!(answer.header("location"), format!("{CALLBACK}?code={code}&{state_and_issuer}"));
    let issued = redeem(&routers[2], &code, &id).await;
    assert_eq!(issued.header("cache-control"), "no-store");
    let tokens = issued.json();
    assert_eq!(tokens["scope"], "read write");
    for (phext, path, expected) in
        [("p", "notes/a", true), ("p", "a", false), ("q", "notes/a", false)]
    {
        assert_eq!(may_write(&routers[3], &tokens, phext, path).await, expected, "{phext} {path}");
    }
    let grant = &grants(&routers[0]).await[0];
    assert_eq!(grant["label"], "OAuth by k-01 for wiki.example.org Notes");
    assert_eq!(grant["scope"], json!([{"p": "p", "in": "./notes/"}]));
}

#[tokio::test]
async fn a_router_whose_directory_is_behind_does_not_reject_new_tokens() {
    let first = start().await;
    let tokens = sign_in(&first, &[]).await;
    let behind = start().await;
    assert_eq!(status_with(&behind, &tokens).await, 503);
    *behind.shards.directory().write() = first.shards.directory().read().clone();
    assert_eq!(status_with(&behind, &tokens).await, 200);
}

#[tokio::test]
async fn a_token_waits_for_the_upgrade_of_an_old_cluster() {
    let router = start().await;
    let tokens = sign_in(&router, &[]).await;
    router.set_version(SERVED_MIN - 1);
    assert_eq!(status_with(&router, &tokens).await, 503);
    router.set_version(SERVED_MIN);
    assert_eq!(status_with(&router, &tokens).await, 200);
}

#[tokio::test]
async fn a_token_works_only_at_its_resource() {
    let router = start().await;
    let tokens = sign_in(&router, &[]).await;
    let access = text(&tokens, "access_token");
    for path in ["/api/v2/select", "/api/v2/openapi.json", KEYS] {
        router.client(access).get(path).await.is(401, "Unauthorized");
    }
    let refresh_token = text(&tokens, "refresh_token");
    for wrong in [refresh_token, &refresh_token.replace("pmb-refresh", "pmb-access")] {
        assert_eq!(ping(&router.client(wrong)).await.status, 401);
    }
    assert_eq!(consent(&router, &page(&[]), &[("key", access)]).await.status, 400);
    let other = Router::over(router.shards.clone(), options("url = 'https://b.example.org'")).await;
    assert_eq!(status_with(&other, &tokens).await, 401);
    assert_error(&refresh(&other, &tokens, &[]).await, "invalid_grant");
    let resource = [("resource", "https://b.example.org/mcp")];
    assert_error(&refresh(&router, &tokens, &resource).await, "invalid_target");
    assert_eq!(status_with(&router, &tokens).await, 200);
}

#[tokio::test]
async fn a_token_creates_no_keys_and_ends_with_any_ancestor() {
    let router = start().await;
    let will = router.client(WILL);
    let (_, laptop) = child_keys::create(&router, &will, json!({"label": "laptop"})).await;
    let (own, below) = (sign_in(&router, &[]).await, [("key", text(&laptop, "api_key"))]);
    let of_laptop = sign_in(&router, &below).await;
    let token = router.client(text(&own, "access_token"));
    assert_eq!(token.post("/api/v2/keys", r#"{"label":"more"}"#).await.status, 401);
    assert!(may_write(&router, &of_laptop, "index", "a").await);
    assert_eq!(child_keys::revoke(&will, &laptop).await.status, 200);
    assert_eq!(status_with(&router, &of_laptop).await, 401);
    let undone = will.post("/api/v2/restore/*?recursive=true&at=0&by=laptop", "").await;
    assert_eq!(undone.json()["deleted"], 1, "the undo has missed an ended grant");
    let listed = will.get("/api/v2/keys").await.json();
    assert_eq!(child_keys::revoke(&will, &listed["keys"][0]).await.status, 200);
    assert_eq!(status_with(&router, &own).await, 401);
}

#[tokio::test]
async fn an_invalid_token_does_not_reach_the_open_tenant() {
    let open =
        |url| Options { open_tenant: Some("ann".into()), ..options(&format!("url = '{url}'")) };
    let router = Router::with(open(URL)).await;
    let other = Router::over(router.shards.clone(), open("https://b.example.org")).await;
    let tokens = sign_in(&router, &[]).await;
    assert_eq!(status_with(&other, &tokens).await, 401);
    router.client(ADMIN).delete(&format!("{KEYS}/k-01")).await;
    assert_eq!(status_with(&router, &tokens).await, 401);
    assert_eq!(ping(&router.client("")).await.status, 200);
}

#[tokio::test]
async fn a_session_belongs_to_one_grant_and_survives_its_refresh() {
    let router = start().await;
    let (own, other) = (sign_in(&router, &[]).await, sign_in(&router, &[]).await);
    let client = |tokens| router.client(text(tokens, "access_token")).with("mcp-session-id", "a");
    let stream = client(&own).begin(Method::GET, "/mcp", "").await.unwrap();
    assert_eq!(stream.status(), 200);
    let params = json!({"uri": "ranch://index/a"});
    let call =
        json!({"jsonrpc": "2.0", "id": 1, "method": "resources/subscribe", "params": params});
    let refreshed = refresh(&router, &own, &[]).await.json();
    for (tokens, member) in [(&other, "error"), (&refreshed, "result")] {
        let reply = client(tokens).post("/mcp", call.to_string()).await;
        assert!(reply.json().get(member).is_some(), "{}", reply.text());
    }
}

#[tokio::test]
async fn a_code_works_once_and_only_with_the_values_of_its_request() {
    let router = start().await;
    let code = code_of(&consent(&router, &page(&[]), &[]).await);
    for (change, error) in [
        (("code_verifier", CHALLENGE), "invalid_grant"),
        (("code_verifier", ""), "invalid_request"),
        (("client_id", "other"), "invalid_grant"),
        (("client_id", "nobody"), "invalid_client"),
        (("redirect_uri", "https://wiki.example.org/"), "invalid_grant"),
        (("resource", "https://ranch.example.org/api/v2"), "invalid_target"),
        (("grant_type", "password"), "unsupported_grant_type"),
    ] {
        assert_error(&redeem(&router, &code, &[change]).await, error);
    }
    let tokens = redeem(&router, &code, &[]).await.json();
    assert_error(&redeem(&router, &code, &[("code_verifier", CHALLENGE)]).await, "invalid_grant");
    assert_eq!(status_with(&router, &tokens).await, 200);
    assert_error(&redeem(&router, &code, &[]).await, "invalid_grant");
    assert_eq!(status_with(&router, &tokens).await, 401);
}

#[tokio::test]
async fn a_reused_refresh_token_ends_its_grant() {
    let router = start().await;
    let first = sign_in(&router, &[]).await;
    assert_error(&refresh(&router, &first, &[("client_id", "other")]).await, "invalid_grant");
    let second = refresh(&router, &first, &[]).await.json();
    assert_eq!(
        (status_with(&router, &first).await, status_with(&router, &second).await),
        (200, 200)
    );
    end_grace(&router);
    let third = refresh(&router, &second, &[]).await.json();
    assert_eq!(status_with(&router, &first).await, 401);
    end_grace(&router);
    assert_error(&refresh(&router, &second, &[]).await, "invalid_grant");
    assert_eq!(status_with(&router, &third).await, 401, "the grant has survived the reuse");
    assert_error(&refresh(&router, &third, &[]).await, "invalid_grant");
    assert!(grants(&router).await.is_empty());
}

#[tokio::test]
async fn a_client_may_keep_any_result_of_parallel_refreshes_at_several_routers() {
    let one = start().await;
    let other = Router::over(one.shards.clone(), options(&format!("url = '{URL}'"))).await;
    let mut tokens = sign_in(&one, &[]).await;
    for kept in [0, 7, 29] {
        let routers = [&one, &other].into_iter().cycle().take(30);
        let replies = join_all(routers.map(|router| refresh(router, &tokens, &[]))).await;
        for reply in &replies {
            assert_eq!(reply.status, 200, "{}", reply.text());
            assert_eq!(status_with(&one, &reply.json()).await, 200);
        }
        tokens = replies[kept].json();
        end_grace(&one);
    }
    assert_eq!(refresh(&other, &tokens, &[]).await.status, 200);
}

#[tokio::test]
async fn a_late_response_does_not_leave_a_client_with_a_used_token() {
    let router = start().await;
    let first = sign_in(&router, &[]).await;
    let late = refresh(&router, &first, &[]).await.json();
    router.shards.take_calls();
    // The client repeats its request. Each of its waiting calls then refreshes once more.
    let mut tokens = first;
    for _ in 0..2 * RENEWAL_BURST {
        tokens = refresh(&router, &tokens, &[]).await.json();
        assert_eq!(tokens["refresh_token"], late["refresh_token"]);
    }
    assert_eq!(router.shards.take_calls(), []);
    assert_eq!(status_with(&router, &tokens).await, 200);
    end_grace(&router);
    let next = refresh(&router, &late, &[]).await.json();
    assert_ne!(next["refresh_token"], late["refresh_token"]);
    assert_eq!(status_with(&router, &next).await, 200);
}

#[tokio::test]
async fn refused_requests_and_registrations_send_the_meta_group_no_command() {
    let router = start().await;
    let mut tokens = sign_in(&router, &[]).await;
    for _ in 1..RENEWAL_BURST {
        tokens = refresh(&router, &tokens, &[]).await.json();
        end_grace(&router);
    }
    router.shards.take_calls();
    let limited = refresh(&router, &tokens, &[]).await.with_status(429);
    assert!((200..=300).contains(&limited.header("retry-after").parse::<u32>().unwrap()));
    assert_eq!(register(&router, json!({"redirect_uris": [CALLBACK]})).await.status, 201);
    assert_eq!(router.client("").get(&page(&[])).await.status, 200);
    assert_error(&redeem(&router, "pmb-code~AA.AA", &[]).await, "invalid_grant");
    for (key, message) in [
        ("wrong-key", "not a valid key"),
        (ADMIN, "not a valid key"),
        (GONE, "is disabled"),
        (READER, "may only read"),
    ] {
        let reply = consent(&router, &page(&[]), &[("key", key)]).await;
        assert!(reply.status == 400 && reply.text().contains(message), "{}", reply.text());
        assert!(!reply.text().contains(key));
    }
    assert_eq!(router.client("").post("/oauth/register", " ".repeat(9_000)).await.status, 413);
    assert_eq!(router.client("").get(&page(&[("state", &"a".repeat(9_000))])).await.status, 400);
    let calls = router.shards.take_calls();
    assert!(calls.iter().all(|call| call.request_id.is_empty()), "{calls:?}");
    assert_eq!(calls.len(), 1, "only the unknown key needs a current directory");
    assert_eq!(status_with(&router, &tokens).await, 200);
}

#[tokio::test]
async fn unfinished_requests_without_a_key_leave_memory_for_others() {
    let options = Options { memory_bytes: 16 << 20, ..options(&format!("url = '{URL}'")) };
    let router = Router::with(options).await;
    let tokens = sign_in(&router, &[]).await;
    let head = "POST /oauth/register HTTP/1.1\r\nhost: h\r\nexpect: 100-continue\r\n\
                content-length: 8000\r\n\r\n";
    let mut admitted = Vec::new();
    let mut status = *b"HTTP/1.1 100";
    while status.ends_with(b"100") {
        assert!(admitted.len() < 200, "the requests have no limit");
        let mut stream = TcpStream::connect(router.addr).await.unwrap();
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.read_exact(&mut status).await.unwrap();
        admitted.push(stream);
    }
    assert_eq!(&status, b"HTTP/1.1 503");
    assert_eq!(status_with(&router, &tokens).await, 200);
    assert_eq!(router.client("").get("/health/ready").await.status, 200);
}

#[tokio::test]
async fn a_grant_writes_only_if_client_person_and_key_agree() {
    let router = start().await;
    let reader = sign_in(&router, &[("key", READER), ("access", "read")]).await;
    let unanswered = sign_in(&router, &[("access", "")]).await;
    let answer = consent(&router, &page(&[("scope", "read offline_access")]), &[]).await;
    let modest = redeem(&router, &code_of(&answer), &[]).await.json();
    for tokens in [reader, unanswered, modest] {
        let tokens = refresh(&router, &tokens, &[("scope", "read write")]).await.json();
        assert_eq!(tokens["scope"], "read");
        assert!(!may_write(&router, &tokens, "p", "a").await);
    }
    let scope = json!({"scope": [{"in": "a/b/"}, {"in": "a/", "role": "ro"}, {"in": "c/"}]});
    let key = router.client(ADMIN).post(KEYS, scope.to_string()).await.json();
    let tokens = sign_in(&router, &[("key", text(&key, "api_key")), ("folder", "a")]).await;
    for (path, expected) in [("a/b/note", true), ("a/note", false), ("c/note", false)] {
        assert_eq!(may_write(&router, &tokens, "p", path).await, expected, "{path}");
    }
}

#[tokio::test]
async fn a_stream_ends_when_the_grant_or_its_key_is_revoked() {
    for revoked in ["grant", "key", "refresh_token", "access_token"] {
        let router = start().await;
        let tokens = sign_in(&router, &[]).await;
        let (_client, stream) = open_idle_mcp_stream(&router, text(&tokens, "access_token")).await;
        let mut ended = std::pin::pin!(stream.collect());
        let tokens = refresh(&router, &tokens, &[]).await.json();
        assert!(timeout(Duration::from_millis(200), &mut ended).await.is_err());
        let admin = router.client(ADMIN);
        let reply = match revoked {
            "grant" => {
                let grant = grants(&router).await.remove(0);
                admin.delete(&format!("{KEYS}/{}", text(&grant, "key_id"))).await
            }
            "key" => admin.delete(&format!("{KEYS}/k-01")).await,
            name => {
                let form = encode(&[("client_id", "wiki"), ("token", text(&tokens, name))], &[]);
                router.client("").post("/oauth/revoke", form).await
            }
        };
        assert_eq!(reply.status, 200, "{revoked}");
        timeout(Duration::from_secs(8), ended).await.unwrap().unwrap();
        assert_eq!(status_with(&router, &tokens).await, 401, "{revoked}");
        assert_error(&refresh(&router, &tokens, &[]).await, "invalid_grant");
    }
}

#[tokio::test]
async fn redirect_uris_must_match_exactly_except_for_the_port_on_loopback() {
    let router = start().await;
    let uris =
        json!([CALLBACK, "http://127.0.0.1/cb?a=b", "file:///a", "http://wiki.example.org/"]);
    let client = register(&router, json!({"redirect_uris": uris})).await.json();
    assert_eq!(client["redirect_uris"], json!([CALLBACK, "http://127.0.0.1/cb?a=b"]));
    let id = ("client_id", text(&client, "client_id"));
    for uri in [
        "",
        "file:///a",
        "http://wiki.example.org/",
        "https://wiki.example.org/callback/",
        "https://wiki.example.org/callback?a",
        "https://wiki.example.org:444/callback",
        "https://WIKI.example.org/callback",
        "http://localhost/cb?a=b",
        "http://127.0.0.1:80@b.example.org/cb?a=b",
    ] {
        let reply = consent(&router, &page(&[id, ("redirect_uri", uri)]), &[]).await;
        assert!(reply.status == 400 && !reply.text().contains("href"), "{uri}");
    }
    let local = page(&[id, ("redirect_uri", "http://127.0.0.1:8765/cb?a=b")]);
    let reply = consent(&router, &local, &[]).await;
    assert!(reply.header("location").starts_with("http://127.0.0.1:8765/cb?a=b&code="));
    let unusable = register(&router, json!({"redirect_uris": ["javascript:a()"]})).await;
    assert_error(&unusable, "invalid_redirect_uri");
    assert_error(&register(&router, json!({"redirect_uris": 1})).await, "invalid_client_metadata");
}

#[tokio::test]
async fn an_application_signs_in_with_its_own_scheme_which_the_page_shows() {
    let router = start().await;
    for (uri, shown) in [
        ("cursor://anysphere.cursor-mcp/oauth/callback", "cursor://anysphere.cursor-mcp"),
        ("org.example.notes:/callback", "org.example.notes:"),
    ] {
        let client = register(&router, json!({"redirect_uris": [uri]})).await.json();
        let own = [("client_id", text(&client, "client_id")), ("redirect_uri", uri)];
        let form = router.client("").get(&page(&own)).await;
        assert!(form.text().contains(&format!(r#"<b id="host">{shown}</b>"#)), "{}", form.text());
        assert!(form.text().contains("This is not a web site."));
        let other = page(&[own[0], ("redirect_uri", &format!("{uri}/other"))]);
        assert_eq!(consent(&router, &other, &[]).await.status, 400);
        let answer = consent(&router, &page(&own), &[]).await;
        assert!(answer.header("location").starts_with(&format!("{uri}?code=")));
        let tokens = redeem(&router, &code_of(&answer), &own).await.json();
        assert_eq!(status_with(&router, &tokens).await, 200);
    }
}

#[tokio::test]
async fn errors_redirect_only_to_clients_that_somebody_vouches_for() {
    let router = start().await;
    let client = register(&router, json!({"redirect_uris": [CALLBACK]})).await.json();
    for (change, error) in [
        (("code_challenge", ""), "invalid_request"),
        (("code_challenge_method", "plain"), "invalid_request"),
        (("code_challenge_method", ""), "invalid_request"),
        (("response_type", "token"), "unsupported_response_type"),
        (("resource", "https://b.example.org/mcp"), "invalid_target"),
    ] {
        let expected = format!("{CALLBACK}?error={error}&");
        let reply = consent(&router, &page(&[change]), &[]).await;
        let location = reply.header("location");
        assert!(location.starts_with(&expected) && location.contains("&iss="), "{location}");
        let registered = page(&[change, ("client_id", text(&client, "client_id"))]);
        let reply = router.client("").get(&registered).await;
        assert!(reply.status == 400 && reply.text().contains(&expected), "{}", reply.text());
    }
    let repeated = format!("{}&redirect_uri=https://b.example.org/", page(&[]));
    assert_eq!(router.client("").get(&repeated).await.status, 400);
    assert!(grants(&router).await.is_empty());
}

#[tokio::test]
async fn the_page_shows_names_as_text_and_is_closed_to_other_sites() {
    let router = start().await;
    let metadata = json!({"client_name": "<i>\u{202e}{host}\n", "redirect_uris": [CALLBACK]});
    let client = register(&router, metadata).await.json();
    let path = page(&[("client_id", text(&client, "client_id"))]);
    let reply = consent(&router, &path, &[("folder", "\"><i>*")]).await;
    assert!(reply.text().contains(">&#60;i&#62;{host}<") && !reply.text().contains("<i>"));
    assert!(reply.header("content-security-policy").contains("frame-ancestors 'none'"));
    let headers = ["x-frame-options", "cache-control", "access-control-allow-origin"];
    assert_eq!(headers.map(|name| reply.header(name)), ["DENY", "no-store", ""]);
    let form = encode(&[("key", WILL)], &[]);
    for (name, value, status) in [
        ("sec-fetch-site", "cross-site", 400),
        ("sec-fetch-site", "same-site", 400),
        ("origin", "null", 400),
        ("origin", URL, 303),
    ] {
        let reply = router.client("").with(name, value).post(&path, form.clone()).await;
        assert_eq!(reply.status, status, "{name}: {value}");
    }
    assert_eq!(router.client("").get(&format!("{path}&{form}")).await.status, 200);
}

#[tokio::test]
async fn the_operator_can_end_registrations() {
    let open = start().await;
    let client = register(&open, json!({"redirect_uris": [CALLBACK]})).await.json();
    let id = [("client_id", text(&client, "client_id"))];
    let tokens = redeem(&open, &code_of(&consent(&open, &page(&id), &[]).await), &id).await.json();
    let settings = format!("url = '{URL}'\nregistration = false");
    let closed = Router::over(open.shards.clone(), options(&settings)).await;
    let metadata = closed.client("").get("/.well-known/oauth-authorization-server").await.json();
    assert_eq!(metadata.get("registration_endpoint"), None);
    assert_ne!(register(&closed, json!({"redirect_uris": [CALLBACK]})).await.status, 201);
    assert_eq!(closed.client("").get(&page(&id)).await.status, 400);
    assert_error(&refresh(&closed, &tokens, &id).await, "invalid_client");
}
