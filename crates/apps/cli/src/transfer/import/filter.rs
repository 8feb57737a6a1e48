//! Keeps out of a folder import what a sync would leave out.

use std::fs::Metadata;
use std::io;
use std::path::Path;

use ranch_api::secrets::Secrets;
use ranch_http_client::api::Source;
use ranch_sync::names::normalized;
use ranch_sync::{ImportRules, Objection, SyncError};

use crate::account::secrets;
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
    pub fn objection(&self, name: &str, file: &Metadata) -> Option<Objection> {
        self.rules.objection(&normalized(name), file, self.secrets.is_none())
    }

    /// The secrets that keep a file out; `None` if the user allows all.
    pub fn secrets_for(&self, name: &str) -> Option<Secrets> {
        self.secrets.map(|all| self.rules.secrets_for(&normalized(name), all))
    }

    /// Why a file is left out, if it contains a secret.
    pub fn finding(&self, name: &str, source: &Source) -> io::Result<Option<String>> {
        let Some(known) = self.secrets_for(name) else { return Ok(None) };
        let name = &*normalized(name);
        Ok(secrets::find(&known, Some(name), source)?.map(|finding| {
            if !finding.is_guess {
                return format!("it contains {finding}");
            }
            format!("it contains {finding}. {}", self.rules.advice(name))
        }))
    }
}
