//! Reads an SQ installation: the tenants in its tenants file with their phext files. Without a
//! tenants file, a directory of phexts becomes the tenant `default`.
//!
//! A file that cannot be imported, because of its contents or its name, is reported as a
//! [`Problem`], and the rest is imported.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use ranch_api::MB;
use ranch_api::tenants_file::{self, FileKey, FileTenant, Quota};
use ranch_http_client::api::NewTenant;
use ranch_platform::plural::counted_as;
use ranch_proto::api_key::{CHOSEN_KEY_MIN, Secret};
use ranch_terminal::notice;

use super::find::{self, FoundFiles, TenantSettings};
use super::source::Source;
use super::targets::{Origin, Target};
use super::{ImportError, Problem, Totals, layout};
use crate::error::CliError;

/// Tenant for phexts without a tenants file.
const DEFAULT_TENANT: &str = "default";
/// Name of the tenants file in a data directory, without its extension.
const TENANTS_FILE: &str = "tenants";

pub struct TenantData {
    /// Request to add the tenant; `None` for the tenant whose key is used.
    pub new: Option<NewTenant>,
    /// Its id in the source, if the operator has named its tenant.
    pub renamed_from: Option<String>,
    pub target: Target,
    /// Its keys in SQ.
    pub keys: Vec<Secret>,
    /// Present if it has no usable key, by which a later import could recognize its tenant.
    pub origin: Option<Origin>,
    /// Its directory, if that identifies it because its entry has no `id`.
    pub customer: Option<PathBuf>,
    pub enabled: bool,
    /// Its files, with the totals of each.
    pub files: Vec<(Source, Totals)>,
    /// Whether the files contain all data of the tenant, as those of an archive do.
    pub complete: bool,
    /// Whether all files could be read.
    pub is_whole: bool,
}

/// Everything to import, and the problems found.
#[derive(Default)]
pub struct Installation {
    pub tenants: Vec<TenantData>,
    pub problems: Vec<Problem>,
    /// Files that are skipped, and remarks about others.
    pub remarks: Vec<String>,
}

impl Installation {
    /// Finds the tenants file at `path`: the file itself, or the one in a directory. With
    /// `any_name`, any file that lists tenants qualifies, because SQ's scripts use other names.
    ///
    /// # Errors
    /// When there are several.
    pub fn tenants_file(path: &Path, any_name: bool) -> Result<Option<PathBuf>, CliError> {
        if !path.is_dir() {
            return Ok(is_tenants_file(path).then(|| path.to_owned()));
        }
        let entries = fs::read_dir(path).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
        let entries = entries.map_err(CliError::file("read", path))?;
        let files = entries.into_iter().map(|entry| entry.path());
        let files: Vec<_> = files.filter(|file| is_tenants_file(file) && file.is_file()).collect();
        let is_named = |file: &&PathBuf| {
            file.file_stem().is_some_and(|stem| stem.eq_ignore_ascii_case(TENANTS_FILE))
        };
        let has_tenants = |file: &&PathBuf| {
            let contents = fs::read(file).ok().and_then(|text| tenants_file::read(&text).ok());
            contents.is_some_and(|contents| !contents.tenants.is_empty())
        };
        let mut found: Vec<_> = files.iter().filter(is_named).collect();
        if found.is_empty() && any_name {
            found = files.iter().filter(has_tenants).collect();
        }
        found.sort();
        match found[..] {
            [] => Ok(None),
            [file] => Ok(Some(file.clone())),
            [one, other, ..] => {
                let (one, other) = (one.clone(), other.clone());
                Err(ImportError::SeveralTenantsFiles { one, other }.into())
            }
        }
    }

    /// Reads the tenants in `file` with their phexts. `path` is the same file, or the directory
    /// that contains it. Changes nothing.
    ///
    /// # Errors
    /// When the tenants file or a directory cannot be read.
    pub fn read(path: &Path, file: &Path) -> Result<Self, CliError> {
        let file = file.to_owned();
        let text = fs::read(&file).map_err(CliError::file("read", &file))?;
        let base = file.parent().filter(|dir| !dir.as_os_str().is_empty());
        let base = base.unwrap_or(Path::new("."));
        let locate = |given: &str| layout::locate(base, given);
        let contents = tenants_file::parse_with(&text, &locate).map_err(|source| {
            let (path, reason) = (file.clone(), source.to_string());
            ImportError::TenantsFile { path, reason }
        })?;
        let mut read = Self { remarks: contents.warnings, ..Self::default() };
        let mut owners = HashMap::new();
        let is_original =
            contents.tenants.iter().any(|it| layout::is_in_place(base, given_directory(it)));
        for tenant in contents.tenants {
            let given = given_directory(&tenant).to_owned();
            let (other, place) = (tenant.id.clone(), locate(&given));
            let Some(path) = read.tenant(base, tenant)? else { continue };
            // Outside a copy, a directory with the same name may be a former customer's.
            if is_original && Path::new(&given).is_absolute() && path != place {
                return Err(ImportError::UnclearDirectory { given, one: place, other: path }.into());
            }
            if let Some((one, first)) = owners.insert(path.clone(), (other.clone(), place.clone()))
                && first != place
            {
                return Err(ImportError::SharedDirectory { one, other, path }.into());
            }
        }
        let owned: Vec<_> = owners.into_keys().chain([file.clone()]).collect();
        // Files without a tenant matter only if the whole directory was given.
        if path.is_dir() {
            read.report_unowned_files(path, &owned)?;
        }
        read.expect_files(path);
        Ok(read)
    }

    /// Files for the tenant whose key is used.
    ///
    /// # Errors
    /// When there is nothing to import.
    pub fn of_one_tenant(path: &Path, found: FoundFiles) -> Result<Self, CliError> {
        let mut read = Self::default();
        if let Some(settings) = &found.settings {
            let name = &settings.name;
            read.remarks.push(format!("skipped: {name}: settings need the admin key"));
        }
        if found.sources.is_empty() && found.problems.is_empty() {
            for remark in skipped(&found) {
                notice(&remark);
            }
            return Err(ImportError::NoFiles { path: path.to_owned() }.into());
        }
        let mut data = TenantData::default();
        read.files(found, &mut data);
        read.tenants.push(data);
        Ok(read)
    }

    /// An archived tenant, or the tenant `default` for other phexts.
    ///
    /// # Errors
    /// When the settings of the archived tenant cannot be read.
    pub fn of_archive(path: &Path, mut found: FoundFiles) -> Result<Self, CliError> {
        let settings =
            found.settings.take().map(|settings| settings.json::<TenantSettings>()).transpose()?;
        let origin = match &settings {
            Some(it) => {
                it.created.as_ref().map(|created| Origin::of_archive(&it.tenant_id, created))
            }
            None => Origin::of_directory(path, &[]),
        };
        let mut data = TenantData {
            origin,
            enabled: settings.as_ref().is_none_or(TenantSettings::is_enabled),
            new: Some(settings.map_or_else(|| named(DEFAULT_TENANT), TenantSettings::into_new)),
            ..TenantData::default()
        };
        let mut read = Self::default();
        let is_archive = found.complete;
        read.files(found, &mut data);
        read.tenants.push(data);
        if !is_archive {
            read.expect_files(path);
        }
        Ok(read)
    }

    /// Whether tenants are added, which needs the admin key.
    pub fn needs_admin(&self) -> bool {
        self.tenants.iter().any(|tenant| tenant.new.is_some())
    }

    /// Reads the files of a tenant and returns their directory.
    fn tenant(&mut self, base: &Path, tenant: FileTenant) -> Result<Option<PathBuf>, CliError> {
        let given = given_directory(&tenant).to_owned();
        // Hashes of keys are valid only in the ranch that made them.
        let keys = tenant.keys.into_iter().filter_map(FileKey::into_plain);
        let quota_mb = match tenant.quota {
            Some(Quota::Bytes(bytes)) => Some(bytes as f64 / MB),
            Some(Quota::Unlimited) | None => None,
        };
        let mut data = TenantData {
            new: Some(NewTenant { quota_mb, ..named(&tenant.id) }),
            keys: keys.collect(),
            enabled: tenant.enabled != Some(false),
            ..TenantData::default()
        };
        let dir = layout::find(base, &given)?;
        if let Some(dir) = &dir {
            data.customer = tenant.is_id_derived.then(|| dir.clone());
            if data.usable_keys().next().is_none() {
                data.origin = Origin::of_directory(dir, &data.keys);
            }
            self.files(find::in_directory(dir)?, &mut data);
        } else {
            let problem = format!(
                "tenant {}: its data directory {given} does not exist, and there is none of that \
                 name beside the tenants file or in {}/; copy it there, or correct data_dir",
                tenant.id,
                layout::CUSTOMERS
            );
            // SQ also lists tenants that were never enabled, and so have no data.
            let list = if data.enabled { &mut self.problems } else { &mut self.remarks };
            list.push(problem);
        }
        self.tenants.push(data);
        Ok(dir)
    }

    fn files(&mut self, found: FoundFiles, data: &mut TenantData) {
        self.remarks.extend(skipped(&found));
        self.remarks.extend(found.remarks);
        data.is_whole = found.problems.is_empty();
        data.complete = found.complete;
        self.problems.extend(found.problems);
        for source in found.sources {
            match source.measure() {
                Ok(extent) => {
                    if extent.with_lost_text > 0 {
                        self.remarks.push(format!(
                            "{}: {} U+FFFD, which marks text that was lost earlier; the import \
                             keeps it",
                            source.name,
                            counted_as(extent.with_lost_text, "scroll contains", "scrolls contain")
                        ));
                    }
                    let has_empty_texts = extent.empty_texts > 0;
                    if let Some(first) =
                        has_empty_texts.then(|| source.first_empty_text()).flatten()
                    {
                        self.remarks.push(format!(
                            "skipped: {}: {} an empty text, which no scroll can have; the first is \
                             {first}",
                            source.name,
                            counted_as(extent.empty_texts, "line has", "lines have")
                        ));
                    }
                    data.files.push((source, extent));
                }
                Err(error) => {
                    data.is_whole = false;
                    self.problems.push(error.to_string());
                }
            }
        }
    }

    /// Reports files in the directory that belong to no tenant.
    fn report_unowned_files(&mut self, dir: &Path, owned: &[PathBuf]) -> Result<(), CliError> {
        let same = |path: &Path| fs::canonicalize(path).ok();
        let owned: Vec<_> = owned.iter().filter_map(|path| same(path)).collect();
        let entries = fs::read_dir(dir).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
        let mut others: Vec<_> = entries
            .map_err(CliError::file("read", dir))?
            .into_iter()
            .map(|entry| entry.path())
            .filter(|path| {
                let path = same(path);
                let is_owned = |path: &PathBuf| owned.iter().any(|owned| owned.starts_with(path));
                // If this directory is itself a tenant's data directory, its files have already
                // been reported.
                !path.is_some_and(|path| {
                    is_owned(&path) || path.parent().is_some_and(|dir| owned.contains(&dir.into()))
                })
            })
            .collect();
        others.sort();
        self.remarks.extend(others.iter().map(|path| {
            format!("skipped: {}: the tenants file has no tenant for it", path.display())
        }));
        Ok(())
    }

    fn expect_files(&mut self, path: &Path) {
        if self.tenants.iter().all(|tenant| tenant.files.is_empty()) {
            self.problems.push(ImportError::NoFiles { path: path.to_owned() }.to_string());
        }
    }

    /// Totals of all tenants.
    pub fn extent(&self) -> Totals {
        let all = self.tenants.iter().flat_map(|tenant| &tenant.files);
        all.fold(Totals::default(), |sum, (_, extent)| sum.plus(*extent))
    }
}

impl Default for TenantData {
    fn default() -> Self {
        Self {
            new: None,
            renamed_from: None,
            target: Target::Existing,
            keys: Vec::new(),
            origin: None,
            customer: None,
            enabled: true,
            files: Vec::new(),
            complete: false,
            is_whole: true,
        }
    }
}

impl TenantData {
    /// Id of the tenant; `None` for the tenant whose key is used.
    pub fn id(&self) -> Option<&str> {
        self.new.as_ref().map(|new| new.tenant_id.as_str())
    }

    /// Whether this is a customer of SQ whose tenant exists, and so may be in use.
    pub fn is_migrated(&self) -> bool {
        self.new.is_some() && !self.complete && self.target == Target::Existing
    }

    pub fn scrolls(&self) -> u64 {
        self.files.iter().map(|(_, totals)| totals.scrolls).sum()
    }

    /// The keys that are long enough for the admin API.
    pub fn usable_keys(&self) -> impl Iterator<Item = &Secret> {
        self.keys.iter().filter(|key| key.expose().len() >= CHOSEN_KEY_MIN)
    }
}

fn named(id: &str) -> NewTenant {
    NewTenant { tenant_id: id.to_owned(), ..NewTenant::default() }
}

/// One remark for each skipped file.
fn skipped(found: &FoundFiles) -> Vec<String> {
    found.skipped.iter().map(|file| format!("skipped: {file}")).collect()
}

/// Whether the name of a file says that it may list tenants.
fn is_tenants_file(path: &Path) -> bool {
    let is = |known: &str| path.extension().is_some_and(|found| found.eq_ignore_ascii_case(known));
    is("json") || is("toml")
}

fn given_directory(tenant: &FileTenant) -> &str {
    tenant.data_dir.as_deref().unwrap_or(&tenant.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(path: PathBuf, text: &[u8]) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn reads_an_installation_and_reports_its_problems() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("Tenants.JSON");
        write(
            file.clone(),
            br#"{"tenants":{
                "key-1":{"name":"ann","data_dir":"/far/away/ann"},
                "key-2":{"name":"bob","data_dir":"bob"},
                "key-3":{"name":"gone","data_dir":"gone"}}}"#,
        );
        write(dir.path().join("ann/a.phext"), b"one\x17two");
        write(dir.path().join("ann/broken.phext"), b"one\xfftwo");
        write(dir.path().join("bob/b.phext"), "lost: \u{fffd}".as_bytes());
        write(dir.path().join("bob/.phext"), b"stored without p");
        write(dir.path().join("bob/notes.txt"), b"no phext");
        write(dir.path().join("stray.phext"), b"of nobody");
        for path in [dir.path(), &file] {
            assert_eq!(Installation::tenants_file(path, false).unwrap().as_ref(), Some(&file));
            let found = Installation::read(path, &file).unwrap();
            let files = found.tenants.iter().map(|tenant| tenant.files.len());
            assert_eq!(files.collect::<Vec<_>>(), [1, 2, 0]);
            assert_eq!(found.extent().scrolls, 4);
            let remarks = found.remarks.join("\n");
            assert!(remarks.contains("U+FFFD") && remarks.contains("notes.txt"), "{remarks}");
            // The tenants file alone does not include other files beside it.
            assert_eq!(remarks.contains("stray.phext"), path.is_dir(), "{remarks}");
            let problems = found.problems.join("\n");
            assert!(problems.contains("broken.phext: "), "{problems}");
            assert!(problems.contains("tenant gone: its data directory gone"), "{problems}");
            assert_eq!(found.problems.len(), 2);
        }
    }

    #[test]
    fn a_missing_directory_is_not_replaced_by_a_namesake() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path().join("tenants/ann/a.phext"), b"hay");
        write(dir.path().join("tenants/bob/a.phext"), b"of a former customer");
        let tenants = serde_json::json!({"tenants": {
            "key-1": {"name": "ann", "data_dir": dir.path().join("tenants/ann")},
            "key-2": {"name": "bob", "data_dir": dir.path().join("unmounted/bob")},
        }});
        let file = dir.path().join("tenants.json");
        write(file.clone(), tenants.to_string().as_bytes());
        let error = Installation::read(&file, &file).map(|_| ()).unwrap_err().to_string();
        assert!(error.contains("unmounted") && error.contains("nothing was imported"), "{error}");
    }

    #[test]
    fn the_tenants_file_may_have_another_name() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sq-gateway.toml");
        write(file.clone(), b"[[tenants]]\ntoken = \"key-1\"\nname = \"ann\"\nport = 1337\n");
        write(dir.path().join("package.json"), b"{\"name\": \"x\"}");
        write(dir.path().join("ann/ann.phext"), b"one");
        let found = |any_name| Installation::tenants_file(dir.path(), any_name);
        assert_eq!(found(true).unwrap(), Some(file.clone()));
        assert_eq!(found(false).unwrap(), None);
        let read = Installation::read(dir.path(), &file).unwrap();
        assert_eq!((read.tenants[0].id(), read.extent().scrolls), (Some("ann"), 1));
        write(dir.path().join("cloud.json"), br#"[{"token":"key-1","id":"ann"}]"#);
        let error = found(true).unwrap_err().to_string();
        assert!(error.contains("cloud.json and ") && error.contains("sq-gateway.toml"), "{error}");
    }

    #[test]
    fn phexts_without_a_tenants_file_go_to_the_default_tenant() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path().join("index.phext"), b"hello");
        assert!(Installation::tenants_file(dir.path(), true).unwrap().is_none());
        let read = || find::in_directory(dir.path()).unwrap();
        let found = Installation::of_archive(dir.path(), read()).unwrap();
        assert_eq!(found.tenants[0].id(), Some(DEFAULT_TENANT));
        assert_eq!((found.tenants.len(), found.extent().scrolls), (1, 1));
        assert!(found.problems.is_empty() && found.needs_admin());
        let found = Installation::of_one_tenant(dir.path(), read()).unwrap();
        assert!(found.tenants[0].id().is_none() && !found.needs_admin());
    }

    #[test]
    fn an_archived_tenant_keeps_its_settings() {
        let dir = tempfile::tempdir().unwrap();
        let settings = br#"{"tenant_id":"will","status":"disabled","shard":2,"quota_mb":1.5,
                         "rate_per_s":null,"calls_per_day":7,"profile":"memory","weight":3}"#;
        write(dir.path().join("tenant.json"), settings);
        let found = find::in_directory(dir.path()).unwrap();
        let found = Installation::of_archive(dir.path(), found).unwrap();
        let tenant = &found.tenants[0];
        let new = tenant.new.as_ref().unwrap();
        assert_eq!((new.tenant_id.as_str(), new.quota_mb), ("will", Some(1.5)));
        assert_eq!(
            (new.calls_per_day, new.profile, new.weight),
            (Some(7), Some(ranch_api::admin::ProfileName::Memory), Some(3))
        );
        assert!(!tenant.enabled);
    }

    #[test]
    fn an_invalid_tenants_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("t.json");
        write(file.clone(), b"{");
        let error = Installation::read(&file, &file).map(|_| ()).unwrap_err().to_string();
        assert!(error.contains("t.json") && error.contains("not JSON"), "{error}");
    }
}
