//! Finds the directories of SQ's customers, which are usually `tenants/NAME` below `/var/lib/sq`.
//! The installation may be a copy, in which the paths of the tenants file no longer hold.

use std::fs;
use std::path::{Path, PathBuf};

use super::ImportError;
use crate::transfer::jsonl;

/// SQ's usual parent of the customers' directories.
pub const CUSTOMERS: &str = "tenants";

/// The place that a `data_dir` names, in one spelling. `base` is the tenants file's directory.
pub fn locate(base: &Path, given: &str) -> PathBuf {
    let path = base.join(given);
    fs::canonicalize(&path).unwrap_or(path)
}

/// Whether an absolute `data_dir` exists below `base`, which shows that `base` is not a copy.
pub fn is_in_place(base: &Path, given: &str) -> bool {
    Path::new(given).is_absolute()
        && fs::canonicalize(given).is_ok_and(|path| path.starts_with(locate(base, ".")))
}

/// Finds a data directory: the given path, or its longest end below `base` or `base/tenants`.
///
/// # Errors
/// When both exist, because a copy from another host may have the paths of this host's customers.
pub fn find(base: &Path, given: &str) -> Result<Option<PathBuf>, ImportError> {
    let existing = |path: PathBuf| fs::canonicalize(path).ok().filter(|path| path.is_dir());
    let base = locate(base, ".");
    let exact = existing(base.join(given));
    if exact.as_ref().is_some_and(|it| Path::new(given).is_relative() || it.starts_with(&base)) {
        return Ok(exact);
    }
    let names = given.split(['/', '\\']).filter(|name| !["", ".", ".."].contains(name));
    let names: Vec<_> = names.collect();
    let ends = (0..names.len()).map(|start| names[start..].iter().collect::<PathBuf>());
    let copy =
        ends.flat_map(|end| [base.join(&end), base.join(CUSTOMERS).join(end)]).find_map(existing);
    match (existing(given.into()), copy) {
        (Some(one), Some(other)) if one != other => {
            Err(ImportError::UnclearDirectory { given: given.to_owned(), one, other })
        }
        (original, copy) => Ok(original.or(copy)),
    }
}

/// Refuses a directory of customers without a tenants file, which would all go into one tenant.
pub fn refuse_customers(path: &Path) -> Result<(), ImportError> {
    // The import reports an unreadable directory later.
    let entries =
        |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path());
    let has_phexts = |dir: &Path| entries(dir).any(|file| jsonl::is_phext(&file));
    let customers = |dir: &Path| entries(dir).filter(|it| has_phexts(it)).collect::<Vec<_>>();
    let mut found = customers(&path.join(CUSTOMERS));
    if found.is_empty() && !has_phexts(path) {
        found = Some(customers(path)).filter(|found| found.len() > 1).unwrap_or_default();
    }
    let first = found.into_iter().min();
    first.map_or(Ok(()), |first| Err(ImportError::NoTenantsFile { path: path.to_owned(), first }))
}
