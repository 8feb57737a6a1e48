//! The [privacy decision](crate::privacy) for an import, which leaves out only private files.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::path::Path;

use ranch_api::secrets::Secrets;

use crate::disk::{self, Disk};
use crate::error::SyncError;
use crate::names::{self, IGNORE_FILE};
use crate::patterns::exception_for;
use crate::privacy::{Facts, Privacy, Reason};
use crate::protection::Protection;
use crate::selection::Selection;
use crate::state::State;

pub struct ImportRules {
    privacy: Privacy,
    /// The path from the [folder with the rules](Disk::ruling_folder), empty or ending with `/`.
    way: String,
    /// That folder as messages name it; empty if it is the imported one.
    place: String,
    /// The rules of each synced folder further in, with its path from that folder and a `/`.
    inner: Vec<(String, Self)>,
}

impl ImportRules {
    /// Reads the rules for these paths. In a synced folder, they include what the sync remembers.
    pub fn read(folder: &Path, paths: &[String]) -> Result<Self, SyncError> {
        let full = dunce::canonicalize(folder).map_err(SyncError::file("open", folder))?;
        let top = Disk::ruling_folder(&full).unwrap_or(&full);
        let (mut way, mut place) = (String::new(), String::new());
        for word in full.iter().skip(top.iter().count()) {
            way.push_str(&names::normalized(&word.to_string_lossy()));
            way.push('/');
            place = top.join("").display().to_string();
        }
        let paths: Vec<_> = paths.iter().map(|path| format!("{way}{path}")).collect();
        let mut rules = Self::load(top, way, place, paths.iter().map(String::as_str))?;
        let folders: BTreeSet<_> = paths.iter().flat_map(|path| names::folders_of(path)).collect();
        for name in folders.into_iter().filter(|it| Disk::was_synced(&top.join(it))) {
            let (prefix, synced) = (format!("{name}/"), top.join(name).join(""));
            let own = paths.iter().filter_map(|path| path.strip_prefix(prefix.as_str()));
            let inner = Self::load(&synced, String::new(), synced.display().to_string(), own)?;
            rules.inner.push((prefix, inner));
        }
        Ok(rules)
    }

    /// Reads one folder's rules for paths that begin there.
    fn load<'a>(
        top: &Path,
        way: String,
        place: String,
        paths: impl Iterator<Item = &'a str>,
    ) -> Result<Self, SyncError> {
        let mut disk = Disk::inspect(top)?;
        let name_folder = |error: SyncError| {
            if place.is_empty() {
                return error;
            }
            let source = io::Error::other(error.to_string());
            SyncError::File { action: "read the `ranch sync` rules of", path: top.into(), source }
        };
        let State { memory, trees, .. } = State::load(&mut disk).map_err(name_folder)?;
        let mut protection = Protection::new(&mut disk, memory, false).map_err(name_folder)?;
        if protection.privacy.memory.count() > 0 {
            // Recognizes the files that have moved since the last sync.
            let mut scan = protection.scan(&mut disk, &trees, &Selection::ALL)?;
            protection.leave_out(&disk, &trees, &Selection::ALL, &mut scan);
        }
        protection.privacy.git.load(&disk, &way);
        for path in paths {
            protection.privacy.git.note_file(&disk, path);
        }
        protection.privacy.remember_inner_rules(&disk);
        Ok(Self { privacy: protection.privacy, way, place, inner: Vec::new() })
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
        Ok(Self::read(folder, &[])?.objection(&name, &metadata, allows_secrets))
    }

    /// Why a file is left out, and how to import it. `allows_secrets` overrides git's rules and the
    /// built-in names, but not what the owner has listed.
    pub fn objection(&self, name: &str, file: &Metadata, allows_secrets: bool) -> Option<String> {
        let path = &format!("{}{name}", self.way);
        let further_in = self.inner.iter().find_map(|(prefix, rules)| {
            rules.objection(path.strip_prefix(prefix.as_str())?, file, allows_secrets)
        });
        if further_in.is_some() {
            return further_in;
        }
        let stat = disk::stat(file, false);
        let earlier = self.privacy.memory.kind_of(path, stat.id, false);
        let facts = Facts { is_owner_only: stat.is_owner_only, earlier, ..Facts::default() };
        let own = self.reason(path, facts, allows_secrets);
        let reason = match own.or_else(|| self.as_copy(path, allows_secrets))? {
            Reason::IgnoreFile(rule) => {
                let advice = "To import it anyway, use a copy outside the folder that ignores it";
                return Some(format!("it is ignored ({}{rule}). {advice}", self.place));
            }
            Reason::Mistyped { rule, typo, .. } => {
                let (place, advice) = (&self.place, self.advice(name));
                return Some(format!("`{place}{rule}` seems to mean it, but {typo}. {advice}"));
            }
            Reason::Misnamed => "it is a misnamed ignore file",
            Reason::Remembered => "it was left out earlier",
            Reason::Copy(_) => "it may be a copy of a private file",
            Reason::Name => "it may hold secrets",
            _ => "a .gitignore lists it, and it may hold secrets",
        };
        Some(format!("{reason}. {}", self.advice(name)))
    }

    /// How to release a file.
    pub fn advice(&self, name: &str) -> String {
        let rule = exception_for(&format!("{}{name}", self.way), false);
        format!("To import it, add this line to {}{IGNORE_FILE}: {rule}", self.place)
    }

    /// Why a file is private, if it is.
    fn reason(&self, path: &str, facts: Facts, allows_secrets: bool) -> Option<Reason> {
        let reason = self.privacy.decide(path, facts).filter(|it| it.is_private)?.reason;
        let is_firm =
            matches!(reason, Reason::IgnoreFile(_) | Reason::Remembered | Reason::Copy(_))
                || matches!(reason, Reason::Mistyped { is_git: false, .. } | Reason::Misnamed);
        (is_firm || !allows_secrets).then_some(reason)
    }

    /// A sync leaves out all temporary files. An import leaves out those whose names begin with a
    /// private file's name, such as `diary.md~` and `#diary.md#`. Other copies get here if their
    /// own rule is overridden.
    fn as_copy(&self, path: &str, allows_secrets: bool) -> Option<Reason> {
        let (ignore, name) = (&self.privacy.ignore, names::file_name(path));
        let (folder, name) = (path.strip_suffix(name)?, name.trim_start_matches(['#', '~', '$']));
        let longest = ignore.default_against(path).map_or(0, |_| name.len());
        let starts = (1..=longest).filter_map(|end| Some(format!("{folder}{}", name.get(..end)?)));
        let copies = names::copied_from(path).filter(|(entry, _)| !ignore.releases(path, entry));
        starts.chain(copies.map(|(_, original)| original)).find_map(|original| {
            let facts =
                Facts { earlier: self.privacy.memory.kind_at(&original), ..Facts::default() };
            self.reason(&original, facts, allows_secrets).and(Some(Reason::Copy(original)))
        })
    }

    /// The secrets that keep a file from being imported.
    pub fn secrets_for(&self, name: &str, all: &Secrets) -> Secrets {
        self.privacy.ignore.secrets_for(&format!("{}{name}", self.way), all)
    }
}
