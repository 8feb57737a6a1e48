//! The [privacy decision](crate::privacy) for an import. It leaves out what a sync of the source
//! would, and what the synced folders around and inside the source leave out.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::path::Path;

use ranch_api::secrets::Secrets;

use crate::disk::{self, Disk};
use crate::error::SyncError;
use crate::names::{self, IGNORE_FILE};
use crate::patterns::exception_for;
use crate::privacy::{Facts, Privacy, Reason, Verdict};
use crate::protection::Protection;
use crate::selection::Selection;
use crate::state::State;

/// The rules of the [ruling folder](Disk::ruling_folder), and then those of folders further in.
pub struct ImportRules(Vec<FolderRules>);

/// Why a file is left out.
pub struct Objection {
    /// The file, or the folder to which the reason applies, as a path within the source.
    pub entry: String,
    /// It includes the way to import the entry.
    pub reason: String,
}

struct FolderRules {
    privacy: Privacy,
    /// The paths from the folder to the source, and from the source to the folder. At least one is
    /// empty, and the other ends with `/`.
    way: String,
    prefix: String,
    /// The folder as messages name it; empty if it is the source.
    place: String,
    /// Whether the user has asked for files by name, although git may ignore them.
    is_named: bool,
}

impl ImportRules {
    /// Reads the rules for these paths. In a synced folder, they include what the sync remembers.
    pub fn read(folder: &Path, paths: &[String]) -> Result<Self, SyncError> {
        let source = dunce::canonicalize(folder).map_err(SyncError::file("open", folder))?;
        let top = Disk::ruling_folder(&source).unwrap_or(&source);
        let mut outer = FolderRules::read(top, &source, paths)?;
        outer.is_named = top != source && outer.privacy.decide_for_new_note(&outer.way).is_some();
        // The source's own rules then say what git would ignore in it.
        let own = outer.is_named.then(|| source.clone());
        let folders: BTreeSet<_> = paths.iter().flat_map(|path| names::folders_of(path)).collect();
        let synced =
            folders.into_iter().map(|it| source.join(it)).filter(|it| Disk::was_synced(it));
        let inner = own.into_iter().chain(synced).map(|it| FolderRules::read(&it, &source, paths));
        [Ok(outer)].into_iter().chain(inner).collect::<Result<_, _>>().map(Self)
    }

    /// As [`ImportRules::read`], for files that the user has named, so that git has no say.
    pub fn for_named_files(folder: &Path) -> Result<Self, SyncError> {
        let mut rules = Self::read(folder, &[])?;
        rules.0.iter_mut().for_each(|it| it.is_named = true);
        Ok(rules)
    }

    /// Why a file that is imported by itself is left out, if a folder around it has rules.
    pub fn objection_to(file: &Path, allows_secrets: bool) -> Result<Option<String>, SyncError> {
        // A pipe has no path.
        let (Ok(full), Ok(metadata)) = (dunce::canonicalize(file), file.metadata()) else {
            return Ok(None);
        };
        let folder = full.parent().filter(|it| Disk::ruling_folder(it).is_some());
        let Some((folder, name)) = folder.zip(full.file_name()) else { return Ok(None) };
        let name = names::normalized(&name.to_string_lossy()).into_owned();
        let objection = Self::for_named_files(folder)?.objection(&name, &metadata, allows_secrets);
        Ok(objection.map(|it| it.reason))
    }

    /// Why a file is left out. `allows_secrets` lets in files that are named like secrets, unless
    /// the owner has listed them.
    pub fn objection(
        &self,
        name: &str,
        file: &Metadata,
        allows_secrets: bool,
    ) -> Option<Objection> {
        self.0.iter().rev().find_map(|rules| rules.objection(name, file, allows_secrets))
    }

    /// How to release a file.
    pub fn advice(&self, name: &str) -> String {
        self.0[0].advice(&format!("{}{name}", self.0[0].way), false)
    }

    /// The secrets that keep a file from being imported.
    pub fn secrets_for(&self, name: &str, all: &Secrets) -> Secrets {
        self.0[0].privacy.ignore.secrets_for(&format!("{}{name}", self.0[0].way), all)
    }
}

impl FolderRules {
    /// `paths` begin at the source.
    fn read(folder: &Path, source: &Path, paths: &[String]) -> Result<Self, SyncError> {
        let between = |outer: &Path, inner: &Path| -> String {
            let words = inner.iter().skip(outer.iter().count());
            words.map(|it| names::normalized(&it.to_string_lossy()).into_owned() + "/").collect()
        };
        let (way, prefix) = (between(folder, source), between(source, folder));
        let place = (folder != source).then(|| folder.join("").display().to_string());
        let name_folder = |error: SyncError| {
            if folder == source {
                return error;
            }
            let (path, source) = (folder.join(""), io::Error::other(error.to_string()));
            SyncError::File { action: "read the `ranch sync` rules of", path, source }
        };
        let mut disk = Disk::inspect(folder)?;
        let mut state = State::load(&mut disk).map_err(name_folder)?;
        let memory = std::mem::take(&mut state.memory);
        let mut protection = Protection::new(&mut disk, memory, true).map_err(name_folder)?;
        if Disk::was_synced(folder) {
            // Recognizes the files and folders that have moved since the last sync.
            let mut scan = protection.scan(&mut disk, &state.trees, &Selection::ALL)?;
            protection.leave_out(&disk, &state, &Selection::ALL, &mut scan);
        }
        let mut privacy = protection.privacy;
        privacy.git.load(&disk, &way);
        for path in paths.iter().filter_map(|path| path.strip_prefix(&prefix)) {
            privacy.git.note_file(&disk, &format!("{way}{path}"));
        }
        privacy.remember_inner_rules(&disk);
        Ok(Self { privacy, way, prefix, place: place.unwrap_or_default(), is_named: false })
    }

    fn objection(&self, name: &str, file: &Metadata, allows_secrets: bool) -> Option<Objection> {
        let Self { privacy, way, prefix, place, is_named } = self;
        let (path, stat) =
            (&format!("{way}{}", name.strip_prefix(prefix)?), disk::stat(file, false));
        let earlier = privacy.memory.kind_of(path, stat.id, false);
        let facts = Facts { is_owner_only: stat.is_owner_only, earlier, ..Facts::default() };
        let counts = |it: &Verdict| match it.reason {
            _ if *is_named && !it.is_private => false,
            Reason::Name => !allows_secrets,
            Reason::Mistyped { is_git: false, .. } => true,
            _ if allows_secrets && it.rule().is_some() => {
                !is_named && !privacy.is_named_private(path)
            }
            _ => true,
        };
        let verdict = privacy.decide(path, facts).and_then(|it| {
            if counts(&it) { Some(it) } else { privacy.decide_as_copy(path, facts).filter(counts) }
        });
        let Some(verdict) = verdict else {
            privacy.ignore.default_against(path).filter(|_| !is_named)?;
            let reason = format!("it is a temporary file. {}", self.advice(path, false));
            return Some(Objection { entry: name.to_owned(), reason });
        };
        let entry = Some(verdict.entry(path)).filter(|it| it.len() > way.len()).unwrap_or(path);
        let advice = self.advice(entry, entry != path);
        let reason = match &verdict.reason {
            Reason::IgnoreFile(rule) => format!(
                "it is ignored ({place}{rule}). To import it anyway, use a copy outside the folder \
                 that ignores it"
            ),
            Reason::Mistyped { rule, typo, .. } => {
                format!("`{place}{rule}` seems to mean it, but {typo}. {advice}")
            }
            Reason::Misnamed => format!("it is a misnamed ignore file. {advice}"),
            Reason::Remembered => format!("it was left out earlier. {advice}"),
            Reason::Copy(_) => format!("it may be a copy of a file that is left out. {advice}"),
            Reason::Name => format!("it may hold secrets. {advice}"),
            _ => format!("git ignores it ({}). {advice}", verdict.rule().unwrap_or_default()),
        };
        Some(Objection { entry: format!("{prefix}{}", &entry[way.len()..]), reason })
    }

    fn advice(&self, entry: &str, is_folder: bool) -> String {
        let rule = exception_for(entry, is_folder);
        format!("To import it, add this line to {}{IGNORE_FILE}: {rule}", self.place)
    }
}
