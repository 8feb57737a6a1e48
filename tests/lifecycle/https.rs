//! HTTPS of a router with curl and `ranch`, and the replacement of its certificate.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Output;

use ranch_chaos::Ranch;
use ranch_chaos::process::Process;
use ranch_chaos::wait::until;
use tokio::process::Command;

use crate::lifecycle::{LIMIT, TENANT, tls};
use crate::support::{
    assert_contains, assert_refused, binary, extra_router, ranch_with, refusal, stdout, text,
    wait_until,
};

/// A second router, with HTTPS.
struct HttpsRouter {
    addr: SocketAddr,
    /// Directory of its certificate and the CA's.
    certs: PathBuf,
    process: Process,
}

impl HttpsRouter {
    async fn start(ranch: &Ranch) -> Self {
        let certs = ranch.dir().join("https");
        create_certificates(ranch, &certs).await;
        let (mut process, addr) = extra_router(ranch, &[]);
        process.set_env("RANCH_ROUTER_TLS_CERT", certs.join("router.crt").to_str());
        process.set_env("RANCH_ROUTER_TLS_KEY", certs.join("router.key").to_str());
        process.start().unwrap();
        let router = Self { addr, certs, process };
        let probe = async || router.curl(&["/health/ready"]).await.ok().map(drop);
        until("HTTPS", LIMIT, probe).await.unwrap();
        router
    }

    fn ca(&self) -> String {
        self.certs.join("ca.crt").to_string_lossy().into_owned()
    }

    /// Runs curl, which trusts the CA. The last argument is a path.
    async fn curl(&self, args: &[&str]) -> Result<String, String> {
        self.curl_by(&self.ca(), args).await
    }

    async fn curl_by(&self, ca: &str, args: &[&str]) -> Result<String, String> {
        let (path, flags) = args.split_last().unwrap();
        let url = format!("https://{}{path}", self.addr);
        let mut command = Command::new("curl");
        command.args(["-sS", "--fail-with-body", "--max-time", "20", "--cacert", ca]);
        let output = command.args(flags).arg(url).output().await.expect("curl is installed");
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Runs `ranch` with this router.
    async fn ranch(&self, key: &str, url: &str, ca: Option<&str>, args: &[&str]) -> Output {
        let mut command = Command::from(binary());
        command.args(args).env("RANCH_URL", url).env("RANCH_KEY", key);
        if let Some(ca) = ca {
            command.env("RANCH_CA", ca);
        }
        command.output().await.unwrap()
    }
}

/// Creates a separate CA and certificates for HTTPS.
async fn create_certificates(ranch: &Ranch, dir: &Path) {
    let args = ["init", "--san", "ranch.example.org", "--dir", dir.to_str().unwrap()];
    let made = tls::certs(ranch, &args).await;
    assert!(stdout(&made).contains("ca.crt"));
    assert!(String::from_utf8_lossy(&made.stderr).contains("ca.key"));
}

#[tokio::test]
async fn clients_use_https() {
    let (ranch, key) = ranch_with(TENANT).await;
    let router = HttpsRouter::start(&ranch).await;
    let bearer = format!("Authorization: Bearer {key}");
    let path = "/api/v2/insert?p=notes&c=1.1.1/1.1.1/1.1.2";
    for (flags, version) in [
        (&["--http1.1"][..], "1.1"),
        (&["--http2"], "2"),
        (&["--http1.1", "--tls-max", "1.2"], "1.1"),
        (&["--http2", "--tlsv1.3"], "2"),
    ] {
        let all = ["-H", &bearer, "-d", "hay,", "-w", " %{http_version}"];
        let all: Vec<&str> = flags.iter().copied().chain(all).chain([path]).collect();
        let message = router.curl(&all).await;
        assert_eq!(message, Ok(format!("Inserted 4 bytes {version}")), "{flags:?}");
    }
    // Another name of the certificate works, too.
    let named = format!("ranch.example.org:{}:127.0.0.1", router.addr.port());
    let url = format!("https://ranch.example.org:{}/health/live", router.addr.port());
    let ca = router.ca();
    let output = Command::new("curl")
        .args(["-sS", "--cacert", &ca, "--resolve", &named, &url])
        .output()
        .await
        .unwrap();
    assert!(stdout(&output).contains("ok"));
    // TLS 1.1 and an unknown CA are refused, and plain HTTP gets an explanation.
    assert!(router.curl(&["--tls-max", "1.1", "/health/live"]).await.is_err());
    let system = Command::new("curl").args(["-sS", &url, "--resolve", &named]).output().await;
    assert!(!system.unwrap().status.success(), "curl trusts a certificate of an unknown CA");
    let plain = format!("http://{}/health/live", router.addr);
    let output = Command::new("curl").args(["-sS", "-i", &plain]).output().await.unwrap();
    assert_contains(&stdout(&output), &["400 Bad Request", "use https://"]);
    commands(&router, &key).await;
}

/// Commands of `ranch`.
async fn commands(router: &HttpsRouter, key: &str) {
    let (https, ca) = (format!("https://{}", router.addr), router.ca());
    let read = ["read", "1.1.1/1.1.1/1.1.2", "--phext", "notes"];
    let output = router.ranch(key, &https, Some(&ca), &read).await;
    assert_eq!(stdout(&output), "hay,hay,hay,hay,");
    let empty = ["delete", "1.1.1/1.1.1/1.1.2", "--phext", "notes"];
    stdout(&router.ranch(key, &https, Some(&ca), &empty).await);
    let bench = ["bench", "--clients", "2", "--seconds", "1", "--keys", "20"];
    stdout(&router.ranch(key, &https, Some(&ca), &bench).await);
    let message = refusal(&router.ranch(key, &https, None, &read).await);
    assert_contains(&message, &["--ca", "not issued by a trusted CA"]);
    let message = refusal(&router.ranch(key, &https, Some("/nonexistent/ca.crt"), &read).await);
    assert!(message.contains("/nonexistent/ca.crt"), "{message}");
    let http = format!("http://{}", router.addr);
    assert_refused(&router.ranch(key, &http, None, &read).await, &["use https://"]);
}

#[tokio::test]
async fn an_https_certificate_is_replaced_under_load() {
    let (ranch, key) = ranch_with(TENANT).await;
    let ranch = &ranch;
    let router = HttpsRouter::start(ranch).await;
    let bearer = format!("Authorization: Bearer {key}");
    let next = ranch.dir().join("https.next");
    create_certificates(ranch, &next).await;
    // A new key without its certificate is not used, and is reported.
    fs::copy(next.join("router.key"), router.certs.join("router.key")).unwrap();
    let probe = async || router.process.log().contains("does not belong to the certificate");
    wait_until("the mismatch to be logged", probe).await;
    router.curl(&["-H", &bearer, "/api/v2/version"]).await.expect("the old certificate is in use");
    fs::copy(next.join("router.crt"), router.certs.join("router.crt")).unwrap();
    let new_ca = next.join("ca.crt").to_string_lossy().into_owned();
    let probe = async || router.curl_by(&new_ca, &["/health/live"]).await.ok().map(drop);
    until("the new certificate", LIMIT, probe).await.unwrap();
    assert!(router.curl(&["/health/live"]).await.is_err(), "the old certificate is still in use");
    // Many concurrent connections, each with a handshake.
    let args = ["-H", &*bearer, "/api/v2/version"];
    let requests = (0..20).map(|_| router.curl_by(&new_ca, &args));
    for answer in futures_util::future::join_all(requests).await {
        answer.expect("the request succeeds");
    }
}
