//! `ranch certs`: a small certificate authority (CA) for one ranch, in one directory.
//!
//! The files have the same names as in `[tls] dir`, and each machine gets copies of the files that
//! it needs. `ca.key` issues certificates and must not be on any node or router. Existing files are
//! not overwritten unless requested, and new certificates are verified before they are stored.

mod authority;
mod files;
pub mod https_ca;
pub mod join_secret;
pub mod loopback;
pub mod machine;
mod replace_ca;
mod revoke;
mod show;
mod subject;
mod theft;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ranch_cli::error::{CliError, CommandError};
use ranch_config::Config;
use ranch_connection::local::LocalConfig;
use ranch_connection::options::LocalArgs;
use ranch_net::tls::{CA_STEM, CertFiles, TlsError};
use ranch_terminal::duration;

use authority::{Authority, CertOptions};
use subject::Subject;

/// Default directory of the certificates.
const DIR: &str = "certs";
/// Default validity of certificates and CAs, in days.
const DAYS: u32 = 365;
const CA_DAYS: u32 = 3_650;

/// Subcommands of `ranch certs`.
#[derive(Debug, Subcommand)]
pub enum CertsCommand {
    /// Create a CA, and certificates for all nodes and routers.
    Init(InitArgs),
    /// Create certificates for individual nodes, or for routers.
    Issue(IssueArgs),
    /// Renew certificates, or replace the CA in three steps.
    Rotate(RotateArgs),
    /// Replace the HTTPS CA of a cluster from `ranch init`, without locking clients out.
    ReplaceCa(replace_ca::ReplaceCaArgs),
    /// Revoke a certificate in the running ranch, and end its connections.
    Revoke(revoke::RevokeArgs),
    /// List certificates with their ids, owners and expiry dates.
    Show(LocationArgs),
    /// Print ca.crt, with which clients verify this machine's router.
    Ca(LocalArgs),
}

/// The directory of the certificates, and the configuration of the ranch.
#[derive(Debug, Args)]
pub struct LocationArgs {
    /// Certificate directory [default: [tls] dir, else certs].
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    #[command(flatten)]
    local: LocalArgs,
}

/// Properties of new certificates.
#[derive(Debug, Args)]
pub struct CertArgs {
    /// Certificate lifetime in days.
    #[arg(long, default_value_t = DAYS, value_parser = duration::days(1..=36_500))]
    days: u32,
    /// Additional host name or IP address, such as the one at which clients reach the router by
    /// HTTPS; may be repeated.
    #[arg(long = "san", value_name = "HOST")]
    sans: Vec<String>,
}

/// Arguments of `ranch certs init`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch certs init --san ranch.example.org

Then set `[tls] dir` in ranch.toml, copy the files to the machines as printed, and keep ca.key
where none of them can read it.")]
pub struct InitArgs {
    /// CA lifetime in days.
    #[arg(long, default_value_t = CA_DAYS, value_parser = duration::days(1..=36_500))]
    ca_days: u32,
    /// Create only the CA.
    #[arg(long)]
    ca_only: bool,
    #[command(flatten)]
    cert: CertArgs,
    #[command(flatten)]
    location: LocationArgs,
}

/// Arguments of `ranch certs issue`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch certs issue node4
  ranch certs issue router --san ranch.example.org
  ranch certs issue --all

For a machine that joins by token and is not in ranch.toml, with an id that no node has had:
  ranch certs issue node4 --id 4")]
pub struct IssueArgs {
    /// Nodes by name or id, or `router` for all routers.
    #[arg(value_name = "NAME", required_unless_present = "all")]
    names: Vec<String>,
    /// All nodes and `router`, except those that already have a certificate.
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// Id of a node that is not in ranch.toml; no node may have had it.
    #[arg(long, conflicts_with = "all", value_parser = clap::value_parser!(u32).range(1..))]
    id: Option<u32>,
    /// Overwrite existing certificates and keys.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    cert: CertArgs,
    #[command(flatten)]
    location: LocationArgs,
}

/// Arguments of `ranch certs rotate`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch certs rotate           renew all certificates and keys
  ranch certs rotate node2     renew only one node's

To replace the CA, run three commands. After each, copy the files as printed and wait a few
seconds:
  ranch certs rotate --ca           ca.crt, with both CAs: to all machines
  ranch certs rotate                certificates from the new CA: each to its machine
  ranch certs rotate --drop-old-ca  ca.crt, with the new CA only: to all machines")]
pub struct RotateArgs {
    /// Nodes by name or id, or `router` [default: all that have a certificate].
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Create a new CA and trust it together with the old one. Replaces ca.key.
    #[arg(long, conflicts_with_all = ["names", "drop_old_ca"])]
    ca: bool,
    /// Trust only the newest CA, once it has issued all certificates.
    #[arg(long, conflicts_with = "names")]
    drop_old_ca: bool,
    #[command(flatten)]
    cert: CertArgs,
    #[command(flatten)]
    location: LocationArgs,
}

/// Errors of `ranch certs`.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    #[error(
        "{} already exists: `ranch certs issue --all` creates missing certificates, `ranch certs \
         rotate` renews existing ones",
        path.display()
    )]
    CaExists { path: PathBuf },
    #[error(
        "{} already exists: `ranch certs rotate {stem}` renews it, --force overwrites it",
        path.display()
    )]
    Exists { path: PathBuf, stem: String },
    #[error(
        "{} does not exist: run this command where `ranch certs init` created the CA",
        path.display()
    )]
    NoCaKey { path: PathBuf },
    #[error(
        "no [[node]] is named {name}: choose one of {known}, or `router`; for a node that is not \
         in ranch.toml, add --id"
    )]
    Unknown { name: String, known: String },
    #[error("{of} already: choose an id that no node has had, and an unused name")]
    Taken {
        /// Such as "[[node]] node1 of ranch.toml has the id 1".
        of: String,
    },
    #[error("--id needs exactly one name, as in `ranch certs issue node4 --id 4`")]
    OneId,
    #[error("{} has no certificates to renew: run `ranch certs issue --all`", dir.display())]
    NoCertificates { dir: PathBuf },
    #[error(
        "{} was issued by an older CA: run `ranch certs rotate` and copy the new certificates to \
         their machines first",
        path.display()
    )]
    StillNeeded { path: PathBuf },
    #[error(
        "{} is for {found}, but the configuration says {expected}: pass the ranch.toml of that \
         ranch with --config, or overwrite the certificate with `ranch certs issue --force`",
        path.display()
    )]
    OtherIdentity { path: PathBuf, found: String, expected: String },
    #[error("{name} is not a valid host name or IP address for --san")]
    Name { name: String },
    #[error(
        "{given} is neither a file nor the id of a certificate: `ranch certs show` and `ranch \
         status` print the ids"
    )]
    NoCertificate { given: String },
    #[error(
        "{} is not the certificate of a router or node; to replace a CA, see `ranch certs rotate \
         --help`",
        path.display()
    )]
    NotOfProcess { path: PathBuf },
    #[error("cannot create {what}: {reason}")]
    Make { what: String, reason: String },
    #[error(transparent)]
    File(#[from] TlsError),
}

impl CommandError for CertsError {}

/// Executes a subcommand.
pub async fn run(command: &CertsCommand) -> Result<(), CliError> {
    match command {
        CertsCommand::Init(args) => init(args),
        CertsCommand::Issue(args) => issue(args),
        CertsCommand::Rotate(args) => rotate(args),
        CertsCommand::ReplaceCa(args) => Box::pin(replace_ca::run(args)).await,
        CertsCommand::Revoke(args) => revoke::run(args).await,
        CertsCommand::Show(location) => {
            let (config, certs) = location.open()?;
            show::run(&config, &certs)
        }
        CertsCommand::Ca(local) => show::ca(&LocalConfig::load(local)?.config),
    }
}

impl LocationArgs {
    fn open(&self) -> Result<(Config, CertFiles), CliError> {
        let config = LocalConfig::load(&self.local)?.config;
        let dir = self.dir.clone().or_else(|| config.tls.dir.clone());
        let dir = dir.unwrap_or_else(|| DIR.into());
        Ok((config, CertFiles::new(dir)))
    }
}

impl CertArgs {
    fn options(&self) -> CertOptions {
        CertOptions { days: self.days, sans: self.sans.clone() }
    }
}

fn init(args: &InitArgs) -> Result<(), CliError> {
    let (config, certs) = args.location.open()?;
    for path in [certs.key(CA_STEM), certs.cert(CA_STEM)] {
        if path.exists() {
            return Err(CertsError::CaExists { path }.into());
        }
    }
    let subjects = if args.ca_only { Vec::new() } else { Subject::configured(&config) };
    refuse_existing(&certs, &subjects)?;
    files::create_dir(&certs)?;
    let authority = Authority::create(&certs, &config.cluster.name, args.ca_days)?;
    for subject in &subjects {
        authority.issue(&config, subject, &args.cert.options())?;
    }
    show::issued(&config, &certs, &subjects, &[])?;
    show::warn_of_ca_key(&certs);
    Ok(())
}

fn issue(args: &IssueArgs) -> Result<(), CliError> {
    let (config, certs) = args.location.open()?;
    let mut subjects = match (args.id, args.names.as_slice()) {
        (Some(id), [name]) => vec![Subject::with_id(&config, &certs, name, id)?],
        (Some(_), _) => return Err(CertsError::OneId.into()),
        (None, _) if args.all => Subject::configured(&config),
        (None, names) => Subject::named(&config, &certs, names)?,
    };
    if args.all && !args.force {
        subjects.retain(|subject| {
            !certs.cert(subject.stem()).exists() && !certs.key(subject.stem()).exists()
        });
    }
    if !args.force {
        refuse_existing(&certs, &subjects)?;
    }
    let authority = Authority::open(&certs)?;
    for subject in &subjects {
        authority.issue(&config, subject, &args.cert.options())?;
    }
    show::issued(&config, &certs, &subjects, &[])
}

fn refuse_existing(certs: &CertFiles, subjects: &[Subject]) -> Result<(), CertsError> {
    for subject in subjects {
        let stem = subject.stem();
        if let Some(path) = [certs.cert(stem), certs.key(stem)].into_iter().find(|p| p.exists()) {
            return Err(CertsError::Exists { path, stem: stem.to_owned() });
        }
    }
    Ok(())
}

fn rotate(args: &RotateArgs) -> Result<(), CliError> {
    let (config, certs) = args.location.open()?;
    if args.ca {
        let authority = Authority::open(&certs)?;
        authority.create_successor(&config.cluster.name, CA_DAYS)?;
        return show::after_new_ca(&certs);
    }
    if args.drop_old_ca {
        Authority::open(&certs)?.remove_older(&Subject::all_known(&config, &certs))?;
        return show::after_drop(&certs);
    }
    let mut subjects = Subject::all_known(&config, &certs);
    if !args.names.is_empty() {
        subjects = Subject::named(&config, &certs, &args.names)?;
    }
    subjects.retain(|subject| !args.names.is_empty() || certs.cert(subject.stem()).exists());
    if subjects.is_empty() {
        return Err(CertsError::NoCertificates { dir: certs.dir().to_owned() }.into());
    }
    for subject in &subjects {
        authority::check_identity(&certs, &config, subject)?;
    }
    let authority = Authority::open(&certs)?;
    let replaced = revoke::current_ids(&certs, &subjects);
    for subject in &subjects {
        let mut options = args.cert.options();
        options.sans.extend(authority::existing_names(&certs, subject));
        authority.issue(&config, subject, &options)?;
    }
    show::issued(&config, &certs, &subjects, &replaced)
}

#[cfg(test)]
mod tests;
