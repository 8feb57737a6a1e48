//! OAuth with real nodes: the commands of docs/how-to/connectors.md, the metadata documents of
//! clients, and R16 for grants.

use std::sync::Arc;

use futures_util::future::join_all;
use http::Method;
use parking_lot::Mutex;
use ranch_chaos::client::escape;
use ranch_chaos::ranch::{ADMIN_KEY, START_LIMIT};
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Layout, Ranch, Response};
use ranch_config::Config;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::support::{
    BINARY, cli, document, start_and_wait, stdout, wait_until, wait_until_applied,
    wait_until_formed,
};

const GUIDE: &str = include_str!("../../docs/how-to/connectors.md");
const CALLBACK: &str = "http://127.0.0.1/callback";
/// The example of RFC 7636.
const VERIFIER: &str = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
const CHALLENGE: &str = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";

/// A cluster whose routers have these environment variables, and the key of its tenant `will`.
async fn launch(nodes: u32, variables: &[(&str, &str)]) -> (Ranch, String) {
    let layout = Layout { nodes, replicas: nodes, shards: 1, embedded: true, ..Layout::default() };
    let mut ranch = Ranch::prepare(BINARY, &layout).unwrap();
    let (url, clients) = (ranch.url(), format!("{{ wiki = ['{CALLBACK}'] }}"));
    let usual = [("RANCH_OAUTH_URL", url.as_str()), ("RANCH_OAUTH_CLIENTS", clients.as_str())];
    for (name, value) in usual.iter().chain(variables) {
        ranch.router().set_env(name, Some(value));
        for id in 1..=nodes {
            ranch.node(id).unwrap().set_env(name, Some(value));
        }
    }
    start_and_wait(&mut ranch).await;
    wait_until_formed(&ranch, nodes).await;
    let key = ranch.add_tenant("will").await.unwrap();
    wait_until_applied(&ranch, 0).await;
    (ranch, key)
}

fn page(client_id: &str) -> String {
    let challenge = format!("code_challenge={CHALLENGE}&code_challenge_method=S256");
    format!("/oauth/authorize?response_type=code&{challenge}&client_id={}", escape(client_id))
}

async fn post(client: &mut Client, path: &str, body: String) -> Response {
    client.send(Method::POST, path, &[], body).await.unwrap()
}

/// Gets a code at one router, and redeems it at another. Returns the access token.
async fn sign_in(ranch: &Ranch, client_id: &str, key: &str) -> String {
    get_tokens(ranch, client_id, key).await["access_token"].as_str().unwrap().to_owned()
}

async fn get_tokens(ranch: &Ranch, client_id: &str, key: &str) -> Value {
    let consent = post(&mut ranch.client(None), &page(client_id), format!("key={key}")).await;
    assert_eq!(consent.status, 303, "{}", consent.text());
    let code = consent.header("location").split(['=', '&']).nth(1).unwrap();
    let id = escape(client_id);
    let form = format!(
        "grant_type=authorization_code&client_id={id}&code={code}&code_verifier={VERIFIER}"
    );
    let mut other = Client::new(ranch.node_config(1).unwrap().listen.unwrap(), None);
    serde_json::from_slice(&post(&mut other, "/oauth/token", form).await.body).unwrap()
}

/// Sends one refresh token to three routers at once, so that several ask the meta group. All
/// results must work. Returns an access token.
async fn refresh_everywhere(ranch: &Ranch, token: &str) -> String {
    let refresh = async |id| {
        let router = ranch.node_config(id).unwrap().listen.unwrap();
        let form = format!("grant_type=refresh_token&client_id=wiki&refresh_token={token}");
        let response = post(&mut Client::new(router, None), "/oauth/token", form).await;
        assert_eq!(response.status, 200, "{}", response.text());
        let tokens: Value = serde_json::from_slice(&response.body).unwrap();
        let access = tokens["access_token"].as_str().unwrap().to_owned();
        assert_eq!(ping(&mut ranch.client(Some(&access))).await, 200);
        access
    };
    join_all([1, 2, 3, 1, 2, 3].map(refresh)).await.remove(0)
}

async fn ping(client: &mut Client) -> u16 {
    post(client, "/mcp", r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#.to_owned()).await.status
}

#[tokio::test]
async fn the_commands_of_the_guide_print_what_it_says() {
    let settings = GUIDE.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next());
    let parsed: Vec<_> = settings.map(|text| Config::parse(text).unwrap()).collect();
    assert_eq!(parsed.len(), 2);
    let (ranch, key) = launch(1, &[]).await;
    let blocks = document::blocks("docs/how-to/connectors.md");
    let scripts: Vec<_> = blocks.iter().map(|block| block.script.as_str()).collect();
    let script = format!("ranch() {{ '{BINARY}' \"$@\"; }}\n{}", scripts.join("echo @@@@\n"));
    let mut shell = tokio::process::Command::new("bash");
    shell.args(["-ec", &script]).env("RANCH_URL", ranch.url()).env("RANCH_ADMIN_KEY", ADMIN_KEY);
    let printed = stdout(&shell.env("KEY", &key).output().await.unwrap());
    blocks.iter().zip(printed.split("@@@@")).for_each(|(it, output)| it.assert_printed(output));
    let logs: String = ranch.logs().into_iter().map(|(_, log)| log).collect();
    assert!(logs.contains("add grant") && !logs.contains("pmb-"), "{logs}");
}

#[tokio::test]
async fn a_grant_survives_a_crash_but_ends_with_its_key_and_is_not_restored() {
    let (mut ranch, key) = launch(3, &[]).await;
    let first = get_tokens(&ranch, "wiki", &key).await;
    let token = refresh_everywhere(&ranch, first["refresh_token"].as_str().unwrap()).await;
    let last = ranch.node_config(3).unwrap().listen.unwrap();
    assert_eq!(ping(&mut Client::new(last, Some(&token))).await, 200);
    ranch.kill_all_nodes().unwrap();
    ranch.start_nodes(&[1, 2, 3]).unwrap();
    let works = async || {
        let mut client = Client::new(last, Some(&token));
        let ping = r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#;
        (client.send(Method::POST, "/mcp", &[], ping).await.ok()?.status == 200).then_some(())
    };
    until("the token to work", START_LIMIT, works).await.unwrap();
    ranch.wait_ready().await.unwrap();

    let backups = ranch.dir().join("backups").display().to_string();
    stdout(&cli(&ranch, &key, ["backup", &backups]).await);
    let listed = stdout(&cli(&ranch, &key, ["tenant", "key", "list", "will"]).await);
    let parent = listed.split("OAuth by ").nth(1).unwrap().split(' ').next().unwrap();
    stdout(&cli(&ranch, &key, ["tenant", "key", "revoke", "will", parent]).await);
    let ended = async || ping(&mut Client::new(last, Some(&token))).await == 401;
    wait_until("the grant to end", ended).await;

    let url = ranch.url();
    let layout = Layout { nodes: 1, replicas: 1, shards: 1, ..Layout::default() };
    let mut restored = Ranch::prepare(BINARY, &layout).unwrap();
    restored.router().set_env("RANCH_OAUTH_URL", Some(&url));
    start_and_wait(&mut restored).await;
    stdout(&cli(&restored, &key, ["restore", &backups]).await);
    assert_eq!(ping(&mut restored.client(Some(&key))).await, 200);
    assert_eq!(ping(&mut restored.client(Some(&token))).await, 401);
    assert!(
        !stdout(&cli(&restored, &key, ["tenant", "key", "list", "will"]).await).contains("OAuth")
    );
}

/// The response of a server of metadata documents. Only `/good` is valid.
fn document(origin: &str, path: &str) -> String {
    let mut document = json!({
        "client_id": format!("{origin}{path}"),
        "client_name": "Notes",
        "redirect_uris": [CALLBACK],
        "token_endpoint_auth_method": "private_key_jwt",
        "token_endpoint_auth_methods_supported": ["none", "private_key_jwt"],
    });
    let mut status = "200 OK".to_owned();
    match path {
        "/good" => {}
        "/other-id" => document["client_id"] = format!("{origin}/good").into(),
        "/large" => document["logo_uri"] = "a".repeat(9_000).into(),
        "/confidential" => document["token_endpoint_auth_methods_supported"] = json!([]),
        "/moved" => status = format!("302 Found\r\nlocation: {origin}/target"),
        _ => status = "404 Not Found".into(),
    }
    let body = document.to_string();
    format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Serves documents on loopback. Returns its address, its certificate, and the paths of requests.
async fn serve_documents() -> (String, String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = listener.local_addr().unwrap().to_string();
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(ranch_net::tls::provider());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![certified.cert.der().clone()], key.into()).unwrap();
    let (acceptor, paths) = (TlsAcceptor::from(Arc::new(config)), Arc::<Mutex<Vec<_>>>::default());
    let (origin, requested) = (format!("https://{host}"), Arc::clone(&paths));
    tokio::spawn(async move {
        loop {
            let stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let path = head.split(' ').nth(1).unwrap();
            requested.lock().push(path.to_owned());
            // The router may close the connection after the head.
            let _ = stream.write_all(document(&origin, path).as_bytes()).await;
            let _ = stream.shutdown().await;
        }
    });
    (host, certified.cert.pem(), paths)
}

#[tokio::test]
async fn documents_are_fetched_only_from_listed_hosts_and_within_limits() {
    let (host, certificate, paths) = serve_documents().await;
    let (unlisted, _, unlisted_paths) = serve_documents().await;
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, certificate).unwrap();
    let ca = ("SSL_CERT_FILE", ca.path().to_str().unwrap());
    let (ranch, key) = launch(1, &[("RANCH_OAUTH_CLIENT_HOSTS", &host), ca]).await;
    let (mut browser, good) = (ranch.client(None), format!("https://{host}/good"));
    let shown = browser.get(&page(&good)).await.unwrap().text();
    assert!(shown.contains(&format!("published at https://{host}")), "{shown}");
    let token = sign_in(&ranch, &good, &key).await;
    assert_eq!(ping(&mut ranch.client(Some(&token))).await, 200);
    for (id, message) in [
        (format!("https://{unlisted}/good"), "client_hosts"),
        (format!("http://{host}/good"), "client_hosts"),
        (format!("https://{host}@{unlisted}/good"), "is unknown"),
        (format!("https://{host}/a/../good"), "dot segments"),
        (format!("https://{host}/other-id"), "differs from its URL"),
        (format!("https://{host}/large"), "larger than 8 KiB"),
        (format!("https://{host}/confidential"), "token_endpoint_auth_method"),
        (format!("https://{host}/moved"), "status 200"),
    ] {
        let refused = browser.get(&page(&id)).await.unwrap();
        assert!(refused.status == 400 && refused.text().contains(message), "{}", refused.text());
    }
    assert_eq!(*paths.lock(), ["/good", "/other-id", "/large", "/confidential", "/moved"]);
    assert!(unlisted_paths.lock().is_empty());

    let mut limited = 0;
    for number in 0..30 {
        let response = browser.get(&page(&format!("https://{host}/{number}"))).await.unwrap();
        limited += usize::from(response.status == 503);
    }
    assert!(limited >= 10 && paths.lock().len() == 5 + 30 - limited, "{limited}");
    assert_eq!(browser.get(&page(&good)).await.unwrap().status, 200);
}
