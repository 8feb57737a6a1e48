//! The URLs that OAuth accepts, and the section `[oauth]` of the configuration.

use crate::Config;
use crate::redirect_uri::{Receiver, RedirectUri};
use crate::web_url::WebUrl;

#[test]
fn origins_have_the_form_that_browsers_send() {
    for (text, origin, target) in [
        ("https://Ranch.Example.org:443/", "https://ranch.example.org", "/"),
        ("HTTPS://a.example:8443/b?c=d", "https://a.example:8443", "/b?c=d"),
        (
            "https://a.example?next=https://b.example/",
            "https://a.example",
            "?next=https://b.example/",
        ),
        ("http://localhost/callback", "http://localhost", "/callback"),
        ("http://[::1]/a", "http://[::1]", "/a"),
        ("http://[::1]:8080", "http://[::1]:8080", ""),
    ] {
        let url = WebUrl::parse(text).unwrap();
        assert_eq!((url.origin().as_str(), url.target), (origin, target));
    }
}

#[test]
fn ambiguous_and_unencrypted_urls_are_rejected() {
    for text in [
        "",
        "a.example",
        "http://a.example/",
        "http://localhost.a.example/",
        "http://127.0.0.1@a.example/",
        "https://b.example@a.example/",
        "https://b.example\\.a.example/",
        "https://a.example/#b",
        "https://a.example/a b",
        "https://ä.example/",
        "https://%61.example/",
        "https://a.example:99999/",
        "https:///a",
        "javascript://localhost/%0aalert(1)",
    ] {
        assert_eq!(WebUrl::parse(text), None, "{text}");
        assert_eq!(RedirectUri::parse(text), None, "{text}");
    }
}

#[test]
fn a_redirect_leads_to_a_site_to_loopback_or_to_an_application() {
    for (text, receiver, name) in [
        ("https://A.example:8443/b", Receiver::Site, "a.example:8443"),
        ("http://[::1]/a", Receiver::Loopback, "[::1]"),
        ("VSCode://a.b/c?d=e@f", Receiver::Application, "vscode://a.b"),
        ("notes://callback?a", Receiver::Application, "notes://callback"),
        ("notes:///callback", Receiver::Application, "notes://"),
        ("org.example.notes:/a://b", Receiver::Application, "org.example.notes:"),
    ] {
        assert_eq!(RedirectUri::parse(text), Some(RedirectUri { receiver, name: name.into() }));
    }
    for text in [
        "JavaScript:/**/alert(1)",
        "java\tscript://a/%0aalert(1)",
        " javascript://a/%0aalert(1)",
        "data://text/html,a",
        "file:///etc/hosts",
        "https:/a.example",
        "ftp://a.example/",
        "web+notes://callback",
        "microsoft-edge:https://a.example/",
        "urn:ietf:wg:oauth:2.0:oob",
        "notes://a.example@b/",
        "notes://a/#b",
        "notes:",
        "://a",
        "/a:/b",
    ] {
        assert_eq!(RedirectUri::parse(text), None, "{text}");
    }
    Config::parse("[oauth]\nurl = 'https://a.example'\nclients.editor = ['cursor://a/b']").unwrap();
}

#[test]
fn mistakes_in_the_configuration_name_their_key() {
    let url = "url = 'https://a.example'\n";
    for (text, part) in [
        ("url = 'http://a.example'".to_owned(), "loopback only"),
        ("url = 'https://a.example/mcp'".to_owned(), "without a path"),
        ("client_hosts = ['b.example']".to_owned(), "[oauth] url is `missing`"),
        (format!("{url}client_hosts = ['https://b.example']"), "client_hosts"),
        (format!("{url}client_hosts = ['*.example']"), "without wildcards"),
        (format!("{url}clients.wiki = []"), "needs a redirect URI"),
        (format!("{url}clients.wiki = ['http://b.example']"), "clients.wiki"),
        (format!("{url}clients.'a b' = ['https://b.example']"), "a client id"),
        (format!("{url}registration = false"), "no client could sign in"),
    ] {
        let error = Config::parse(&format!("[oauth]\n{text}")).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn the_environment_can_define_clients() {
    let clients = "{ wiki = ['https://b.example/callback'] }";
    let lookup = |name: &str| (name == "RANCH_OAUTH_CLIENTS").then(|| clients.to_owned());
    let config = Config::default().with_environment(&lookup).unwrap();
    assert_eq!(config.oauth.clients["wiki"], ["https://b.example/callback"]);
}
