//! Keeps out of a folder import what `.ranchignore` lists, and secrets that no `!` rule asks for.

use std::io;
use std::path::Path;

use ranch_api::secrets::Secrets;
use ranch_http_client::api::Source;
use ranch_sync::names::normalized;
use ranch_sync::{ImportRules, SyncError};

use crate::connection::secrets;
use crate::transfer::text_folder::FolderEntry;

pub struct Filter<'a> {
    /// `None` if the user allows secrets.
    secrets: Option<&'a Secrets>,
    rules: ImportRules,
}

impl<'a> Filter<'a> {
    pub fn new(
        folder: &Path,
        entries: &[FolderEntry],
        secrets: Option<&'a Secrets>,
    ) -> Result<Self, SyncError> {
        let names =
            entries.iter().filter_map(|it| Some(normalized(it.name.as_ref()?).into_owned()));
        Ok(Self { secrets, rules: ImportRules::read(folder, &names.collect::<Vec<_>>())? })
    }

    /// Why a file is left out, if a rule says so. `name` is its path within the folder.
    pub fn objection(&self, path: &Path, name: &str) -> io::Result<Option<String>> {
        Ok(self.rules.objection(&normalized(name), &path.metadata()?, self.secrets.is_none()))
    }

    /// Why a file is left out, if it contains a secret.
    pub fn finding(&self, name: &str, source: &Source) -> io::Result<Option<String>> {
        let (Some(all), name) = (self.secrets, &*normalized(name)) else { return Ok(None) };
        let known = self.rules.secrets_for(name, all);
        Ok(secrets::find(&known, Some(name), source)?.map(|finding| {
            if !finding.is_guess {
                return format!("it contains {finding}");
            }
            format!("it contains {finding}. {}", self.rules.advice(name))
        }))
    }
}
