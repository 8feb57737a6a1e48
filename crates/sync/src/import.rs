//! The [privacy decision](crate::privacy) for an import, which leaves out only private files.

use std::fs::Metadata;
use std::path::{MAIN_SEPARATOR, Path};

use ranch_api::secrets::Secrets;

use crate::disk::{self, Disk};
use crate::error::SyncError;
use crate::local::Local as _;
use crate::names::{self, IGNORE_FILE};
use crate::patterns::exception_for;
use crate::privacy::{Facts, Privacy, Reason};
use crate::protection::Protection;
use crate::selection::Selection;
use crate::state::State;

pub struct ImportRules {
    privacy: Privacy,
    /// The rules of a synced folder around this one, with the path from there.
    outer: Option<(String, Box<Self>)>,
}

impl ImportRules {
    /// Reads the rules for these paths. In a synced folder, they include what the sync remembers.
    pub fn read(folder: &Path, paths: &[String]) -> Result<Self, SyncError> {
        let mut disk = Disk::inspect(folder)?;
        let State { memory, trees, .. } = State::load(&mut disk)?;
        let mut protection = Protection::new(&mut disk, memory, false)?;
        if protection.privacy.memory.count() > 0 {
            // Recognizes the files that have moved since the last sync.
            let mut scan = disk.scan(&Selection::ALL, &protection.privacy.ignore)?;
            protection.leave_out(&disk, &trees, &Selection::ALL, &mut scan);
        }
        for path in paths {
            protection.privacy.git.load(&disk, path);
        }
        protection.privacy.remember_inner_rules(&disk);
        let mut outer = None;
        if let Some(parent) = Disk::synced_parent(disk.path()).filter(|it| it != disk.path())
            && let Ok(way) = disk.path().strip_prefix(&parent)
        {
            let way = way.to_string_lossy().replace(MAIN_SEPARATOR, "/");
            let way = format!("{}/", names::normalized(&way));
            let paths: Vec<_> = paths.iter().map(|path| format!("{way}{path}")).collect();
            outer = Some((way, Box::new(Self::read(&parent, &paths)?)));
        }
        Ok(Self { privacy: protection.privacy, outer })
    }

    /// Why a file is left out, and how to import it. `allows_secrets` overrides git's rules and the
    /// built-in names, but not what the owner has listed.
    pub fn objection(&self, path: &str, file: &Metadata, allows_secrets: bool) -> Option<String> {
        if let Some((way, outer)) = &self.outer
            && let Some(reason) = outer.objection(&format!("{way}{path}"), file, true)
        {
            return Some(format!("in the synced folder around it, {reason}"));
        }
        let stat = disk::stat(file, false);
        let earlier = self.privacy.memory.kind_of(path, stat.id, false);
        let facts = Facts { is_owner_only: stat.is_owner_only, earlier, ..Facts::default() };
        let reason = match self.reason(path, facts).or_else(|| self.as_temporary_copy(path))? {
            Reason::IgnoreFile(rule) => return Some(format!("it is ignored ({rule})")),
            Reason::Remembered => "it was left out earlier",
            Reason::Copy(_) => "it may be a copy of a private file",
            _ if allows_secrets => return None,
            Reason::Name => "it may hold secrets",
            _ => "a .gitignore lists it, and it may hold secrets",
        };
        let rule = exception_for(path, false);
        Some(format!("{reason}. To import it, add this line to {IGNORE_FILE}: {rule}"))
    }

    /// Why a file is private, if it is.
    fn reason(&self, path: &str, facts: Facts) -> Option<Reason> {
        self.privacy.decide(path, facts).filter(|it| it.is_private).map(|it| it.reason)
    }

    /// A sync leaves out all temporary files. An import leaves out those whose names begin with a
    /// private file's name, such as `diary.md~` and `#diary.md#`.
    fn as_temporary_copy(&self, path: &str) -> Option<Reason> {
        self.privacy.ignore.default_against(path)?;
        let name = names::file_name(path);
        let (folder, name) = (path.strip_suffix(name)?, name.trim_start_matches(['#', '~', '$']));
        (1..=name.len()).find_map(|end| {
            let original = format!("{folder}{}", name.get(..end)?);
            let facts =
                Facts { earlier: self.privacy.memory.kind_at(&original), ..Facts::default() };
            self.reason(&original, facts).and(Some(Reason::Copy(original)))
        })
    }

    /// The secrets that keep a file from being imported.
    pub fn secrets_for(&self, path: &str, all: &Secrets) -> Secrets {
        self.privacy.ignore.secrets_for(path, all)
    }
}
