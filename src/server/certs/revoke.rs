//! `ranch certs revoke`: makes the nodes of a running ranch reject a certificate.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use clap::Args;
use ranch_cli::error::CliError;
use ranch_cli::options::AdminArgs;
use ranch_cli::output;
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
    /// Certificate file or id.
    #[arg(value_name = "FILE|ID")]
    certificate: String,
    #[command(flatten)]
    admin: AdminArgs,
}

pub async fn run(args: &RevokeArgs) -> Result<(), CliError> {
    let given = &args.certificate;
    let id = CertificateId::parse(given).map_or_else(|| read_id(Path::new(given)), Ok)?;
    let (http, _) = args.admin.http()?;
    let path = format!("/api/v2/admin/cluster/certificates/{id}/revoke");
    let call = Call::post(path, format!("revoking certificate {id}"));
    let answer: Value = http.ask_json(&call).await?;
    output::report(&answer, &format!("the certificate {id} is revoked"))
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
