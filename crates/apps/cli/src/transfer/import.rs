//! `ranch import` stores scrolls from phext files, archives and other files, or a whole SQ
//! installation with its tenants.
//!
//! All files are read before anything is stored, so an invalid file changes nothing. Existing
//! scrolls are replaced only with `--update` or `--replace`. Afterwards the import compares the
//! scrolls that the ranch lists with the files: stored scrolls must be listed, and additional ones
//! are reported, or deleted with `--replace`. A dry run takes the same steps without writing.

mod chain;
mod deletions;
mod exported;
mod filter;
mod find;
pub mod folder;
mod hashes;
mod installation;
mod layout;
mod listed;
mod migrate;
mod reconcile;
mod report;
mod source;
mod targets;
mod upload;

use std::path::PathBuf;
use std::time::Instant;

use clap::{Args, ValueEnum};
use ranch_connection::contexts;
use ranch_connection::options::{AdminArgs, AdminKeyArg, ClientArgs, LocalArgs};
use ranch_http_client::api::TransferError;
use ranch_http_client::{Call, ClientError, Http};
use ranch_platform::plural::{counted, counted_as};
use ranch_proto::phext::PhextReadError;
use ranch_proto::{Coordinate, media_type};
use ranch_terminal::{notice, text};
use serde_json::json;

use super::payload::Payload;
use crate::account::secrets;
use crate::error::{CliError, CommandError};
use crate::output;
use crate::scrolls::windows_paths;
pub use chain::has_chain_byte;
use find::Selection;
use installation::Installation;
use migrate::Migration;
use report::Report;

/// Arguments of `ranch import`.
#[derive(Debug, Args)]
#[command(after_help = "Examples. With a tenant's key, scrolls go to that tenant:
  ranch import journal.phext --phext journal
  ranch import journal.phext --phext journal --update
                                 also replace scrolls that differ
  ranch import journal.phext --phext journal --replace --dry-run
                                 show what --replace would change and delete
  ranch import phexts/           every *.phext, each into a phext of its name
  ranch import will.tar          everything that `ranch tenant archive will` wrote
  ranch import todo.md --at notes/todo
                                 a text or binary file as one scroll
  ranch import notes/ --at notes/
                                 every file of a folder, at its path: notes/2026/todo.md

With the admin key, whole tenants are imported; a stopped import can be repeated:
  ranch import will.tar          the tenant with its settings and a new key
  ranch import tenants.json      an SQ installation: tenants, keys, quotas and phexts; also in TOML
  ranch import data/             phexts without a tenants file go to tenant `default`
  ranch import tenants.json --into ann=ann-2
                                 the file's ann becomes the tenant ann-2")]
pub struct ImportArgs {
    /// Phext file, archive, directory of such files, notes folder, SQ tenants file, or `-` for
    /// phext text from standard input.
    path: PathBuf,
    /// Store a file as the scroll at this coordinate, or the files of a folder below this path.
    #[arg(long, value_name = "COORDINATE", value_parser = parse_target, conflicts_with = "format")]
    #[arg(visible_alias = "path")]
    at: Option<String>,
    /// Import a folder file by file, even if it has phext files. Let --replace delete text scrolls
    /// with any name, not only files and documents such as *.md.
    #[arg(long, conflicts_with = "format")]
    texts: bool,
    /// File format [default: from the file name; phext for standard input].
    #[arg(long)]
    format: Option<Format>,
    /// Store files and scrolls even if they contain a key or token.
    #[arg(long)]
    allow_secrets: bool,
    /// Import the tenant ID into TENANT, which is added if necessary. An existing TENANT gets the
    /// keys of ID, even if it has another origin. Repeatable; omit `ID=` if there is only one.
    #[arg(long, value_name = "[ID=]TENANT")]
    into: Vec<String>,
    #[command(flatten)]
    policy: Policy,
    /// Number of concurrent requests, each with up to 2,000 scrolls.
    #[arg(long, value_name = "N", default_value_t = 4,
          value_parser = clap::value_parser!(u16).range(1..=1024))]
    in_flight: u16,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    admin_key: AdminKeyArg,
    #[command(flatten)]
    local: LocalArgs,
}

/// What an import may change.
#[derive(Clone, Copy, Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
struct Policy {
    /// Replace scrolls that differ, and delete none. Without this flag or --replace, they are kept
    /// and reported. In an exported folder, only the files that you have changed count.
    #[arg(long, conflicts_with = "replace")]
    update: bool,
    /// Replace scrolls that differ, and delete scrolls that are missing from the files. In an
    /// exported folder, only the files that you have changed or deleted count.
    #[arg(long)]
    replace: bool,
    /// Let --replace delete the scrolls of a phext whose files are empty.
    #[arg(long, requires = "replace")]
    allow_empty: bool,
    /// Store a migrated customer's missing scrolls even if the ranch no longer knows whether the
    /// customer has deleted them. This can bring back erased texts.
    #[arg(long, conflicts_with_all = ["update", "replace"])]
    add_missing: bool,
    /// Show what would be stored, changed and deleted, without changing anything.
    #[arg(long)]
    dry_run: bool,
}

impl Policy {
    fn overwrites(self) -> bool {
        self.update || self.replace
    }
}

/// Format of a file of scrolls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Phext text.
    Phext,
    /// One JSON object per line: `p` (the phext, optional), `c`, and `text` or, for a file,
    /// `base64` and `media_type`.
    Jsonl,
    /// An archive, as `ranch tenant archive` writes it.
    Tar,
}

/// Description of something that was not imported.
type Problem = String;

/// Why an import failed or is incomplete.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("{name}: {source}; nothing of it was stored")]
    NotPhext { name: String, source: PhextReadError },
    #[error("{name} is not a list of scrolls in JSON: {reason}; nothing of it was stored")]
    NotLines { name: String, reason: String },
    #[error("{name} cannot be a scroll: {reason}")]
    NotText { name: String, reason: &'static str },
    #[error("{name} cannot be imported as an archive: {reason}; nothing of it was stored")]
    NotArchive { name: String, reason: String },
    #[error(
        "cannot tell the format of {0} by its name, which is not *.phext, *.tar or *.jsonl: add \
         `--at notes/todo` to store it as the scroll notes/todo, or `--format phext` if it is \
         phext text",
        path.display()
    )]
    UnknownForm { path: PathBuf },
    #[error(
        "{} is named like a compressed file or a foreign archive: unpack it, and import its \
         contents. If it has another format, add --format",
        path.display()
    )]
    Packed { path: PathBuf },
    #[error(
        "nothing to import in {}: looked for *.phext, a folder of notes, and a tenants file \
         (*.json or *.toml) whose data directories have phexts",
        path.display()
    )]
    NoFiles { path: PathBuf },
    #[error(
        "{} has the directories of SQ's customers, such as {}, but no tenants file with their \
         keys: looked for *.json and *.toml in it. Copy the file of SQ's --config there. \
         Otherwise, import each directory with `--into TENANT`, or add --texts if these are notes",
        path.display(), first.display()
    )]
    NoTenantsFile { path: PathBuf, first: PathBuf },
    #[error(
        "the data directory {given} may be {} or {}: set data_dir to a path relative to the \
         tenants file; nothing was imported",
        one.display(), other.display()
    )]
    UnclearDirectory { given: String, one: PathBuf, other: PathBuf },
    #[error(
        "tenants {one} and {other} have different data directories, but only {} was found for \
         both: correct data_dir; nothing was imported",
        path.display()
    )]
    SharedDirectory { one: String, other: String, path: PathBuf },
    #[error("--into {argument}: {reason}")]
    Into { argument: String, reason: &'static str },
    #[error("nothing was imported, to keep customers apart:\n{}", conflicts.join("\n"))]
    Conflicts { conflicts: Vec<String> },
    #[error(
        "--phext and --at apply to a single file, but {} contains several: import them one by one",
        path.display()
    )]
    OnePhext { path: PathBuf },
    #[error(
        "the name of {} is not a valid phext name: rename the file, or import it alone with \
         --phext",
        path.display()
    )]
    FileName { path: PathBuf },
    #[error(
        "cannot read the tenants file {}: {reason}. To store it as a text, add `--at notes/todo`",
        path.display()
    )]
    TenantsFile { path: PathBuf, reason: String },
    #[error(
        "{} and {} both list tenants: import one of them by itself", one.display(), other.display()
    )]
    SeveralTenantsFiles { one: PathBuf, other: PathBuf },
    #[error(
        "{} is a synced folder, and this import would undo what others have written since the last \
         sync: use `ranch sync`",
        path.display()
    )]
    Synced { path: PathBuf },
    #[error("{} is not imported: {reason}", path.display())]
    LeftOut { path: PathBuf, reason: String },
    #[error("--at: {reason}")]
    At { reason: String },
    #[error(
        "{name} contains the byte 0x02 or 0x03, with which libphext joins phexts, but does not end \
         with 0x03: it may be truncated; nothing of it was stored. If these bytes belong to the \
         texts, add `--format phext` to an import of this file alone, with its `--phext` and its \
         tenant's key"
    )]
    OpenChain { name: String },
    #[error("{}, see above: remove the causes and import again", counted(*count, "problem"))]
    Problems { count: usize },
    #[error(
        "stopped at {at} of {name}, at least {} stored: {source}",
        counted_as(*stored, "scroll is", "scrolls are")
    )]
    Stopped { name: String, at: Coordinate, stored: u64, source: Box<TransferError> },
    #[error(
        "the ranch does not list {} of {name}, such as {first}: import again, unless somebody has \
         deleted scrolls meanwhile",
        counted(*missing, "stored scroll")
    )]
    Missing { name: String, missing: usize, first: Coordinate },
}

impl CommandError for ImportError {}

/// Imports a file, a directory, an archive or an SQ installation.
pub async fn run(args: ImportArgs) -> Result<(), CliError> {
    let keys = [args.client.key.as_ref(), args.admin_key.admin_key.as_ref()];
    let secrets = (!args.allow_secrets).then(|| secrets::known(&keys, &args.local));
    let hashes =
        contexts::directory().filter(|_| !args.policy.dry_run).map(|it| it.join("imports"));
    let selection = Selection {
        hashes: hashes.as_deref(),
        phext: args.client.phext.as_deref(),
        format: args.format,
        at: args.at.as_deref(),
        texts: args.texts,
        secrets: secrets.as_ref(),
    };
    let has_owner = args.client.key.is_some();
    let is_told = args.at.is_some() || args.format.is_some() || args.texts;
    let tenants_file =
        if is_told { None } else { Installation::tenants_file(&args.path, !has_owner)? };
    let mut installation = if let Some(file) = tenants_file {
        Installation::read(&args.path, &file)?
    } else {
        if !is_told {
            layout::refuse_customers(&args.path)?;
        }
        let mut found = find::in_path(&args.path, selection)?;
        // Like a tenants file, an archive with its settings returns scrolls to their own tenant.
        if has_owner || found.settings.is_none() {
            found.sources.iter_mut().for_each(|source| source.secrets.clone_from(&secrets));
        }
        let has_texts = found.sources.iter().any(source::Source::is_folder);
        // Only an administrator can restore a tenant. Texts and single files need a key to
        // determine their tenant.
        if has_owner || has_texts || !(found.settings.is_some() || args.path.is_dir()) {
            Installation::of_one_tenant(&args.path, found)?
        } else {
            Installation::of_archive(&args.path, found)?
        }
    };
    targets::rename(&mut installation.tenants, &args.into)?;
    for remark in &installation.remarks {
        notice(&text::escaped(remark));
    }
    store(args, installation).await
}

/// Stores what was found, and reports the result.
async fn store(args: ImportArgs, mut installation: Installation) -> Result<(), CliError> {
    let ImportArgs { path, client, admin_key, local, in_flight, policy, .. } = args;
    if policy.dry_run && !output::is_json() {
        migrate::show_files(&installation)?;
    }
    if installation.tenants.iter().all(|tenant| tenant.files.is_empty()) {
        migrate::report_problems(&installation.problems)?;
    }
    let (started, scrolls) = (Instant::now(), installation.extent().scrolls);
    let mut report = Report { dry_run: policy.dry_run, scrolls, ..Report::default() };
    let mut is_refused = false;
    let migrated = async {
        let http = if installation.needs_admin() {
            AdminArgs { url: client.url, key: admin_key, local }.http()?.0
        } else {
            client.http_with(&local)?
        };
        if policy.dry_run && !policy.overwrites() {
            check_connection(&http, installation.needs_admin()).await?;
        }
        if installation.needs_admin() {
            let conflicts = targets::choose(&http, &mut installation.tenants).await?;
            is_refused = !conflicts.is_empty();
            if is_refused {
                return Err(ImportError::Conflicts { conflicts }.into());
            }
        }
        Migration::new(http, in_flight.into(), policy, &mut report).run(&installation).await
    };
    let migrated = migrated.await;
    if output::is_json() {
        // An import that has stopped prints its report, too, because new keys are shown only once.
        let mut json = json!(report);
        json["problems"] = [&installation.problems[..], &report.problems].concat().into();
        json["error"] = migrated.as_ref().err().map(ToString::to_string).into();
        output::json(&json)?;
    } else if migrated.is_ok() {
        report.print_text(&path, &installation, started.elapsed())?;
    }
    match migrated {
        // The files can be checked without a ranch, if the import would only add scrolls.
        Err(error) if policy.dry_run && !policy.overwrites() && !is_refused => {
            notice(&format!("the files were not compared with the ranch: {error}"));
        }
        migrated => migrated?,
    }
    let problems = if policy.dry_run { Vec::new() } else { report.problems };
    migrate::report_problems(&[installation.problems, problems].concat())
}

/// Fails at once if the ranch is unreachable, for a dry run that can do without it.
async fn check_connection(http: &Http, is_admin: bool) -> Result<(), ClientError> {
    let path = if is_admin { "/api/v2/admin/tenants?limit=1" } else { "/api/v2/version" };
    match http.without_retries().ask_bytes(&Call::get(path, "checking the key")).await {
        Err(error) if error.is_transient() && !matches!(error, ClientError::Unreachable { .. }) => {
            Ok(())
        }
        checked => checked.map(drop),
    }
}

/// Checks a coordinate, or a path that ends with `/`.
fn parse_target(text: &str) -> Result<String, String> {
    windows_paths::parse_target(text)?;
    let file = if text.ends_with('/') { "x" } else { "" };
    let parsed = Coordinate::parse(&format!("{text}{file}"));
    parsed.map(|_| text.to_owned()).map_err(|error| error.to_string())
}

/// Totals of what is imported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    scrolls: u64,
    bytes: u64,
    /// Scrolls that contain U+FFFD, which indicates that text was lost in an earlier conversion.
    with_lost_text: u64,
    /// Lines with an empty text, which are skipped.
    empty_texts: u64,
    /// XXH3-128 of the phext text, as the ranch calculates it.
    checksum: Option<u128>,
}

impl Totals {
    /// The totals of one scroll.
    fn of(payload: &Payload) -> Self {
        let is_lossy = |text: &str| text.contains(char::REPLACEMENT_CHARACTER);
        let text = payload.source.in_memory().filter(|_| payload.media_type.is_none());
        // Few texts are lossy, so few are checked twice.
        let lossy = text.filter(|text| str::from_utf8(text).is_ok_and(is_lossy));
        let with_lost_text = lossy.is_some_and(|text| media_type::is_text(text)).into();
        Self { scrolls: 1, bytes: payload.size(), with_lost_text, ..Self::default() }
    }

    /// The sum has no checksum.
    fn plus(self, other: Self) -> Self {
        Self {
            scrolls: self.scrolls + other.scrolls,
            bytes: self.bytes + other.bytes,
            with_lost_text: self.with_lost_text + other.with_lost_text,
            empty_texts: self.empty_texts + other.empty_texts,
            checksum: None,
        }
    }
}
