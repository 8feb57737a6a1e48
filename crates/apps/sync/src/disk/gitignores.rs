//! Finds and reads the files from which git takes its ignore rules. See gitignore(5).

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{MAIN_SEPARATOR, Path, PathBuf};

use super::repository::{self, GIT, GitSettings};
use super::{Dir, Disk, Mode, replace_file};
use crate::error::SyncError;
use crate::local::{Local as _, RuleSource};
use crate::names::{self, GITIGNORE_FILE, IGNORE_FILE};
use crate::privacy::rule_file::BYTES_MAX;
use crate::privacy::typos::meant_name;
use crate::state::State;

impl Disk {
    pub(super) fn git_rules(&self, folder: &str) -> Vec<RuleSource> {
        // Without access to a folder, the sync cannot upload its files either.
        let Ok((dir, name)) = self.locate(&format!("{folder}{GITIGNORE_FILE}")) else {
            return Vec::new();
        };
        let mut sources = Vec::new();
        if folder.is_empty() || dir.has(GIT) {
            sources = outer_rules(&self.path.join(folder), &self.git_settings);
            for source in sources.iter_mut().filter(|it| Path::new(&it.name).is_relative()) {
                source.name.insert_str(0, folder);
            }
        }
        let own = read(dir.open_file(&name, Mode::Read));
        sources.extend(own.map(|contents| self.source(folder, GITIGNORE_FILE, contents.ok())));
        if !sources.is_empty()
            && let Some(top) = repository::top_of(&self.path.join(folder))
        {
            let ignores_case = Some(self.git_settings.of(top).ignores_case);
            for source in &mut sources {
                source.ignores_case = ignores_case;
            }
        }
        sources
    }

    /// Makes this the accepted version of the ignore file, unless git has made it release files.
    /// A folder's first version is its owner's, and so is the one that an earlier release has used.
    pub(super) fn accept_ignore_file(&self, file: &[u8]) -> Result<(), SyncError> {
        let open = |home: Dir| read(home.open_file(IGNORE_FILE, Mode::Read));
        let accepted = self.home().ok().and_then(open).transpose();
        let accepted = accepted.map_err(self.error("read", IGNORE_FILE))?;
        if accepted.is_some() || self.open_spare().is_ok() {
            // An empty file may return from a stash or another branch.
            if accepted.as_deref() == Some(file) || file.trim_ascii().is_empty() {
                return Ok(());
            }
            // Git may have removed the accepted version together with the state.
            let remembered = || State::recover(self).memory.rules.join("\n").into_bytes();
            repository::check_exceptions(&self.path, &accepted.unwrap_or_else(remembered), file)?;
        }
        if self.lock.is_some() {
            let write = |home: Dir| replace_file(&home, IGNORE_FILE, |copy| copy.write_all(file));
            let written = self.home().and_then(write);
            written.map_err(self.error("write", IGNORE_FILE))?;
        }
        Ok(())
    }

    pub(super) fn other_rules(&self, folder: &str) -> Vec<RuleSource> {
        // A reserved name cannot be located.
        let path = format!("{folder}{GITIGNORE_FILE}");
        let Ok((dir, _)) = self.locate(&path) else { return Vec::new() };
        let entries = self.list_parent(&path).into_iter().flatten().flatten();
        let files = entries.filter(|entry| entry.file_type().is_ok_and(|it| it.is_file()));
        let names = files.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<_> = names.filter(|it| meant_name(it, self.naming).is_some()).collect();
        names.sort_unstable();
        let own = (!folder.is_empty()).then_some(IGNORE_FILE);
        let source = |name: &str| {
            Some(self.source(folder, name, read(dir.open_file(name, Mode::Read))?.ok()))
        };
        own.into_iter().chain(names.iter().map(String::as_str)).filter_map(source).collect()
    }

    fn source(&self, folder: &str, name: &str, contents: Option<Vec<u8>>) -> RuleSource {
        let source = RuleSource::gitignore(folder, contents);
        RuleSource {
            name: format!("{folder}{name}"),
            base: if folder.is_empty() { self.name() } else { source.base.clone() },
            meant_name: meant_name(name, self.naming),
            ..source
        }
    }
}

/// The rules that a folder gets from its repository and from the folders above it.
fn outer_rules(folder: &Path, settings: &GitSettings) -> Vec<RuleSource> {
    let Some(top) = repository::top_of(folder) else { return Vec::new() };
    let git = repository::common_dir(top);
    let mut files: Vec<_> =
        settings.of(top).excludes_file.into_iter().map(|file| (file, top)).collect();
    files.push((git.join("info").join("exclude"), top));
    let parents: Vec<_> = folder.ancestors().skip(1).take_while(|it| it.starts_with(top)).collect();
    files.extend(parents.into_iter().rev().map(|parent| (parent.join(GITIGNORE_FILE), parent)));
    let source = |(file, base): (PathBuf, &Path)| {
        let words = folder.strip_prefix(base).ok()?.components();
        let way =
            words.fold(String::new(), |way, it| way + &it.as_os_str().to_string_lossy() + "/");
        let way = names::normalized(&way).into_owned();
        // Opening a named pipe would wait for a writer.
        let contents = read(File::open(file.is_file().then_some(&file)?))?.ok();
        let name = match file.strip_prefix(base) {
            Ok(inner) => "../".repeat(way.matches('/').count()) + &inner.to_string_lossy(),
            Err(_) => file.display().to_string(),
        };
        let name = name.replace(MAIN_SEPARATOR, "/");
        let base = base.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Some(RuleSource { name, way, is_outer: true, base, contents, ..RuleSource::default() })
    };
    files.into_iter().filter_map(source).collect()
}

/// `None` if the file does not exist.
fn read(file: io::Result<File>) -> Option<io::Result<Vec<u8>>> {
    let mut contents = Vec::new();
    match file.and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut contents)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        result => Some(result.map(|_| contents)),
    }
}
