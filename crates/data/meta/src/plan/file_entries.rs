//! The last contents of tenants files, with which edits are compared.

use ranch_proto::directory::Directory;
use ranch_proto::ids::is_tenant_id;
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{FileEntries, FileEntry, Record, record::Entity};

use super::{Plan, Refusal, put};

/// Maximum entries in a command.
const ENTRIES_MAX: usize = 1_000;
/// Maximum states of an entry.
const STATES_MAX: usize = 16;

/// Records entries, and removes those without states.
pub(super) fn put_all(directory: &Directory, request: FileEntries) -> Result<Plan, Refusal> {
    if request.entries.len() > ENTRIES_MAX {
        return Err(Refusal::invalid(Code::FileEntriesMax(ENTRIES_MAX as u32)));
    }
    let is_valid = |entry: &FileEntry| {
        (entry.id.is_empty() || is_tenant_id(&entry.id)) && entry.states.len() <= STATES_MAX
    };
    if let Some(entry) = request.entries.iter().find(|entry| !is_valid(entry)) {
        return Err(Refusal::invalid(Code::BadFileEntry(entry.id.clone())));
    }
    let changed = request.entries.into_iter().filter_map(|entry| {
        let known = directory.file_entries.get(&entry.id);
        if !entry.states.is_empty() {
            return (known != Some(&entry)).then(|| put(Entity::FileEntry(entry)));
        }
        known.map(|_| Record { entity: Some(Entity::FileEntry(entry)), removed: true })
    });
    Ok(Plan { records: changed.collect(), answer: None })
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::FileState;

    use super::*;

    fn entry(id: &str, states: usize) -> FileEntry {
        let states = vec![FileState { listed: true, ..FileState::default() }; states];
        FileEntry { id: id.to_owned(), states, edited_ms: 7 }
    }

    fn records(directory: &Directory, entries: Vec<FileEntry>) -> Vec<Record> {
        put_all(directory, FileEntries { entries }).unwrap().records
    }

    #[test]
    fn unchanged_entries_make_no_records() {
        let mut directory = Directory::default();
        for record in records(&directory, vec![entry("", 1), entry("will", 2), entry("ann", 0)]) {
            directory.apply(record);
        }
        assert_eq!(directory.file_entries.keys().collect::<Vec<_>>(), ["", "will"]);
        assert_eq!(records(&directory, vec![entry("will", 2)]), []);
        for record in records(&directory, vec![entry("will", 0)]) {
            directory.apply(record);
        }
        assert_eq!(directory.file_entries.keys().collect::<Vec<_>>(), [""]);
    }

    #[test]
    fn invalid_ids_and_too_many_entries_or_states_are_refused() {
        let directory = Directory::default();
        for entries in [
            vec![entry("Not An Id", 1)],
            vec![entry("a", STATES_MAX + 1)],
            vec![entry("a", 1); ENTRIES_MAX + 1],
        ] {
            assert!(put_all(&directory, FileEntries { entries }).is_err());
        }
    }
}
