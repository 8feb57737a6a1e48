//! Finds the files to import. Their names determine their format. A file with another name is
//! refused, or reported if it is in a directory. A directory without such files may be a folder of
//! notes (`folder.rs`).
//!
//! ```text
//! NAME.phext                  phext text of the phext NAME
//! .phext                      SQ's phext for requests without `p`: the default phext
//! NAME.named-scrolls.jsonl    what an export of NAME could not write as phext text
//! named-scrolls.jsonl         the same for all phexts of an archive
//! tenant.json                 the settings of an archived tenant
//! ```
//!
//! Files that people may have edited are decoded, and chains of phexts are split. The files of an
//! archive are taken as they are.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use ranch_api::admin::ProfileName;
use ranch_api::secrets::Secrets;
use ranch_http_client::api::NewTenant;
use ranch_platform::plural::counted;
use ranch_proto::Coordinate;
use ranch_proto::coordinate::PATH_MARK;
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::phext::{DEFAULT_PHEXT, PhextName};
use ranch_sync::names::normalized;
use ranch_sync::{ImportRules, Objection, own_data};
use serde::Deserialize;

use super::chain::{self, Chain};
use super::source::{Input, Source, SourceFormat};
use super::{Format, ImportError, Problem, folder};
use crate::error::CliError;
use crate::transfer::text_folder::{self, Scope};
use crate::transfer::{file_name, jsonl};

/// File with a tenant's settings in an archive.
const SETTINGS_FILE: &str = "tenant.json";
/// Number of zero bytes at the end of a tar, and size of its blocks.
const TAR_END: u64 = 1_024;
const TAR_BLOCK: u64 = 512;

/// The files that were found.
#[derive(Default)]
pub struct FoundFiles {
    /// Files of scrolls, in the order of their names.
    pub sources: Vec<Source>,
    /// Whether they contain all data of a tenant, as an archive does.
    pub complete: bool,
    /// File with the settings of the tenant.
    pub settings: Option<Source>,
    /// Files that should be imported but cannot be.
    pub problems: Vec<Problem>,
    /// Other files, each with the reason why it is skipped.
    pub skipped: Vec<String>,
    /// What users should know about the files that are imported.
    pub remarks: Vec<String>,
}

/// What the command line says about the files.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selection<'a> {
    /// The phext to store scrolls in.
    pub phext: Option<&'a str>,
    /// Format of a file, whatever its name.
    pub format: Option<Format>,
    /// Coordinate of a text file. With a `/` at the end, and for a folder, the path below which to
    /// store files.
    pub at: Option<&'a str>,
    /// Whether to import a directory as a folder of notes, even if it has phext files.
    pub texts: bool,
    /// The directory with the [hashes](super::hashes) of imported folders.
    pub hashes: Option<&'a Path>,
    /// Finds the files of a folder that are left out.
    pub secrets: Option<&'a Secrets>,
}

impl Selection<'_> {
    /// The coordinate for a text file, if one is given.
    fn coordinate(&self, file: &Path) -> Result<Option<Coordinate>, CliError> {
        let Some(at) = self.at else { return Ok(None) };
        let name = if at.ends_with('/') { file.file_name() } else { None };
        let at = Coordinate::parse(&match name {
            Some(name) => {
                let folder = at.strip_prefix(PATH_MARK).unwrap_or(at).trim_start_matches('/');
                format!("{PATH_MARK}{folder}{}", name.to_string_lossy())
            }
            None => at.to_owned(),
        });
        at.map(Some).map_err(|error| ImportError::At { reason: error.to_string() }.into())
    }
}

/// The settings of an archived tenant.
#[derive(Debug, Deserialize)]
pub struct TenantSettings {
    pub tenant_id: String,
    status: String,
    /// Tells the tenant from its namesakes in other ranches.
    pub created: Option<String>,
    quota_mb: Option<f64>,
    rate_per_s: Option<f64>,
    calls_per_day: Option<u64>,
    child_keys_per_hour: Option<u64>,
    child_keys_max: Option<u64>,
    weight: Option<u64>,
    language: Option<String>,
    history_s: Option<u64>,
    #[serde(default)]
    embeddings_exclude: Vec<ranch_api::keys::ScopeRule>,
    profile: Option<String>,
    admin_email: Option<String>,
}

impl TenantSettings {
    pub fn is_enabled(&self) -> bool {
        self.status != "disabled"
    }

    /// Converts the settings to a request to add the tenant.
    pub fn into_new(self) -> NewTenant {
        // An older ranch rejects these fields, even with their defaults.
        let unless_default = |limit: KeyLimit, value: Option<u64>| {
            value.filter(|value| *value != u64::from(limit.default()))
        };
        NewTenant {
            tenant_id: self.tenant_id,
            quota_mb: self.quota_mb,
            admin_email: self.admin_email,
            key: None,
            rate_per_s: self.rate_per_s,
            calls_per_day: self.calls_per_day,
            child_keys_per_hour: unless_default(KeyLimit::PerHour, self.child_keys_per_hour),
            child_keys_max: unless_default(KeyLimit::Valid, self.child_keys_max),
            weight: self.weight,
            language: self.language,
            history_s: self.history_s,
            // The archive may come from a cluster with other zones.
            home_zone: None,
            embeddings_exclude: self.embeddings_exclude,
            profile: (self.profile.as_deref() == Some("memory")).then_some(ProfileName::Memory),
        }
    }
}

/// Finds the files at a path: standard input, a directory, an archive or a file of scrolls.
///
/// # Errors
/// When the path cannot be read, or the format of the file is unknown.
pub fn in_path(path: &Path, selection: Selection<'_>) -> Result<FoundFiles, CliError> {
    let read = |error| CliError::file("read", path)(error);
    let from_stdin = path == Path::new("-");
    if !from_stdin && path.is_dir() {
        return in_any_directory(path, selection);
    }
    if !from_stdin && !is_set_aside(path) {
        own_data::check(path)?;
        if let Some(reason) = ImportRules::objection_to(path, selection.secrets.is_none())? {
            return Err(ImportError::LeftOut { path: path.to_owned(), reason }.into());
        }
    }
    let Selection { phext, format, .. } = selection;
    let (name, input) = if from_stdin {
        let copy = Input::copy_of(io::stdin().lock());
        ("standard input".to_owned(), copy.map_err(|source| CliError::Input { source })?)
    } else {
        (path.display().to_string(), Input::at(path).map_err(read)?)
    };
    let is_regular = matches!(input, Input::File(..));
    let is_named = |extension: &str| {
        path.extension().is_some_and(|found| found.eq_ignore_ascii_case(extension))
    };
    let scroll = selection.coordinate(path)?;
    let is_tar = format.is_none() && scroll.is_none() && is_regular && is_named("tar");
    if is_tar || format == Some(Format::Tar) {
        return single_archive(&name, path, phext, &input);
    }
    if format.is_none() && scroll.is_none() && is_regular && file_name::is_packed(path) {
        return Err(ImportError::Packed { path: path.to_owned() }.into());
    }
    let input = if scroll.is_some() { input } else { input.decoded().map_err(read)? };
    let form = match (format, scroll) {
        (_, Some(at)) => SourceFormat::Text(at),
        (Some(Format::Jsonl), None) => SourceFormat::Lines,
        (Some(_), None) => SourceFormat::Phext,
        (None, None) if is_regular && is_named("jsonl") => SourceFormat::Lines,
        // A pipe has no name that determines its format.
        (None, None)
            if !is_regular || jsonl::is_phext(path) || input.has_delimiter().map_err(read)? =>
        {
            SourceFormat::Phext
        }
        (None, None) => return Err(ImportError::UnknownForm { path: path.to_owned() }.into()),
    };
    let mut found = FoundFiles::default();
    let beside = jsonl::second_file(path);
    let beside = (form == SourceFormat::Phext && is_regular && beside.is_file()).then_some(beside);
    if form == SourceFormat::Phext && format.is_none() {
        found.add_phexts(&name, phext, input)?;
    } else {
        found.sources.push(Source::new(name, phext.map(str::to_owned), form, input));
    }
    if let Some(beside) = beside {
        let name = beside.display().to_string();
        let (phext, input) = (phext.map(str::to_owned), Input::file(beside));
        found.sources.push(Source::new(name, phext, SourceFormat::Lines, input));
    }
    Ok(found)
}

/// Whether a recovery has written this file into a data directory, so that it can be imported.
fn is_set_aside(path: &Path) -> bool {
    let Ok(path) = std::path::absolute(path) else { return false };
    path.extension().is_some_and(|extension| extension == "jsonl")
        && path.parent().is_some_and(|folder| folder.ends_with("set-aside"))
}

/// Finds phext files or, if there are none, all files.
fn in_any_directory(dir: &Path, selection: Selection<'_>) -> Result<FoundFiles, CliError> {
    let Selection { phext, at, texts, .. } = selection;
    let list = || {
        own_data::check(dir)?;
        text_folder::list(dir).map_err(CliError::file("read", dir))
    };
    let scope = Scope::new(at.unwrap_or_default(), texts);
    if texts || at.is_some() {
        return Ok(folder::find(dir, &list()?, scope, selection));
    }
    let found = filtered_directory(dir, &ImportRules::read(dir, &[])?)?;
    if !found.sources.is_empty() || !found.problems.is_empty() || found.settings.is_some() {
        if phext.is_some() {
            return Err(ImportError::OnePhext { path: dir.to_owned() }.into());
        }
        return Ok(found);
    }
    let entries = list()?;
    let visible = entries.iter().filter(|entry| entry.is_file);
    let visible = visible.filter_map(|entry| entry.name.as_deref());
    let names: Vec<_> = visible.filter(|name| !text_folder::is_hidden(name)).collect();
    // Phext files in subdirectories belong to an installation whose tenants file is missing.
    let has_phexts = names.iter().any(|name| jsonl::is_phext(Path::new(name)));
    let has_documents = names.iter().any(|name| ranch_sync::names::is_document(name));
    let has_texts = has_documents || !(has_phexts || names.is_empty());
    Ok(if has_texts { folder::find(dir, &entries, scope, selection) } else { found })
}

/// Finds the files of a directory that a tenants file names. Git's rules do not apply to them.
///
/// # Errors
/// When the directory cannot be read.
pub fn in_directory(dir: &Path) -> Result<FoundFiles, CliError> {
    filtered_directory(dir, &ImportRules::for_named_files(dir)?)
}

fn filtered_directory(dir: &Path, rules: &ImportRules) -> Result<FoundFiles, CliError> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(CliError::file("read", dir))?;
    let mut paths: Vec<_> = entries.into_iter().map(|entry| entry.path()).collect();
    paths.sort();
    let is_archive = paths.iter().any(|path| path.ends_with(jsonl::ARCHIVE_FILE));
    let (mut found, mut lacks_scrolls) = (FoundFiles::default(), false);
    for path in paths {
        let shown = path.display().to_string();
        let Some(file) = path.file_name().and_then(|name| name.to_str()) else {
            if jsonl::is_phext(&path) {
                found.problems.push(ImportError::FileName { path }.to_string());
            } else {
                found.skipped.push(format!("{shown}: not named *.phext"));
            }
            continue;
        };
        let objection = path.metadata().map(|it| rules.objection(&normalized(file), &it, true));
        if let Ok(Some(Objection { reason, .. })) = objection {
            lacks_scrolls |= jsonl::is_phext(&path);
            // The phext files beside such a file lack its scrolls, so nothing may be deleted.
            let is_part = file.ends_with(jsonl::ARCHIVE_FILE);
            let list = if is_part { &mut found.problems } else { &mut found.skipped };
            list.push(format!("{shown}: {reason}"));
        } else if path.is_file() {
            found.add(file, shown, Input::file(path.clone()), is_archive);
        } else if path.is_dir() {
            found.skipped.push(format!("{shown}: a directory"));
        } else {
            found.skip_irregular(file, &shown);
        }
    }
    found.complete &= !lacks_scrolls;
    found.separate_phexts();
    Ok(found)
}

fn single_archive(
    name: &str,
    path: &Path,
    phext: Option<&str>,
    input: &Input,
) -> Result<FoundFiles, CliError> {
    if phext.is_some() {
        return Err(ImportError::OnePhext { path: path.to_owned() }.into());
    }
    in_archive(name, input)
}

/// Finds the files in a tar of `ranch tenant archive`, without unpacking it.
fn in_archive(name: &str, input: &Input) -> Result<FoundFiles, CliError> {
    let fault = |error: io::Error| not_archive(name, error.to_string());
    let whole = input.open().map_err(fault)?;
    let (mut found, mut end, mut dir) = (FoundFiles::default(), 0, None);
    let mut tar = tar::Archive::new(whole.clone());
    for entry in tar.entries_with_seek().map_err(fault)? {
        let entry = entry.map_err(fault)?;
        let (start, size) = (entry.raw_file_position(), entry.size());
        end = start.saturating_add(size).checked_next_multiple_of(TAR_BLOCK).unwrap_or(u64::MAX);
        let kind = entry.header().entry_type();
        if kind.is_dir() || kind.is_pax_global_extensions() {
            continue;
        }
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let shown = format!("{name}: {path}");
        if !kind.is_file() {
            found.skip_irregular(&path, &shown);
            continue;
        }
        let (parent, file) = path.rsplit_once('/').unwrap_or(("", &path));
        if *dir.get_or_insert_with(|| parent.to_owned()) != parent {
            let reason = "it contains several directories; unpack it and import them one by one";
            return Err(not_archive(name, reason.to_owned()));
        }
        found.add(file, shown, Input::FileRange(whole.slice(start, size)), true);
    }
    let mut zeros = Vec::new();
    whole.slice(end, TAR_END).read_to_end(&mut zeros).map_err(fault)?;
    if zeros.len() as u64 != TAR_END || zeros.iter().any(|&byte| byte != 0) {
        return Err(not_archive(name, "it is truncated; download it again".to_owned()));
    }
    found.separate_phexts();
    Ok(found)
}

fn not_archive(name: &str, reason: String) -> CliError {
    ImportError::NotArchive { name: name.to_owned(), reason }.into()
}

impl FoundFiles {
    /// Skips an entry such as a broken link. If it is named like a file of scrolls, this is a
    /// problem, because these scrolls are missing.
    fn skip_irregular(&mut self, file: &str, shown: &str) {
        let is_named = |suffix| jsonl::without_suffix(file.as_bytes(), suffix).is_some();
        let has_scrolls = is_named(jsonl::PHEXT_SUFFIX) || is_named(jsonl::ARCHIVE_FILE);
        let list = if has_scrolls { &mut self.problems } else { &mut self.skipped };
        list.push(format!("{shown}: not a regular file"));
    }

    fn add(&mut self, file: &str, shown: String, input: Input, is_archive: bool) {
        let without = |suffix: &str| {
            let stem = jsonl::without_suffix(file.as_bytes(), suffix)?;
            file.get(..stem.len())
        };
        let (stem, form) = if file == SETTINGS_FILE {
            self.settings = Some(Source::new(shown, None, SourceFormat::Lines, input));
            return;
        } else if file == "NOT-A-SNAPSHOT.txt" {
            self.remarks.push(format!("{shown}: this archive may lack scrolls that were moved"));
            return;
        } else if file == jsonl::ARCHIVE_FILE {
            self.complete = true;
            ("", SourceFormat::Lines)
        } else if let Some(stem) = without(jsonl::EXPORT_SUFFIX) {
            (stem, SourceFormat::Lines)
        } else if let Some(stem) = without(jsonl::PHEXT_SUFFIX) {
            (stem, SourceFormat::Phext)
        } else {
            let is_tenants = ["json", "toml"].iter().any(|known| {
                let extension = Path::new(file).extension();
                extension.is_some_and(|found| found.eq_ignore_ascii_case(known))
            });
            let hint =
                if is_tenants { "; import it by itself if it is a tenants file" } else { "" };
            self.skipped.push(format!("{shown}: not named *.phext{hint}"));
            return;
        };
        let phext = (!stem.is_empty()).then(|| PhextName::parse(stem)).transpose();
        let Ok(phext) = phext else {
            let error = ImportError::FileName { path: shown.into() };
            self.problems.push(error.to_string());
            return;
        };
        let phext = phext.map(PhextName::into_string);
        if form == SourceFormat::Phext && !is_archive {
            let added = input.decoded().map_err(CliError::file("read", Path::new(&shown)));
            let added = added.and_then(|input| self.add_phexts(&shown, phext.as_deref(), input));
            self.problems.extend(added.err().map(|error| error.to_string()));
        } else {
            self.sources.push(Source::new(shown, phext, form, input));
        }
    }

    /// Adds a file of phext text, which may be a chain of several phexts.
    fn add_phexts(
        &mut self,
        name: &str,
        phext: Option<&str>,
        input: Input,
    ) -> Result<(), CliError> {
        let chain = chain::split(&input).map_err(CliError::file("read", Path::new(name)))?;
        let phexts = match chain {
            Chain::None => vec![(1, input)],
            Chain::Closed(phexts) => phexts,
            Chain::Open => return Err(ImportError::OpenChain { name: name.to_owned() }.into()),
        };
        let first = phext.unwrap_or(DEFAULT_PHEXT);
        let mut names = Vec::new();
        for (number, input) in phexts {
            let (phext, shown) = if number == 1 {
                (phext.map(str::to_owned), name.to_owned())
            } else {
                (Some(format!("{first}-{number}")), format!("{name}, phext {number}"))
            };
            names.push(phext.clone().unwrap_or_else(|| first.to_owned()));
            self.sources.push(Source::new(shown, phext, SourceFormat::Phext, input));
        }
        if names.len() > 1 {
            let (phexts, names) = (counted(names.len(), "phext"), names.join(", "));
            self.remarks.push(format!("{name} contains {phexts}, which become {names}"));
        }
        Ok(())
    }

    /// Keeps only the first of several files for the same phext. SQ distinguishes `.phext`, for
    /// requests without `p`, from `index.phext`. Here both are the default phext.
    fn separate_phexts(&mut self) {
        let mut files = BTreeMap::<String, String>::new();
        self.sources.retain(|source| {
            if source.form != SourceFormat::Phext || source.is_empty() {
                return true;
            }
            let phext = source.phext.as_deref().unwrap_or(DEFAULT_PHEXT);
            match files.entry(phext.to_owned()) {
                Entry::Vacant(entry) => {
                    entry.insert(source.name.clone());
                    true
                }
                Entry::Occupied(first) => {
                    self.problems.push(format!(
                        "{}: it would go into the same phext as {}; import it alone, with --phext \
                         and another name",
                        source.name,
                        first.get()
                    ));
                    false
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    fn file(dir: &Path, name: &str, text: &[u8]) -> PathBuf {
        let path = dir.join(name);
        fs::write(&path, text).unwrap();
        path
    }

    fn one(path: &Path) -> Result<Vec<SourceFormat>, String> {
        let found = in_path(path, Selection::default()).map_err(|error| error.to_string())?;
        Ok(found.sources.into_iter().map(|source| source.form).collect())
    }

    #[test]
    fn the_name_determines_the_format() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| file(dir.path(), name, text.as_bytes());
        assert_eq!(one(&file("a.phext", "x")).unwrap(), [SourceFormat::Phext]);
        assert_eq!(one(&file(".phext", "x")).unwrap(), [SourceFormat::Phext]);
        assert_eq!(one(&file("a.jsonl", "")).unwrap(), [SourceFormat::Lines]);
        assert_eq!(one(&file("B.PHEXT", "x")).unwrap(), [SourceFormat::Phext]);
        assert_eq!(one(&file("B.Jsonl", "")).unwrap(), [SourceFormat::Lines]);
        // A scroll cannot contain a delimiter, so this is phext text whatever its name.
        assert_eq!(one(&file("backup", "x\u{17}y")).unwrap(), [SourceFormat::Phext]);
        for name in ["notes.md", "gateway.toml", "backup"] {
            let error = one(&file(name, "key = 1")).unwrap_err();
            assert!(error.contains(name) && error.contains("--at"), "{error}");
        }
        file("todo", "hay");
        let scroll = Coordinate::parse("notes/todo").unwrap();
        for at in ["notes/todo", "notes/"] {
            let selection = Selection { at: Some(at), ..Selection::default() };
            let found = in_path(&dir.path().join("todo"), selection).unwrap();
            assert_eq!(found.sources[0].form, SourceFormat::Text(scroll.clone()));
        }
    }

    #[test]
    fn an_export_includes_its_second_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = file(dir.path(), "a.phext", b"x");
        file(dir.path(), "a.named-scrolls.jsonl", b"");
        assert_eq!(one(&path).unwrap(), [SourceFormat::Phext, SourceFormat::Lines]);
    }

    #[test]
    fn other_files_in_a_directory_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.phext", "a.phext", "a.named-scrolls.jsonl", "notes.txt", "a..b.phext"] {
            file(dir.path(), name, b"x");
        }
        fs::create_dir(dir.path().join("more")).unwrap();
        let found = in_directory(dir.path()).unwrap();
        let phexts = found.sources.iter().map(|source| source.phext.as_deref().unwrap());
        assert_eq!(phexts.collect::<Vec<_>>(), ["a", "a", "b"]);
        assert!(!found.complete);
        let skipped = found.skipped.join("\n");
        assert!(skipped.contains("notes.txt") && skipped.contains("more: a directory"));
        assert!(found.problems.join("\n").contains("a..b.phext is not a valid phext name"));
        let one_phext = Selection { phext: Some("p"), ..Selection::default() };
        assert!(in_path(dir.path(), one_phext).is_err());
        assert!(one(&dir.path().join("none")).is_err());
    }

    #[test]
    fn a_broken_link_to_a_phext_is_a_problem() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("unmounted/a.phext", dir.path().join("a.phext")).unwrap();
        let found = in_directory(dir.path()).unwrap();
        assert!(found.problems.join("\n").contains("a.phext: not a regular file"));
    }

    #[test]
    fn a_chain_becomes_several_phexts() {
        let dir = tempfile::tempdir().unwrap();
        let path = file(dir.path(), "a.phext", b"one\x17two\x02three\x03");
        let phexts = |found: FoundFiles| {
            let phexts = found.sources.into_iter().map(|source| source.phext);
            (phexts.collect::<Vec<_>>(), found.problems)
        };
        let selection = Selection { phext: Some("p"), ..Selection::default() };
        let (found, _) = phexts(in_path(&path, selection).unwrap());
        assert_eq!(found, [Some("p".to_owned()), Some("p-2".to_owned())]);
        let raw = Selection { format: Some(Format::Phext), ..Selection::default() };
        assert_eq!(phexts(in_path(&path, raw).unwrap()).0, [None]);
        // The second phext of the chain would be mixed with another file.
        file(dir.path(), "a-2.phext", b"x");
        file(dir.path(), "cut.phext", b"one\x02two");
        let (found, problems) = phexts(in_directory(dir.path()).unwrap());
        assert_eq!(found, [Some("a-2".to_owned()), Some("a".to_owned())]);
        assert!(problems[0].contains("cut.phext contains") && problems.len() == 2, "{problems:?}");
        assert!(problems[1].contains("a.phext, phext 2: it would go into"), "{problems:?}");
    }

    #[test]
    fn a_directory_without_phexts_is_a_folder_of_texts() {
        let dir = tempfile::tempdir().unwrap();
        file(dir.path(), "todo.md", b"hay");
        let selection = Selection { phext: Some("p"), ..Selection::default() };
        let found = in_path(dir.path(), selection).unwrap();
        assert!(matches!(found.sources[0].form, SourceFormat::Folder(_)));
        assert_eq!(found.sources[0].phext.as_deref(), Some("p"));
        file(dir.path(), "a.phext", b"x");
        assert_eq!(one(dir.path()).unwrap(), [SourceFormat::Phext]);
    }

    #[test]
    fn sqs_unnamed_phext_is_the_default_phext() {
        let dir = tempfile::tempdir().unwrap();
        file(dir.path(), ".phext", b"x");
        let found = in_directory(dir.path()).unwrap();
        assert_eq!((found.sources.len(), found.sources[0].phext.as_deref()), (1, None));
        file(dir.path(), "index.phext", b"y");
        let found = in_directory(dir.path()).unwrap();
        assert_eq!(found.sources.len(), 1, "two phexts are not mixed");
        assert!(found.problems[0].contains("index.phext") && found.problems[0].contains("--phext"));
    }

    #[test]
    fn reads_complete_archives_without_unpacking() {
        let dir = tempfile::tempdir().unwrap();
        let mut builder = tar::Builder::new(Vec::new());
        let mut add = |name: &str, text: &[u8]| {
            let mut header = tar::Header::new_ustar();
            header.set_size(text.len() as u64);
            builder.append_data(&mut header, name, text).unwrap();
        };
        add("will/tenant.json", b"{\"tenant_id\":\"will\",\"status\":\"active\"}");
        add("will/p.phext", b"one\x17two");
        add("will/named-scrolls.jsonl", b"{\"p\":\"p\",\"c\":\"a/b\",\"text\":\"x\"}\n");
        add("will/notes.txt", b"x");
        let whole = builder.into_inner().unwrap();
        let tar = file(dir.path(), "will.TAR", &whole);
        let found = in_path(&tar, Selection::default()).unwrap();
        assert!(found.complete && found.settings.is_some() && found.problems.is_empty());
        let scrolls = found.sources.iter().map(|source| source.measure().unwrap().scrolls);
        assert_eq!(scrolls.collect::<Vec<_>>(), [2, 1]);
        assert_eq!(found.skipped.len(), 1);
        for length in [whole.len() - 512, whole.len() - 1_500, 3_000, 700, 0] {
            let cut = file(dir.path(), "cut.tar", &whole[..length]);
            let error = one(&cut).unwrap_err();
            assert!(error.contains("cut.tar"), "{length}: {error}");
        }
    }
}
