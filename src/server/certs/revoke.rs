//! `ranch certs revoke`: makes the nodes of a running ranch reject a certificate.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use clap::Args;
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::output;
use ranch_config::members::{Member, Members};
use ranch_connection::options::AdminArgs;
use ranch_http_client::Call;
use ranch_net::tls::{CertFiles, CertificateId, Role, certificates};
use serde_json::Value;

use super::subject::Subject;
use super::{CertsError, machine as keys, theft};

/// Arguments of `ranch certs revoke`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch certs revoke ranch3 --stolen   on another machine of the cluster

  cp certs/router.crt old-router.crt
  ranch certs rotate router            then copy the new files to the routers that remain
  ranch certs revoke old-router.crt

All routers share one certificate. Those that still have the revoked one stop serving.")]
pub struct RevokeArgs {
    /// Certificate file or id. On a machine from `ranch init`, also a member's name or machine key.
    #[arg(value_name = "FILE|ID")]
    certificate: String,
    /// Also revoke the machine's admin key, the join secret and all join tokens, replace the HTTPS
    /// CA, and list the secrets that you must replace.
    #[arg(long)]
    stolen: bool,
    /// Proceed even if a group would lose its majority.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("no machine has the key {id}, so nothing was revoked: pass the machine's name")]
struct UnknownMachine {
    id: CertificateId,
}

impl CommandError for UnknownMachine {}

#[derive(Debug, thiserror::Error)]
#[error("{name} is this machine, so nothing was revoked: name the stolen one")]
struct OwnMachine {
    name: String,
}

impl CommandError for OwnMachine {}

#[derive(Debug, thiserror::Error)]
#[error(
    "{name} is the name of two machines, so nothing was revoked. Pass a key instead: {old} for the \
     earlier one (with --stolen, if it was), or {key} for its successor"
)]
struct ReusedName {
    name: String,
    old: String,
    key: String,
}

impl CommandError for ReusedName {}

pub async fn run(args: &RevokeArgs) -> Result<(), CliError> {
    let machines = known_machines(&args.admin);
    let named = find_machine(&machines, &args.certificate)?;
    let given = named.map_or(&args.certificate, |machine| &machine.key);
    let (id, node) = match CertificateId::parse(given) {
        Some(id) => (id, None),
        None => read_id(Path::new(given))?,
    };
    let machine = machines.all.iter().find(|it| it.key == id.to_string());
    let is_typed = CertificateId::parse(given).is_some();
    if is_typed && machine.is_none() && !machines.all.is_empty() {
        return Err(UnknownMachine { id }.into());
    }
    let (http, local) = args.admin.http()?;
    let own = local.config.tls.identity_dir.as_deref().and_then(|dir| keys::load(dir, None).ok());
    if args.stolen && own.is_some_and(|own| own.id == id) {
        return Err(OwnMachine { name: args.certificate.clone() }.into());
    }
    let path = format!("/api/v2/admin/cluster/certificates/{id}/revoke");
    let call = Call::post(path, format!("revoking certificate {id}"));
    let call = call.with_some("force", args.force.then_some(true));
    let answer: Value = http.ask_json(&call).await?;
    if args.stolen {
        return theft::secure(&args.admin, id, machine, node).await;
    }
    output::report(&answer, &format!("the certificate {id} is revoked"))?;
    if let Some(Member { name, removed: false, .. }) = machine {
        output::advice(&format!(
            "If {name} was stolen, run `ranch certs revoke {name} --stolen`: its disk also has an \
             admin key, the HTTPS CA's key, and the secrets of scheduled backups"
        ));
    }
    Ok(())
}

/// The machine with the given name. After a replacement, the operator may mean the previous owner.
fn find_machine<'a>(machines: &'a Members, name: &str) -> Result<Option<&'a Member>, ReusedName> {
    // A removal or a recovery may have come first.
    let named = machines.current().chain(machines.all.iter().rev()).find(|it| it.name == name);
    let had_name =
        |it: &&Member| (it.removed && it.name == name) || it.name == format!("{name}-old{}", it.id);
    match (named, machines.all.iter().rfind(had_name)) {
        (Some(new), Some(old)) if new.id != old.id => {
            Err(ReusedName { name: name.to_owned(), old: old.key.clone(), key: new.key.clone() })
        }
        _ => Ok(named),
    }
}

/// The members, if the command goes to this machine's cluster and that uses only machine keys.
fn known_machines(admin: &AdminArgs) -> Members {
    let Ok((http, local)) = admin.http() else { return Members::default() };
    let tls = &local.config.tls;
    let applies = tls.dir.is_none() && http.base() == local.router_url();
    tls.identity_dir.as_deref().filter(|_| applies).map_or_default(Members::read)
}

/// The id of a certificate, and that of its node unless it is a router's.
fn read_id(path: &Path) -> Result<(CertificateId, Option<u32>), CliError> {
    let text = fs::read(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            CertsError::NoCertificate { given: path.display().to_string() }.into()
        }
        _ => CliError::file("read", path)(error),
    })?;
    let all = certificates(path, &text).map_err(CertsError::from)?;
    match all.first().and_then(|leaf| Some((leaf.id, &leaf.identity.as_ref()?.role))) {
        Some((id, Role::Node(node))) => Ok((id, Some(node.0))),
        Some((id, _)) => Ok((id, None)),
        None => Err(CertsError::NotOfProcess { path: path.to_owned() }.into()),
    }
}

/// The names and ids of the certificates of `subjects`, whose files are about to be replaced.
pub fn current_ids<'a>(
    certs: &CertFiles,
    subjects: &'a [Subject],
) -> Vec<(&'a str, CertificateId)> {
    let stems = subjects.iter().map(Subject::stem);
    stems.filter_map(|stem| Some((stem, read_id(&certs.cert(stem)).ok()?.0))).collect()
}
