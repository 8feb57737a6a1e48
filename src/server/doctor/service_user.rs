//! Checks that the service user can read its files. Root can read everything, so the other checks
//! would miss a wrong owner.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;

use ranch_config::NodeConfig;
use ranch_connection::local::{ADMIN_KEY_FILE, LocalConfig};
use ranch_net::tls::{CA_STEM, CertFiles, ROUTER_STEM};
use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};

use super::finding::Finding;

const CHECK: &str = "service user";

/// The service user is the owner of the data. Without one, or without root, there is no finding.
pub fn check(local: &LocalConfig, mine: &[NodeConfig]) -> Option<Finding> {
    let dirs = mine.iter().map(|node| &node.data_dir).chain([&local.root]);
    let owner = dirs.filter_map(|dir| fs::metadata(dir).ok()).find(|dir| dir.uid() != 0)?;
    let (user, files) = (owner.uid(), needed_files(local, mine));
    let groups = groups_of(user);
    // On Linux, each thread has its own credentials.
    let as_user = std::thread::spawn(move || {
        set_thread_groups(&groups).ok()?;
        set_thread_gid(Gid::from_raw(owner.gid())).ok()?;
        set_thread_uid(Uid::from_raw(user)).ok()?;
        let is_denied = |file: &&PathBuf| {
            File::open(file).is_err_and(|it| it.kind() == ErrorKind::PermissionDenied)
        };
        Some(files.iter().filter(is_denied).map(|it| it.display().to_string()).collect::<Vec<_>>())
    });
    let denied = as_user.join().ok()??.join(" ");
    if denied.is_empty() {
        return Some(Finding::ok(CHECK, format!("user {user} can read its settings and keys")));
    }
    let says = format!("user {user} cannot read {denied}, so the next start would fail");
    let remedy = format!("`chown {user} {denied}`, and check the directories above them");
    Some(Finding::problem(CHECK, says, remedy))
}

fn needed_files(local: &LocalConfig, mine: &[NodeConfig]) -> Vec<PathBuf> {
    let (router, tls) = (&local.config.router, &local.config.tls);
    let named = [
        &local.config_file,
        &router.tls_cert,
        &router.tls_key,
        &router.tenants,
        &local.config.embeddings.key_file,
    ];
    let mut files: Vec<_> = named.into_iter().flatten().cloned().collect();
    files.push(local.root.join(ADMIN_KEY_FILE));
    if let Some(certs) = tls.dir.as_ref().map(CertFiles::new) {
        let stems = mine.iter().map(|node| node.name.as_str()).chain([ROUTER_STEM]);
        files.extend(stems.flat_map(|stem| [certs.cert(stem), certs.key(stem)]));
        files.push(certs.cert(CA_STEM));
    }
    let identity = tls.identity_dir.iter().flat_map(fs::read_dir).flatten().flatten();
    files.extend(identity.map(|file| file.path()));
    files.retain(|file| file.exists());
    files.sort();
    files.dedup();
    files
}

/// A user's groups, such as `ssl-cert`; none if the user has no account.
fn groups_of(user: u32) -> Vec<Gid> {
    let listed = Command::new("id").args(["-G", &user.to_string()]).output();
    let listed = listed.map_or_default(|ended| ended.stdout);
    String::from_utf8_lossy(&listed)
        .split_whitespace()
        .flat_map(str::parse)
        .map(Gid::from_raw)
        .collect()
}
