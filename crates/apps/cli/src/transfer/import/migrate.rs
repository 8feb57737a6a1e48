//! Stores the files that were found: for the tenant whose key is used, or with the admin key for
//! whole tenants, which are first added with their keys and settings.
//!
//! An interrupted import can be repeated: an existing tenant keeps its settings, a phext whose
//! checksum is the same is skipped, and a scroll that has been changed since is kept unless
//! `--update` or `--replace` is given. Likewise, what a migrated customer has deleted stays
//! deleted, and a key that has ended stays invalid. A disabled or full tenant is reported, and
//! stops no other.
//!
//! `--replace` deletes a scroll only if the files were read completely, are not empty, and all
//! their scrolls were stored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use indicatif::ProgressBar;
use ranch_http_client::api::{self, Entry, NewTenant, PhextClient, TransferError, Transfers};
use ranch_http_client::{Call, ClientError, Http};
use ranch_platform::plural::{counted, counted_as};
use ranch_proto::Coordinate;
use ranch_proto::api_key::{CHOSEN_KEY_MIN, Secret};
use ranch_proto::phext::{DEFAULT_PHEXT, checksum_hex};
use ranch_terminal::{notice, text};

use super::deletions::Deletions;
use super::folder::FolderFile;
use super::installation::{Installation, TenantData};
use super::listed::Listed;
use super::reconcile::{self, Differences, FileContents};
use super::report::{NewKey, Report};
use super::source::{Source, SourceFormat};
use super::targets::Target;
use super::upload::{self, Outcome, Upload};
use super::{ImportError, Policy, Problem, Totals, exported};
use crate::error::CliError;
use crate::output;
use crate::scrolls::scroll::undo_of_deletion;
use crate::transfer::export_record::Record;
use crate::transfer::fingerprint::Fingerprint;

/// Maximum rejected scrolls of a file that are reported individually.
const NAMED_MAX: usize = 20;
/// Interval at which the progress bar is drawn again.
const TICK: Duration = Duration::from_millis(200);

/// State of one import.
pub struct Migration<'a> {
    http: Http,
    in_flight: usize,
    policy: Policy,
    report: &'a mut Report,
    /// Present if `--update` or `--replace` imports a folder into the scrolls that it came from.
    exported: Option<Record>,
    /// What the current tenant has deleted, once a file needs that.
    deletions: Option<Deletions>,
    /// As in [`Transfers`].
    file_max_bytes: u64,
}

/// Shows the totals of all files.
pub fn show_files(installation: &Installation) -> Result<(), CliError> {
    let mut rows = vec![["tenant", "phext", "scrolls", "size"].map(str::to_owned).to_vec()];
    for tenant in &installation.tenants {
        for (source, extent) in &tenant.files {
            rows.push(vec![
                tenant.id().unwrap_or_default().to_owned(),
                source.phext.clone().unwrap_or_default(),
                extent.scrolls.to_string(),
                output::human_bytes(extent.bytes),
            ]);
        }
    }
    output::line(&text::table(&rows))
}

impl<'a> Migration<'a> {
    /// Creates an import that sends up to `in_flight` requests concurrently.
    pub(super) fn new(
        http: Http,
        in_flight: usize,
        policy: Policy,
        report: &'a mut Report,
    ) -> Self {
        Self { http, in_flight, policy, report, exported: None, deletions: None, file_max_bytes: 0 }
    }

    /// Stores everything that can be imported, and adds the rest to the problems of the report.
    ///
    /// # Errors
    /// When the ranch cannot be reached or rejects the key.
    pub async fn run(mut self, installation: &Installation) -> Result<(), CliError> {
        let bar = output::progress(installation.extent().scrolls, "importing");
        // Shows that the import goes on while a request waits.
        bar.enable_steady_tick(TICK);
        for tenant in &installation.tenants {
            let imported = self.tenant(tenant, &bar).await;
            self.go_on(tenant, imported)?;
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Turns an error that concerns only this tenant into a problem. Returns whether all went well.
    fn go_on(
        &mut self,
        tenant: &TenantData,
        result: Result<(), CliError>,
    ) -> Result<bool, CliError> {
        match (result, tenant.id()) {
            (Err(error), Some(id)) if is_about_tenant(&error) => {
                self.report.problems.push(format!("tenant {id}: {error}"));
                Ok(false)
            }
            (result, _) => result.map(|()| true),
        }
    }

    async fn tenant(&mut self, tenant: &TenantData, bar: &ProgressBar) -> Result<(), CliError> {
        let Some(new) = &tenant.new else { return self.files(tenant, bar).await };
        let (id, dry_run) = (&new.tenant_id, self.policy.dry_run);
        match tenant.target {
            Target::New if dry_run => {
                self.report.new += tenant.scrolls();
                return Ok(());
            }
            Target::New => {
                if !self.add(new, tenant).await? {
                    return Ok(());
                }
            }
            Target::Existing if dry_run => {}
            Target::Existing => self.add_keys(id, tenant, tenant.usable_keys()).await?,
            Target::Disabled => return self.leave_out(id, tenant).await,
            Target::UpToDate => {
                notice(&format!("tenant {id} exists, and already has these phexts"));
                self.report.unchanged_phexts += tenant.files.len() as u64;
                return Ok(());
            }
        }
        self.files(tenant, bar).await?;
        // An archive does not change the settings of a tenant that existed before.
        let is_settled = tenant.complete && tenant.target == Target::Existing;
        if !tenant.enabled && !is_settled && !dry_run {
            let call = Call::delete(api::admin::tenant_path(id), format!("disabling tenant {id}"));
            self.http.ask_bytes(&call).await?;
        }
        Ok(())
    }

    /// Reports a disabled tenant. That is no problem if its source disables it too, and its scrolls
    /// have arrived earlier.
    async fn leave_out(&mut self, id: &str, tenant: &TenantData) -> Result<(), CliError> {
        if !tenant.enabled && tenant.files.is_empty() {
            return Ok(());
        }
        let path = format!("{}/stats", api::admin::tenant_path(id));
        let stats =
            self.http.ask_json::<serde_json::Value>(&Call::get(path, "counting scrolls")).await;
        let stored = match stats {
            Err(error) if !error.is_transient() => None,
            stats => stats?["scrolls"].as_u64(),
        };
        let files =
            tenant.files.iter().map(|(source, _)| &*source.name).collect::<Vec<_>>().join(", ");
        let files = if files.is_empty() { "no files" } else { &files };
        let text = format!("tenant {id} ({files}): its tenant in the ranch is disabled");
        if !tenant.enabled && stored.is_some_and(|stored| stored >= tenant.scrolls()) {
            notice(&text::escaped(&format!("left out: {text}")));
        } else {
            self.report.problems.push(format!("{text}; `ranch tenant enable ID` enables it"));
        }
        Ok(())
    }

    async fn files(&mut self, tenant: &TenantData, bar: &ProgressBar) -> Result<(), CliError> {
        let mut phexts = described_phexts(tenant);
        self.deletions = None;
        if !tenant.files.is_empty() {
            self.file_max_bytes = Transfers::new(&self.scrolls(tenant, None)).await?.file_max_bytes;
        }
        let mut is_whole = true;
        for (source, extent) in &tenant.files {
            let stored = Box::pin(self.file(tenant, source, extent, &mut phexts, bar)).await;
            is_whole &= self.go_on(tenant, stored)?;
        }
        if !is_whole {
            // The scrolls that were not reached would seem to be missing from the files.
            return Ok(());
        }
        if !phexts.is_empty() {
            bar.set_prefix("checking");
        }
        for (phext, contents) in phexts {
            self.compare(tenant, &phext, contents).await?;
        }
        bar.set_prefix("importing");
        Ok(())
    }

    /// Adds a tenant with those of its previous keys that the ranch accepts. Returns false if it
    /// is left out, because it may have been purged.
    async fn add(&mut self, new: &NewTenant, tenant: &TenantData) -> Result<bool, CliError> {
        let (id, mut keys) = (&new.tenant_id, tenant.usable_keys());
        let mut first = keys.next();
        let with_key = NewTenant { key: first.map(|key| key.expose().to_owned()), ..new.clone() };
        let added = match api::admin::add_tenant(&self.http, &with_key).await {
            Err(error) if error.has_code("key-taken") && tenant.renamed_from.is_some() => {
                notice(&format!(
                    "tenant {id}: its key has ended; the new key on standard output replaces it"
                ));
                first = None;
                api::admin::add_tenant(&self.http, &NewTenant { key: None, ..with_key }).await?
            }
            Err(error) if error.has_code("key-taken") => {
                self.report.problems.push(format!(
                    "tenant {id}: its key was revoked or replaced, or its tenant was purged; \
                     `--into {id}={id}` imports it with a new key"
                ));
                return Ok(false);
            }
            added => added?,
        };
        if let (None, Some(key)) = (first, added["api_key"].as_str()) {
            // The key is shown only once, so it goes to standard output, which can be saved.
            if !output::is_json() {
                output::line(&format!("{id}\t{key}"))?;
            }
            self.report.keys.push(NewKey { tenant_id: id.clone(), api_key: key.to_owned() });
        }
        if tenant.usable_keys().next().is_none() && !tenant.keys.is_empty() {
            notice(&format!(
                "tenant {id}: its key is shorter than {CHOSEN_KEY_MIN} characters, which is \
                 allowed only in a tenants file; the new key on standard output replaces it"
            ));
        }
        self.add_keys(id, tenant, keys).await.map(|()| true)
    }

    /// Adds keys from SQ, or else the origin, by which the next import recognizes the tenant.
    async fn add_keys(
        &self,
        id: &str,
        tenant: &TenantData,
        keys: impl Iterator<Item = &Secret>,
    ) -> Result<(), CliError> {
        for key in keys {
            let body = serde_json::json!({"key": key.expose(), "label": "from SQ"});
            let call = Call::post(api::admin::keys_path(Some(id)), format!("adding a key to {id}"));
            let call = call.with("if_new", true).with_json(&body);
            let mut added = self.http.ask_json::<serde_json::Value>(&call).await;
            // Routers of 0.9.0 reject the parameter.
            if added.as_ref().is_err_and(|it| it.status() == Some(http::StatusCode::BAD_REQUEST)) {
                added = api::admin::add_key(&self.http, Some(id), body).await;
            }
            match added {
                Err(error) if error.has_code("key-taken") => notice(&format!(
                    "tenant {id}: one of its keys has ended or is in use, and is left out"
                )),
                Err(error) => return Err(error.into()),
                Ok(_) if tenant.target == Target::New => {}
                Ok(_) => notice(&format!(
                    "tenant {id} has got a key from SQ; its earlier keys stay valid until you \
                     revoke them"
                )),
            }
        }
        if let Some(origin) = &tenant.origin {
            origin.record(&self.http, id).await?;
        }
        Ok(())
    }

    fn scrolls(&self, tenant: &TenantData, phext: Option<&str>) -> PhextClient {
        PhextClient {
            http: self.http.clone(),
            phext: phext.map(str::to_owned),
            tenant: tenant.id().map(str::to_owned),
        }
    }

    /// Stores the scrolls of one file and adds them to `phexts`.
    async fn file(
        &mut self,
        tenant: &TenantData,
        source: &Source,
        extent: &Totals,
        phexts: &mut BTreeMap<Arc<str>, FileContents>,
        bar: &ProgressBar,
    ) -> Result<(), CliError> {
        let phext = source.phext.as_deref();
        let name = &source.name;
        if let Some(checksum) = extent.checksum
            && self.scrolls(tenant, phext).checksum().await? == Some(checksum_hex(checksum))
            && !(self.policy.overwrites()
                && self.scrolls(tenant, phext).has_expiring_scrolls().await?)
        {
            // The phext is identical to the file, and has no expiry to remove.
            let contents = phexts.entry(phext.unwrap_or(DEFAULT_PHEXT).into()).or_default();
            contents.numeric = false;
            bar.inc(extent.scrolls);
            self.report.unchanged_phexts += 1;
            return Ok(());
        }
        let is_one = matches!(source.form, SourceFormat::Text(_));
        if is_one && extent.scrolls == 0 && self.policy.overwrites() {
            self.report.problems.push(format!("{name} is empty; `ranch delete` deletes a scroll"));
        }
        let (scrolls, policy) = (self.scrolls(tenant, phext), self.policy);
        // The record of an export limits such an import. Any other only keeps it up to date.
        let is_limited = source.is_folder() && policy.overwrites();
        let mut record = None;
        if is_limited || !policy.dry_run {
            record = exported::find_record(source, &scrolls, is_limited).await?;
        }
        let transfers = &Transfers { client: scrolls, file_max_bytes: self.file_max_bytes };
        let mut listed = Listed::of(transfers, source, extent.scrolls).await?;
        self.read_deletions(tenant, phext.unwrap_or(DEFAULT_PHEXT)).await?;
        let mut source = source.clone();
        // The record of an export needs the contents of each file.
        if record.is_none() && !skip_same(&mut source, &mut listed, policy, phexts, bar) {
            return Ok(());
        }
        let (source, listed) = (&source, &listed);
        let (mut in_step, mut unchanged) = (Vec::new(), 0_u64);
        let (mut refused, mut kept, counts) = (Vec::new(), Vec::new(), &mut *self.report);
        let done = |scroll: super::source::Scroll, found: &Fingerprint, outcome| {
            let is_refused = matches!(outcome, Outcome::Refused(_));
            // Listing the whole phext is too expensive a check for a single scroll that the ranch
            // has acknowledged.
            let is_stored = !is_one && !is_refused && !policy.dry_run;
            let is_stored = is_stored && !matches!(outcome, Outcome::Unchanged);
            // It may expire before the check.
            let is_stored = is_stored && scroll.payload.ttl_s.is_none();
            if matches!(outcome, Outcome::Stored | Outcome::Replaced | Outcome::Same) {
                let at = &scroll.at;
                let outdated = record.as_ref().filter(|it| !it.is_unchanged(at, found));
                in_step.extend(outdated.map(|it| (at.clone(), it.digest(at, found))));
            }
            match outcome {
                Outcome::Stored => {
                    counts.new += 1;
                    counts.bytes += scroll.payload.size();
                }
                Outcome::Replaced => {
                    counts.changed += 1;
                    counts.bytes += scroll.payload.size();
                }
                Outcome::Same => {}
                Outcome::Unchanged => unchanged += 1,
                Outcome::Kept => kept.push(scroll.at.clone()),
                Outcome::Refused(error) => refused.push(error),
            }
            let contents = phexts.entry(scroll.phext).or_default();
            if contents.file.is_empty() {
                // For this phext, the archive has no phext file.
                contents.file.clone_from(name);
                (contents.numeric, contents.named) = (tenant.complete, tenant.complete);
            }
            contents.has_refused |= is_refused;
            contents.add(&scroll.at, is_stored);
        };
        let (replace, dry_run) = (policy.overwrites(), policy.dry_run);
        let exported = record.as_ref().filter(|_| is_limited);
        let deletions = self.deletions.get_or_insert_default();
        let upload =
            Upload { transfers, listed, deletions, source, bar, replace, dry_run, exported };
        upload.run(self.in_flight, done).await?;
        if !refused.is_empty() {
            let scrolls = counted_as(refused.len(), "scroll was", "scrolls were");
            bar.suspend(|| report(&refused));
            self.report.problems.push(format!("{name}: {scrolls} refused"));
        }
        if let Some(record) = record.as_mut().filter(|_| !dry_run) {
            for (at, digest) in in_step {
                record.set(&at, Some(digest));
            }
            exported::store(record);
        }
        self.exported = record.filter(|_| is_limited);
        self.report_kept(name, unchanged, &kept);
        Ok(())
    }

    /// Finds the scrolls of a phext that must stay deleted.
    async fn read_deletions(&mut self, tenant: &TenantData, phext: &str) -> Result<(), CliError> {
        if !tenant.is_migrated() || self.policy.overwrites() {
            return Ok(());
        }
        let (client, insists) = (self.scrolls(tenant, None), self.policy.add_missing);
        let mut deletions = match self.deletions.take() {
            Some(deletions) => deletions,
            None => Deletions::read(&client, insists).await?,
        };
        if insists {
            deletions.add_history(&client, phext).await?;
        }
        self.deletions = Some(deletions);
        Ok(())
    }

    /// Reports what was skipped as unchanged or deleted, and the scrolls that were not replaced.
    fn report_kept(&mut self, name: &str, unchanged: u64, kept: &[Coordinate]) {
        if let Some(record) = &self.exported {
            if unchanged > 0 {
                notice(&format!(
                    "skipped {} unchanged since the export; to upload all files, delete {}",
                    counted_as(unchanged, "file that is", "files that are"),
                    record.path.display()
                ));
            }
            self.report.problems.extend(kept.iter().map(|at| {
                format!(
                    "{at}: both the file and the scroll have changed since the export. Combine \
                     them in the file, and store it with `ranch import FILE --at PATH --update`"
                )
            }));
            return;
        }
        if unchanged > 0 && self.deletions.as_ref().is_some_and(|it| it.is_partial) {
            self.report.problems.push(format!(
                "{name}: {} missing in the ranch, which no longer knows what the customer has \
                 deleted; if an import was interrupted, --add-missing stores such scrolls",
                counted_as(unchanged, "scroll is", "scrolls are")
            ));
        } else if unchanged > 0 {
            self.report.problems.push(format!(
                "{name}: {} been deleted in the ranch; --update stores all texts of the file",
                counted_as(unchanged, "scroll has", "scrolls have")
            ));
        }
        if let Some(first) = kept.first() {
            self.report.problems.push(format!(
                "{name}: {} another text in the ranch, which was kept, such as {first}; --update \
                 stores the texts of the file",
                counted_as(kept.len(), "scroll has", "scrolls have")
            ));
        }
    }

    /// Checks that the ranch lists all stored scrolls, and reports or deletes those that the files
    /// lack.
    async fn compare(
        &mut self,
        tenant: &TenantData,
        phext: &str,
        contents: FileContents,
    ) -> Result<(), CliError> {
        if !contents.needs_comparison() {
            return Ok(());
        }
        let scrolls = self.scrolls(tenant, Some(phext));
        let name = contents.file.clone();
        // An archive has an end marker, so an empty one is not the result of truncation.
        let may_be_empty = tenant.complete || self.policy.allow_empty;
        let obstacle = if !tenant.is_whole {
            Some("they may be in other files, which could not be read")
        } else if contents.has_refused {
            Some("refused scrolls may replace them")
        } else if contents.is_empty() && !may_be_empty {
            Some("it is empty; add --allow-empty if that is intended")
        } else {
            None
        };
        let Differences { missing, mut others } = contents.compare(&scrolls).await?;
        if let Some(first) = missing.first() {
            let (missing, first) = (missing.len(), first.clone());
            return Err(ImportError::Missing { name, missing, first }.into());
        }
        if let Some(record) = &self.exported {
            others = exported::deleted(record, &scrolls, others).await?;
        }
        let Some(first) = others.first() else { return Ok(()) };
        let (count, first) = (others.len(), &first.coordinate);
        if !self.policy.replace {
            let others = format!(
                "{} has {} that {name} lacks, such as {first}; --replace deletes such scrolls",
                holder(phext),
                counted(count, "scroll")
            );
            if tenant.new.is_none() || self.policy.update {
                notice(&others);
            } else {
                // A tenant that was moved should be identical.
                let found = scrolls.checksum().await?.unwrap_or_else(|| "none".to_owned());
                self.report.problems.push(format!(
                    "{name}: the phext in the ranch has another checksum ({found}) than the file: \
                     {others}"
                ));
            }
            return Ok(());
        }
        let (left, reason) = match obstacle {
            Some(obstacle) => (count, obstacle),
            None => (self.delete(&scrolls, &name, &others).await?, "they have just changed"),
        };
        if left > 0 {
            self.report.problems.push(format!(
                "{} keeps {} that {name} lacks, because {reason}",
                holder(phext),
                counted(left, "scroll")
            ));
        }
        Ok(())
    }

    /// Deletes and reports the scrolls that `file` lacks. Returns how many have changed meanwhile.
    async fn delete(
        &mut self,
        scrolls: &PhextClient,
        file: &str,
        entries: &[Entry],
    ) -> Result<usize, CliError> {
        let (mut count, mut first) = (0_usize, None);
        let verb = if self.policy.dry_run { "would delete" } else { "deleted" };
        let mut report = |Entry { coordinate, revision, .. }: &Entry| {
            notice(&format!("{verb}: {coordinate} (revision {revision})"));
            first.get_or_insert_with(|| coordinate.clone());
            count += 1;
            if let (Some(record), Ok(at)) = (&mut self.exported, Coordinate::parse(coordinate)) {
                record.set(&at, None);
            }
        };
        if self.policy.dry_run {
            entries.iter().for_each(&mut report);
        } else {
            let deleted = reconcile::delete(scrolls, entries, &mut report).await;
            self.exported.iter().for_each(exported::store);
            deleted?;
        }
        let holder = holder(scrolls.phext.as_deref().unwrap_or(DEFAULT_PHEXT));
        notice(&format!("{verb} {} of {holder} that {file} lacks", counted(count, "scroll")));
        if let Some(first) = first.filter(|_| !self.policy.dry_run)
            && let Some(command) = undo_of_deletion(scrolls, &first).await
        {
            notice(&format!("while the history has them, restore each like this: {command}"));
        }
        self.report.deleted += count as u64;
        Ok(entries.len() - count)
    }
}

/// Takes the files out of a folder that equal their listed scrolls. Returns whether the source has
/// anything left to upload.
fn skip_same(
    source: &mut Source,
    listed: &mut Listed,
    policy: Policy,
    phexts: &mut BTreeMap<Arc<str>, FileContents>,
    bar: &ProgressBar,
) -> bool {
    let SourceFormat::Folder(folder) = &mut source.form else { return true };
    let phext = source.phext.as_deref().unwrap_or(DEFAULT_PHEXT);
    let contents = phexts.entry(phext.into()).or_default();
    let is_same = |file: &mut FolderFile| {
        listed.at(phext, &file.at).is_some_and(|it| upload::is_same(file, &it, policy.overwrites()))
    };
    for file in folder.files.extract_if(.., is_same) {
        contents.add(&file.at, !policy.dry_run);
        bar.inc(1);
    }
    if folder.files.is_empty() {
        contents.listing = std::mem::take(listed).into_entries();
    }
    !folder.files.is_empty()
}

/// Finds the phexts that a tenant's files describe completely, either only the numeric coordinates
/// or also the named ones.
fn described_phexts(tenant: &TenantData) -> BTreeMap<Arc<str>, FileContents> {
    let mut phexts = BTreeMap::<Arc<str>, FileContents>::new();
    let files = || {
        let files = tenant.files.iter().map(|(source, _)| source);
        files.map(|source| (source.phext.as_deref().unwrap_or(DEFAULT_PHEXT), source))
    };
    for (phext, source) in files().filter(|(_, source)| source.form == SourceFormat::Phext) {
        let contents = phexts.entry(phext.into()).or_default();
        contents.file.clone_from(&source.name);
        (contents.numeric, contents.named) = (true, tenant.complete);
    }
    for (phext, source) in files() {
        if let SourceFormat::Folder(folder) = &source.form {
            let contents = phexts.entry(phext.into()).or_default();
            contents.file.clone_from(&source.name);
            (contents.numeric, contents.named) = (folder.coverage.scope.has_numeric(), true);
            contents.folder = Some(folder.coverage.clone());
        }
    }
    for (source, totals) in &tenant.files {
        // This file has the scrolls that phext text cannot hold. An export never writes it empty.
        if source.form == SourceFormat::Lines
            && totals.scrolls > 0
            && let Some(contents) = phexts.get_mut(source.phext.as_deref().unwrap_or(DEFAULT_PHEXT))
        {
            contents.named = true;
        }
    }
    phexts
}

/// Names a phext in a message. Users who have only the default one have not met the word.
fn holder(phext: &str) -> String {
    if phext == DEFAULT_PHEXT { "the ranch".to_owned() } else { format!("phext {phext}") }
}

/// Whether a tenant is full or disabled, or cannot have its key.
fn is_about_tenant(error: &CliError) -> bool {
    let error = match error {
        CliError::Client(error) => error,
        CliError::Command { error, .. } => match error.downcast_ref::<ImportError>() {
            Some(ImportError::Stopped { source, .. }) => match &**source {
                TransferError::Client(error) => error,
                TransferError::Local(_) => return false,
            },
            _ => return false,
        },
        _ => return false,
    };
    error.status() == Some(http::StatusCode::INSUFFICIENT_STORAGE)
        || ["tenant-disabled", "key-taken"].iter().any(|code| error.has_code(code))
}

fn report(refused: &[ClientError]) {
    for error in refused.iter().take(NAMED_MAX) {
        notice(&format!("refused: {error}"));
    }
    if let Some(more) = refused.len().checked_sub(NAMED_MAX).filter(|more| *more > 0) {
        notice(&format!("refused: {more} more"));
    }
}

/// Prints all problems, and fails if there are any.
pub fn report_problems(problems: &[Problem]) -> Result<(), CliError> {
    for problem in problems {
        notice(&format!("not imported: {}", text::escaped(problem)));
    }
    match problems.len() {
        0 => Ok(()),
        count => Err(ImportError::Problems { count }.into()),
    }
}
