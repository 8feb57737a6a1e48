//! Keeps secrets out of a folder import, unless a rule with `!` in `.ranchignore` asks for them.

use std::path::Path;
use std::{fs, io};

use ranch_api::secrets::Secrets;
use ranch_http_client::api::Source;
use ranch_sync::local::is_owner_only;
use ranch_sync::names::{IGNORE_FILE, Naming, normalized};
use ranch_sync::{Gitignores, Ignore, exception_for};

use crate::connection::secrets;
use crate::transfer::text_folder::FolderEntry;

pub struct Filter<'a> {
    secrets: &'a Secrets,
    gitignores: Gitignores,
    /// `None` if the file is missing or invalid. Only its rules with `!` apply to an import.
    ignore: Option<Ignore>,
}

impl<'a> Filter<'a> {
    pub fn new(folder: &Path, entries: &[FolderEntry], secrets: &'a Secrets) -> Self {
        let naming = Naming { ignores_case: !cfg!(target_os = "linux"), is_windows: cfg!(windows) };
        let mut gitignores = Gitignores::default();
        for entry in entries.iter().filter(|entry| entry.is_file) {
            let name = normalized(entry.name.as_deref().unwrap_or_default());
            gitignores.add(&name, naming, || fs::read(&entry.path));
        }
        let file = fs::read(folder.join(IGNORE_FILE)).ok();
        Self { secrets, gitignores, ignore: file.and_then(|it| Ignore::parse(&it, naming).ok()) }
    }

    /// Why a file is left out, if it is. `name` is its path within the folder.
    pub fn objection(
        &self,
        path: &Path,
        name: &str,
        source: &Source,
    ) -> io::Result<Option<String>> {
        let name = &*normalized(name);
        let is_wanted =
            |entry: &str| self.ignore.as_ref().is_some_and(|it| it.overrides(name, entry));
        let with_rule = |reason: &str| {
            let rule = exception_for(name, false);
            format!("{reason}. To import it, add this line to {IGNORE_FILE}: {rule}")
        };
        let listed = |is_owner_only| self.gitignores.sensitive_entry(name, is_owner_only);
        // Only a listed file is worth a system call.
        if listed(true).is_some_and(|entry| !is_wanted(entry))
            && listed(is_owner_only(&path.metadata()?)).is_some()
        {
            return Ok(Some(with_rule("a .gitignore lists it, and it may hold secrets")));
        }
        let known = if is_wanted(name) { &self.secrets.without_guesses() } else { self.secrets };
        Ok(secrets::find(known, Some(name), source)?.map(|finding| {
            let reason = format!("it contains {finding}");
            if finding.is_guess { with_rule(&reason) } else { reason }
        }))
    }
}
