//! The result of an import, as text and as JSON.

use std::path::Path;
use std::time::Duration;

use ranch_platform::plural::counted;
use ranch_terminal::notice;
use serde::Serialize;

use super::Problem;
use super::installation::Installation;
use crate::error::CliError;
use crate::output;

/// What an import has done, or in a dry run would do.
#[derive(Default, Serialize)]
pub struct Report {
    pub dry_run: bool,
    /// Number of scrolls in the files.
    pub scrolls: u64,
    pub new: u64,
    pub changed: u64,
    pub deleted: u64,
    /// Bytes of the new and the changed scrolls.
    pub bytes: u64,
    /// Number of phexts that were skipped because their checksum already matched.
    pub unchanged_phexts: u64,
    pub keys: Vec<NewKey>,
    pub problems: Vec<Problem>,
}

/// The generated key of a tenant that the import has added.
#[derive(Serialize)]
pub struct NewKey {
    pub tenant_id: String,
    pub api_key: String,
}

impl Report {
    /// Prints the summary of an import that has reached its end.
    pub fn print_text(
        &self,
        path: &Path,
        installation: &Installation,
        took: Duration,
    ) -> Result<(), CliError> {
        let Self { new, changed, deleted, unchanged_phexts, .. } = *self;
        let counts = format!("scrolls: {new} new, {changed} changed, {deleted} deleted");
        if self.dry_run {
            for problem in &self.problems {
                notice(&format!("would not be imported: {problem}"));
            }
            return output::line(&format!("{counts}; this was a dry run, nothing was written"));
        }
        let (imported, from) = if installation.needs_admin() {
            ("moved", counted(installation.tenants.len(), "tenant"))
        } else if path == Path::new("-") {
            ("imported", "standard input".to_owned())
        } else {
            ("imported", path.display().to_string())
        };
        let skipped = match unchanged_phexts {
            0 => String::new(),
            count => format!("; phexts that were up to date: {count}"),
        };
        notice(&format!(
            "{imported} {} ({}) of {from} in {:.1} s{skipped}",
            counted(new + changed, "scroll"),
            output::human_bytes(self.bytes),
            took.as_secs_f64(),
        ));
        if changed + deleted > 0 {
            notice(&format!("{counts}; `ranch history` lists earlier texts"));
        }
        Ok(())
    }
}
