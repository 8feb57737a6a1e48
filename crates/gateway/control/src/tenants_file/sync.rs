//! One synchronisation between a tenants file and the directory. Edits go to the directory, and
//! changes made through the API go into the file. A file that cannot be written overrides nothing.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ranch_api::tenants_file::{FileContents, RejectedEntry, shapes, syntax};
use ranch_platform::atomic_file::{self, AtomicFile};
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::patch_tenant::Field;
use ranch_proto::schema::{FileEntry, FileState, TenantRecord};
use ranch_proto::{Directory, Shards, hex};
use ranch_router::toolkit::Forward;

use super::apply::{apply, execute_all, record};
use super::edits::{
    Edits, States, after_edit, after_restore, after_write_back, edits, is_newly_restored, states,
};
use super::namesakes::{self, DataDirs};
use super::plan::{Change, Kind, key_marks, patch};
use super::refusals::{self, Waiting};
use super::render::{Generations, render};
use super::sidecar::{LockedSidecar, Sidecar, digest, hidden_sibling};
use super::{Summary, TenantsFileError};

/// Maximum wait for the cluster to be bootstrapped, and for its directory.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum time for one change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum tenants named in one warning.
const NAMED_MAX: usize = 5;

/// Why the file is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trigger {
    /// The router starts, or a client requested it.
    Requested,
    /// The file or the directory may have changed.
    Changed,
}

/// A tenants file that is being followed.
#[allow(clippy::struct_excessive_bools)] // they are independent
pub(super) struct Synchronizer<S> {
    forward: Forward<S>,
    path: PathBuf,
    /// The file has existed before, so it must not be created again if it is missing.
    has_existed: bool,
    /// Edits of the file take effect only at startup and on request.
    by_hand: bool,
    /// Tenants in the file when it last agreed with the directory.
    generations: Generations,
    /// The latest contents of the sidecar, in case it cannot be written.
    last_sidecar: Sidecar,
    /// The file lacks changes made through the API, because it cannot be written.
    is_behind: bool,
    /// The file has edits that were refused.
    has_refusals: bool,
}

/// The contents of the file at one moment.
struct ReadFile {
    text: Vec<u8>,
    /// When it was last changed, in milliseconds since the Unix epoch.
    changed_ms: u64,
    /// Somebody other than a router has changed it since it was last read.
    edited: bool,
    states: States,
    edits: Edits,
    data_dirs: DataDirs,
    waiting: Waiting,
}

impl ReadFile {
    /// Records of the meta group that change because of the edits.
    fn entries(&self, directory: &Directory) -> Vec<FileEntry> {
        let ids = self.states.keys().chain(self.edits.by_id.keys());
        let ids: BTreeSet<&String> = ids.collect();
        let entry = |id: &String| {
            let (known, edit) = (directory.file_entries.get(id), self.edits.by_id.get(id));
            after_edit(known, id, self.states.get(id), edit, self.changed_ms)
        };
        ids.into_iter().filter_map(entry).collect()
    }
}

impl<S: Shards> Synchronizer<S> {
    pub(super) fn new(shards: Arc<S>, path: PathBuf) -> Self {
        let forward = Forward::new(shards, CHANGE_TIMEOUT, Arc::default());
        let (generations, last_sidecar) = (Generations::new(), Sidecar::default());
        Self {
            forward,
            path,
            has_existed: false,
            by_hand: false,
            generations,
            last_sidecar,
            is_behind: false,
            has_refusals: false,
        }
    }

    /// Whether the file lacks changes that could not be written into it, or has refused edits.
    pub(super) const fn is_unsettled(&self) -> bool {
        self.is_behind || self.has_refusals
    }

    /// Reads the file, and synchronises it with the directory.
    ///
    /// # Errors
    /// See [`TenantsFileError`]. After an error, some of the edits may have taken effect. The next
    /// synchronisation does the rest.
    pub(super) async fn synchronize(
        &mut self,
        trigger: Trigger,
    ) -> Result<Summary, TenantsFileError> {
        if !self.forward.wait_for_directory(BOOTSTRAP_TIMEOUT, Directory::is_served).await {
            return Err(TenantsFileError::NotBootstrapped);
        }
        let cluster = cluster(&self.forward.directory().read());
        let mut sidecar = LockedSidecar::acquire(&self.path, &cluster, &self.last_sidecar).await?;
        // Read before the text, so that a change in between counts as a later one.
        let changed_ms = changed_ms(&self.path);
        let (text, created) = self.read()?.ok_or(TenantsFileError::Missing)?;
        // Earlier versions ignored `active`, so treat the file as edited if it has this field and
        // its sidecar is from such a version.
        let is_unread = sidecar.contents.states().is_none()
            && text.windows(8).any(|part| part == b"\"active\"");
        let edited = is_unread || !sidecar.contents.matches_digest(&digest(&text));
        if edited && self.by_hand && trigger == Trigger::Changed {
            return Ok(Summary { is_deferred: true, ..Summary::default() });
        }
        let mut contents =
            shapes::read(&text).map_err(|source| TenantsFileError::Contents { source })?;
        let (before, waiting) = (sidecar.contents.states(), &sidecar.contents.waiting);
        let is_open = edited || waiting.has_refusals();
        if is_open {
            // An edit that matches an outdated directory would count as applied.
            let current = self.forward.catch_up().await;
            current.map_err(|source| TenantsFileError::Forward { source })?;
        }
        let mut data_dirs = sidecar.contents.data_dirs.clone();
        let (mut states, mut edits, mut refused) = {
            let (directory, before) = (self.forward.directory().read(), before.as_ref());
            namesakes::reject(&directory, &mut contents, &mut data_dirs);
            let mut states = listed_states(&directory, &contents, before);
            let is_open = is_open || before.is_some_and(|it| was_ignored(it, &states, &contents));
            let edits = is_open.then(|| edits(&directory, before, &states, changed_ms));
            let mut edits = edits.unwrap_or_default();
            self.add_restored(&directory, &contents, &states, &mut edits);
            if !edited {
                waiting.drop_overtaken(&directory, &mut contents);
            }
            let refused = refusals::of_access(&directory, &contents, &edits, &states, waiting);
            refusals::take_back(&directory, &refused, before, &mut states, &mut edits);
            (states, edits, refused)
        };
        let quotas = Box::pin(refusals::of_quotas(&self.forward, &contents, &edits)).await;
        let waiting = {
            let directory = self.forward.directory().read();
            refusals::take_back(&directory, &quotas, before.as_ref(), &mut states, &mut edits);
            refused.extend(quotas);
            edits.reset_added(&directory);
            Waiting::new(&directory, &contents, &refused)
        };
        self.has_refusals = waiting.has_refusals();
        let read = ReadFile { text, changed_ms, edited, states, edits, data_dirs, waiting };
        let mut summary = if read.edited || !read.edits.by_id.is_empty() {
            apply(&self.forward, &contents, &read.edits).await?
        } else {
            Summary { unchanged: contents.tenants.len(), ..Summary::default() }
        };
        // Like a rejected entry, one with a refused edit is left to the operator.
        contents.rejected.extend(refused);
        self.mark_keys(&contents).await?;
        summary.made = created;
        summary.warnings.extend(outdated(&read.edits.outdated));
        self.by_hand = contents.by_hand;
        self.write_back(&mut sidecar, read, &contents.rejected, &mut summary).await?;
        summary.warnings.extend(contents.warnings);
        let rejected = contents.rejected.iter().map(|rejected| rejected.error.to_string());
        summary.rejected.extend(rejected);
        Ok(summary)
    }

    /// Adds the entries of restored tenants to the edits.
    fn add_restored(
        &self,
        directory: &Directory,
        contents: &FileContents,
        states: &States,
        edits: &mut Edits,
    ) {
        for entry in &contents.tenants {
            let id = &entry.id;
            let known = directory.tenants.get(id).filter(|it| !it.is_restoring());
            let Some(known) = known.filter(|it| is_newly_restored(it)) else { continue };
            let is_latest = latest(directory, id).is_none_or(|it| states.get(id) == Some(it));
            let is_due = is_latest && self.awaits_entry(directory, states, known);
            if is_due || edits.by_id.contains_key(id) {
                after_restore(directory, entry, edits.by_id.entry(id.clone()).or_default());
            }
        }
    }

    /// Whether an entry has yet to be applied to a restored tenant, because the backup may lack its
    /// edits. The latest version may be in another router's copy of the file.
    fn awaits_entry(&self, directory: &Directory, read: &States, tenant: &TenantRecord) -> bool {
        is_newly_restored(tenant)
            && read.contains_key(&tenant.id)
            && latest(directory, &tenant.id).is_none_or(|it| it.listed)
            && self.generations.get(&tenant.id).is_none_or(|it| *it == tenant.generation)
    }

    /// The text of the file, and whether it had to be created. If the file has existed and is gone,
    /// it is not created: somebody may be about to put another one in its place.
    fn read(&mut self) -> Result<Option<(Vec<u8>, bool)>, TenantsFileError> {
        match fs::read(&self.path) {
            Ok(text) => {
                self.has_existed = true;
                Ok(Some((text, false)))
            }
            Err(error) if error.kind() == ErrorKind::NotFound && self.has_existed => Ok(None),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let text = create(&self.path).map_err(TenantsFileError::io("create"))?;
                self.has_existed = true;
                Ok(Some((text, true)))
            }
            Err(error) => Err(TenantsFileError::io("read")(error)),
        }
    }

    /// Records the contents of the file, adds what it lacks, and updates the sidecar.
    async fn write_back(
        &mut self,
        sidecar: &mut LockedSidecar,
        read: ReadFile,
        rejected: &[RejectedEntry],
        summary: &mut Summary,
    ) -> Result<(), TenantsFileError> {
        let (entries, new_text, generations, epoch) = {
            // Rendering a large file takes long, and the lock would hold up revocations.
            let directory = self.forward.directory().read().clone();
            if directory.epoch < sidecar.contents.epoch {
                // A router with a newer directory has updated the file. This router will receive
                // the same directory soon.
                return Ok(());
            }
            // For an edited file, the known generations are outdated.
            let none = Generations::new();
            let before = if read.edited { &none } else { &self.generations };
            let new_text = rendered_text(&read.text, &directory, before, rejected);
            let generations =
                directory.tenants.values().map(|known| (known.id.clone(), known.generation));
            (
                read.entries(&directory),
                new_text,
                generations.collect::<Generations>(),
                directory.epoch,
            )
        };
        record(&self.forward, entries).await?;
        self.is_behind = false;
        let (mut text, mut states) = (read.text, read.states.clone());
        if let Some(new_text) = new_text {
            match self.write(sidecar, &text, &new_text) {
                // Somebody has just saved the file. That edit takes precedence.
                Ok(false) => return Ok(()),
                Ok(true) => {
                    states = self.record_written(&states, &new_text, rejected).await?;
                    text = new_text;
                    summary.written_back = true;
                }
                Err(error) => {
                    self.is_behind = true;
                    summary.warnings.push(format!(
                        "cannot write changes made through the API into the tenants file: \
                         {error}; they remain effective"
                    ));
                }
            }
        }
        self.mark(&read.states, &states).await?;
        self.generations = generations;
        self.generations.retain(|id, _| states.contains_key(id));
        let cluster = cluster(&self.forward.directory().read());
        let mut contents = Sidecar::new(cluster, digest(&text), epoch, &states);
        (contents.data_dirs, contents.waiting) = (read.data_dirs, read.waiting);
        self.last_sidecar = contents.clone();
        if !sidecar.contents.agrees_with(&contents)
            && let Err(error) = sidecar.store(contents)
        {
            summary.warnings.push(format!("cannot write the sidecar of the tenants file: {error}"));
        }
        Ok(())
    }

    /// Writes a new text into the file. Returns false if the file has changed meanwhile.
    fn write(&self, sidecar: &mut LockedSidecar, old: &[u8], new: &[u8]) -> io::Result<bool> {
        if !sidecar.is_writable() {
            return Err(io::Error::new(
                ErrorKind::PermissionDenied,
                "this process cannot create files beside it",
            ));
        }
        sidecar.store(sidecar.contents.while_writing(digest(new)))?;
        replace(&self.path, old, new)
    }

    /// Records the text that a router has written into its file, so that no router mistakes it for
    /// an edit.
    async fn record_written(
        &self,
        before: &States,
        text: &[u8],
        rejected: &[RejectedEntry],
    ) -> Result<States, TenantsFileError> {
        let mut contents =
            shapes::read(text).map_err(|source| TenantsFileError::Contents { source })?;
        // The parser alone does not recognize namesakes and refused edits.
        let ids: BTreeSet<&String> = rejected.iter().map(|entry| &entry.id).collect();
        contents.tenants.retain(|entry| !ids.contains(&entry.id));
        let (states, entries) = {
            let directory = self.forward.directory().read();
            let mut states = states(&directory, &contents, None);
            states.retain(|id, _| !ids.contains(id));
            let kept = before.iter().filter(|(id, _)| ids.contains(id));
            states.extend(kept.map(|(id, state)| (id.clone(), state.clone())));
            let ids: BTreeSet<&String> = before.keys().chain(states.keys()).collect();
            let changed = ids.into_iter().filter(|id| before.get(*id) != states.get(*id));
            let entry = |id: &String| after_write_back(&directory, id, states.get(id));
            let entries = changed.filter_map(entry).collect();
            (states, entries)
        };
        record(&self.forward, entries).await?;
        self.mark_keys(&contents).await?;
        Ok(states)
    }

    async fn mark_keys(&self, contents: &FileContents) -> Result<(), TenantsFileError> {
        let changes = key_marks(&self.forward.directory().read(), contents);
        execute_all(&self.forward, changes).await.map(drop)
    }

    /// Marks the tenants of the file in the directory, so that removing an entry disables its
    /// tenant.
    async fn mark(&self, read: &States, states: &States) -> Result<(), TenantsFileError> {
        let changes: Vec<Change> = {
            let directory = self.forward.directory().read();
            let listed = states.keys().filter_map(|id| directory.tenants.get(id));
            let unmarked = listed.filter(|known| !known.from_file && !known.purging);
            let unmarked = unmarked.filter(|known| !self.awaits_entry(&directory, read, known));
            let mark = |known: &TenantRecord| {
                let values = TenantRecord { from_file: true, ..TenantRecord::default() };
                let commands = vec![patch(&known.id, &[Field::FromFile], values)];
                Change { tenant: known.id.clone(), commands, kind: Kind::Other }
            };
            unmarked.map(mark).collect()
        };
        execute_all(&self.forward, changes).await.map(drop)
    }
}

/// The latest state of an entry in any copy of the file.
fn latest<'a>(directory: &'a Directory, id: &str) -> Option<&'a FileState> {
    directory.file_entries.get(id)?.states.last()
}

/// As [`states`], but a rejected entry does not list a removed tenant again.
fn listed_states(
    directory: &Directory,
    contents: &FileContents,
    before: Option<&States>,
) -> States {
    let mut states = states(directory, contents, before);
    for entry in &contents.rejected {
        if directory.tenants.get(&entry.id).is_some_and(|it| !it.enabled && it.disabled_by_file) {
            states.remove(&entry.id);
        }
    }
    states
}

/// Whether a part of the file was ignored when it was last read: a rejected entry, or home zones
/// and limits on child keys before an upgrade.
fn was_ignored(before: &States, now: &States, contents: &FileContents) -> bool {
    contents.tenants.iter().any(|it| namesakes::adds_keys(it) && !before.contains_key(&it.id))
        || contents.rejected.iter().any(|it| before.get(&it.id) != now.get(&it.id))
        || now.iter().filter_map(|(id, now)| Some((before.get(id)?, now))).any(|(before, now)| {
            before.home_zone.is_empty() && !now.home_zone.is_empty()
                || KeyLimit::ALL.iter().any(|it| it.in_file(before) == 0 && it.in_file(now) != 0)
        })
}

/// Identifies the cluster in a sidecar. A recovery may lose edits, so it makes the sidecar invalid.
fn cluster(directory: &Directory) -> String {
    let id = directory.cluster.as_ref().map_or_default(|c| hex::encode(&c.cluster_id));
    let lost = directory.removed_nodes.values().filter(|node| node.lost);
    lost.fold(id, |id, node| format!("{id}-{}", node.id))
}

/// The warning about entries that are older than a later change.
fn outdated(ids: &[String]) -> Option<String> {
    let mut named = ids.iter().take(NAMED_MAX).map(|id| format!("{id:?}")).collect::<Vec<_>>();
    if ids.len() > NAMED_MAX {
        named.push(format!("{} more", ids.len() - NAMED_MAX));
    }
    (!ids.is_empty()).then(|| {
        format!(
            "this copy of the tenants file is outdated for {}: later changes, made through the \
             API or in another copy, remain effective",
            named.join(", ")
        )
    })
}

/// When a file was last changed in any way, also by moving an older file into its place.
fn changed_ms(path: &Path) -> u64 {
    let Ok(metadata) = fs::metadata(path) else { return 0 };
    #[cfg(unix)]
    let changed = {
        use std::os::unix::fs::MetadataExt;
        metadata.ctime().saturating_mul(1_000).saturating_add(metadata.ctime_nsec() / 1_000_000)
    };
    #[cfg(not(unix))]
    let changed = metadata
        .modified()
        .ok()
        .and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok())
        .and_then(|since| i64::try_from(since.as_millis()).ok())
        .unwrap_or(0);
    u64::try_from(changed).unwrap_or(0)
}

/// The text of the file updated to match the directory; `None` if it already matches.
fn rendered_text(
    text: &[u8],
    directory: &Directory,
    generations: &Generations,
    rejected: &[RejectedEntry],
) -> Option<Vec<u8>> {
    let file = syntax::parse(text).ok()?;
    let mut new = file.clone();
    if !render(&mut new, directory, generations, rejected) {
        return None;
    }
    syntax::rewrite(text, &file, &new)
}

/// Creates a file without tenants. Only its owner may read it, because it will contain keys.
fn create(path: &Path) -> io::Result<Vec<u8>> {
    let is_toml = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));
    let text: &[u8] = if is_toml {
        b"reload_on_change = true\ntenants = []\n"
    } else {
        b"{\n  \"tenants\": [],\n  \"reload_on_change\": true\n}\n"
    };
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(path)?;
    file.write_all(text)?;
    file.sync_all()?;
    Ok(text.to_vec())
}

/// Replaces `old` by `new` atomically, and preserves the mode and, if permitted, the owner. Returns
/// false if the file no longer contains `old`.
fn replace(path: &Path, old: &[u8], new: &[u8]) -> io::Result<bool> {
    // Replace the target of a link, not the link.
    let path = fs::canonicalize(path)?;
    let metadata = fs::metadata(&path)?;
    // A fixed name, so that killed routers leave no further copies of the keys behind.
    let temporary = hidden_sibling(&path, ".ranch-new");
    let name = temporary.file_name().unwrap_or_default();
    let mut file = AtomicFile::create_named(&path, name, atomic_file::PRIVATE)?;
    file.write_all(new)?;
    file.file().set_permissions(metadata.permissions())?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        // Only a privileged process can change the owner. Any other process normally owns the file
        // already.
        let _ = std::os::unix::fs::fchown(file.file(), Some(metadata.uid()), Some(metadata.gid()));
    }
    file.sync()?;
    if fs::read(&path)? != old {
        return Ok(false);
    }
    file.rename()?;
    atomic_file::sync_dir(atomic_file::parent(&path))?;
    Ok(true)
}
