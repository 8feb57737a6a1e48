//! `ranch certs revoke`: makes the nodes of a running ranch reject a certificate.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use clap::Args;
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::options::AdminArgs;
use ranch_cli::output;
use ranch_config::members::{Member, Members};
use ranch_http_client::Call;
use ranch_net::tls::{CertFiles, CertificateId, certificates};
use serde_json::Value;

use super::CertsError;
use super::subject::Subject;

/// Arguments of `ranch certs revoke`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  cp certs/router.crt old-router.crt
  ranch certs rotate router            then copy the new files to the routers that remain
  ranch certs revoke old-router.crt

All routers share one certificate. Those that still have the revoked one stop serving.")]
pub struct RevokeArgs {
    /// Certificate file or id. On a machine from `ranch init`, also a member's name or machine key.
    #[arg(value_name = "FILE|ID")]
    certificate: String,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("no machine has the key {id}, so nothing was revoked: pass the machine's name")]
struct UnknownMachine {
    id: CertificateId,
}

impl CommandError for UnknownMachine {}

pub async fn run(args: &RevokeArgs) -> Result<(), CliError> {
    let machines = known_machines(&args.admin);
    let named = machines.current().find(|it| it.name == args.certificate);
    let given = named.map_or(&args.certificate, |machine| &machine.key);
    let id = CertificateId::parse(given).map_or_else(|| read_id(Path::new(given)), Ok)?;
    let machine = machines.all.iter().find(|it| it.key == id.to_string());
    let is_typed = CertificateId::parse(given).is_some();
    if is_typed && machine.is_none() && !machines.all.is_empty() {
        return Err(UnknownMachine { id }.into());
    }
    let (http, _) = args.admin.http()?;
    let path = format!("/api/v2/admin/cluster/certificates/{id}/revoke");
    let call = Call::post(path, format!("revoking certificate {id}"));
    let answer: Value = http.ask_json(&call).await?;
    output::report(&answer, &format!("the certificate {id} is revoked"))?;
    if let Some(Member { name, removed: false, .. }) = machine {
        output::advice(&format!(
            "If {name} was stolen, also revoke its admin key, which `ranch admin-key list` shows. \
             Then run `ranch node token --revoke-all` and `ranch certs replace-ca`, and replace \
             the machine"
        ));
    }
    Ok(())
}

/// The members, if the command goes to this machine's cluster and that uses only machine keys.
fn known_machines(admin: &AdminArgs) -> Members {
    let Ok((http, local)) = admin.http() else { return Members::default() };
    let tls = &local.config.tls;
    let applies = tls.dir.is_none() && http.base() == local.configured_url();
    tls.identity_dir.as_deref().filter(|_| applies).map(Members::read).unwrap_or_default()
}

fn read_id(path: &Path) -> Result<CertificateId, CliError> {
    let text = fs::read(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            CertsError::NoCertificate { given: path.display().to_string() }.into()
        }
        _ => CliError::file("read", path)(error),
    })?;
    let all = certificates(path, &text).map_err(CertsError::from)?;
    let leaf = all.first().filter(|leaf| leaf.identity.is_some());
    Ok(leaf.ok_or_else(|| CertsError::NotOfProcess { path: path.to_owned() })?.id)
}

/// The names and ids of the certificates of `subjects`, whose files are about to be replaced.
pub fn current_ids<'a>(
    certs: &CertFiles,
    subjects: &'a [Subject],
) -> Vec<(&'a str, CertificateId)> {
    let stems = subjects.iter().map(Subject::stem);
    stems.filter_map(|stem| Some((stem, read_id(&certs.cert(stem)).ok()?))).collect()
}
