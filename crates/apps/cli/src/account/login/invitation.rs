//! The command with which the owner of a new key logs in. It never contains the key.

use std::collections::HashSet;
use std::fs;
use std::net::IpAddr;
use std::path::Path;

use ranch_config::members::Members;
use ranch_config::{Config, host_and_port};
use ranch_connection::access::Role;
use ranch_connection::address::{Address, Addresses};
use ranch_connection::local::LocalConfig;
use ranch_connection::options::AdminArgs;
use ranch_connection::pinned::PINNED_MARK;
use ranch_http_client::Trust;
use ranch_net::tls::{CA_STEM, CertFiles, Certificate, certificates};
use ranch_terminal::{notice, text};

/// Prints the command on standard error.
pub fn print(admin: &AdminArgs, role: Role) {
    // The key exists, so an error here must not make its creation look failed.
    let Ok((access, local)) = admin.access() else { return };
    let Ok(url) = Addresses::parse(access.router.url(), Address::parse) else { return };
    let is_own_router = url.others.is_empty() && url.first.is(&local.router_url());
    let is_public = local.config.oauth.url.is_some() && role == Role::Tenant;
    if let Some(command) = pinned(admin).filter(|_| !(is_own_router && is_public)) {
        return notice(&format!("its owner logs in with the key:\n  {command}"));
    }
    let (url, needs_ca) = match &local.config.oauth.url {
        // The proxy at the public address rejects admin keys.
        Some(public) if is_own_router && role == Role::Tenant => (public.clone(), false),
        _ if is_own_router => own_router(&local, &url.first),
        _ => (url.to_string(), !matches!(access.router.trust(), Trust::System)),
    };
    let url = text::quoted_if_needed(&url);
    let (note, ca) = if needs_ca { (" and a copy of ca.crt", " --ca ca.crt") } else { ("", "") };
    notice(&format!("its owner logs in with the key{note}:\n  ranch login {url}{ca}"));
}

/// The command with `--ca-id` for an administrator's cluster, if it has one.
pub fn pinned(admin: &AdminArgs) -> Option<String> {
    let (access, local) = admin.access().ok()?;
    let url = Addresses::parse(access.router.url(), Address::parse).ok()?;
    match access.router.trust() {
        _ if url.others.is_empty() && url.first.is(&local.router_url()) => {
            for_all_routers(&local.config)
        }
        Trust::Pem { text, .. } if text.starts_with(PINNED_MARK) => {
            with_ca_id(&url.to_string(), text.as_bytes())
        }
        _ => None,
    }
}

/// The command for a cluster whose routers issue their own certificates.
pub fn for_all_routers(config: &Config) -> Option<String> {
    let dir = config.automatic_https_dir()?;
    let members = Members::read(dir);
    let urls = members.current().map(|member| member.router_url.as_str());
    // A replacement may have the address of a node that is still leaving.
    let mut seen = HashSet::new();
    let urls =
        urls.filter(|url| !url.is_empty() && seen.insert(*url)).collect::<Vec<_>>().join(",");
    with_ca_id(&urls, &fs::read(CertFiles::new(dir).cert(CA_STEM)).ok()?)
        .filter(|_| !urls.is_empty())
}

fn with_ca_id(urls: &str, pem: &[u8]) -> Option<String> {
    let id = certificates(Path::new(CA_STEM), pem).ok()?.first()?.id;
    Some(format!("ranch login {} --ca-id {id}", text::quoted_if_needed(urls)))
}

/// The address at which others reach this machine's router, and whether they need the ranch's CA.
fn own_router(local: &LocalConfig, url: &Address) -> (String, bool) {
    let certificate = local
        .https_cert()
        .and_then(|path| certificates(path, &fs::read(path).ok()?).ok()?.into_iter().next());
    let named = certificate.as_ref().and_then(|it| by_certificate(&local.config, it));
    let needs_ca = certificate.is_some_and(|it| it.identity.is_some());
    (named.unwrap_or_else(|| url.to_string()), needs_ca)
}

/// The address with a name from the certificate, if the router accepts other machines.
fn by_certificate(config: &Config, certificate: &Certificate) -> Option<String> {
    let is_loopback =
        |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let (_, port) = host_and_port(&config.router.listen).filter(|(host, _)| !is_loopback(host))?;
    let names = certificate.names.iter().filter(|it| !is_loopback(it) && !it.contains(['*', ':']));
    // The routers of a CA share a certificate that also names each node.
    let nodes = || config.nodes.iter().filter(|_| config.tls.dir.is_some());
    let is_node =
        |name: &str| nodes().any(|it| host_and_port(&it.addr).is_some_and(|it| it.0 == name));
    let name = names.min_by_key(|name| (is_node(name), name.parse::<IpAddr>().is_ok()))?;
    Some(Address::parse(&format!("https://{name}:{port}")).ok()?.to_string())
}
