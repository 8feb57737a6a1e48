//! Edits and missed changes, with and without knowledge of the previous contents.

use ranch_proto::schema::{Record, TenantRecord, record::Entity};

use super::*;

fn state(enabled: Option<bool>, quota_bytes: u64) -> FileState {
    FileState { listed: true, enabled, quota_bytes: Some(quota_bytes), ..FileState::default() }
}

fn states(state: &FileState) -> States {
    if state.listed { States::from([("a".to_owned(), state.clone())]) } else { States::new() }
}

/// A directory with a record of these states, made by an edit at 1,000 ms.
fn directory(states: &[FileState]) -> Directory {
    let mut directory = Directory::default();
    let mut put = |entity| directory.apply(Record { entity: Some(entity), removed: false });
    let states = states.to_vec();
    put(Entity::FileEntry(FileEntry { id: "a".into(), states, edited_ms: 1_000 }));
    put(Entity::Tenant(TenantRecord { id: "a".into(), from_file: true, ..Default::default() }));
    directory
}

fn edit_of(recorded: &[FileState], before: Option<&FileState>, now: &FileState) -> Edit {
    let before = before.map(states);
    let mut edits = edits(&directory(recorded), before.as_ref(), &states(now), 2_000);
    edits.by_id.remove("a").unwrap_or_default()
}

#[test]
fn a_file_that_missed_changes_has_no_edits() {
    let (by_operator, by_api) = (state(Some(true), 2), state(Some(false), 5));
    let recorded = [by_operator.clone(), by_api.clone()];
    for (before, now) in [
        (None, &by_operator),
        (None, &by_api),
        (Some(&by_operator), &by_operator),
        // Distributed late from another machine.
        (Some(&by_operator), &by_api),
    ] {
        assert_eq!(edit_of(&recorded, before, now), Edit::default(), "{before:?} {now:?}");
    }
}

#[test]
fn only_an_edit_enables_a_restored_tenant() {
    let mut directory = Directory::default();
    let tenant = TenantRecord { id: "a".into(), restored: Some(<_>::default()), ..<_>::default() };
    directory.apply(Record { entity: Some(Entity::Tenant(tenant)), removed: false });
    let (on, off) = (states(&state(Some(true), 2)), states(&state(Some(false), 2)));
    let enabled = |before, now| edits(&directory, before, now, 1).by_id["a"].enabled;
    assert_eq!(enabled(None, &on), None);
    assert_eq!(enabled(None, &off), Some(false));
    assert_eq!(enabled(Some(&off), &on), Some(true));
}

#[test]
fn an_operator_may_go_back_to_an_earlier_value() {
    let (by_operator, by_api) = (state(Some(true), 2), state(Some(false), 5));
    let recorded = [by_operator.clone(), by_api.clone()];
    let edit = edit_of(&recorded, Some(&by_api), &by_operator);
    assert_eq!((edit.enabled, edit.quota, edit.keys), (Some(true), true, false));
    // Only one field is edited. The other keeps the value from the API.
    let edit = edit_of(&recorded, Some(&by_operator), &state(Some(true), 7));
    assert_eq!((edit.enabled, edit.quota), (None, true));
    let edit = edit_of(&recorded, Some(&by_api), &state(None, 5));
    assert_eq!(
        (edit.enabled, edit.quota),
        (Some(true), false),
        "without the field, the tenant has access"
    );
}

#[test]
fn entries_are_removed_and_added() {
    let by_operator = state(None, 2);
    let removed_by_router = FileState { listed: false, ..by_operator.clone() };
    let nothing = FileState::default();
    for before in [None, Some(&by_operator)] {
        let edit = edit_of(std::slice::from_ref(&by_operator), before, &nothing);
        assert_eq!(edit.listing, Listing::Removed);
    }
    for before in [None, Some(&nothing)] {
        let edit = edit_of(std::slice::from_ref(&removed_by_router), before, &by_operator);
        // Its state before the removal is not an edit.
        assert_eq!(edit, Edit { listing: Listing::Added, ..Edit::default() });
    }
    // A router has removed the entry because the tenant was purged. An old copy does not add it
    // again, but an operator does.
    let recorded = [by_operator.clone(), removed_by_router];
    assert_eq!(edit_of(&recorded, None, &by_operator), Edit::default());
    assert_eq!(edit_of(&recorded, Some(&nothing), &by_operator).listing, Listing::Added);
}

#[test]
fn an_outdated_copy_is_reported_and_overrides_nothing() {
    let directory = directory(&[state(None, 9)]);
    let old = states(&state(None, 3));
    let found = edits(&directory, None, &old, 999);
    assert!(found.by_id.is_empty());
    assert_eq!(found.outdated, ["a"]);
    assert!(edits(&directory, None, &old, 1_001).by_id["a"].quota);
    assert!(edits(&directory, Some(&States::new()), &old, 999).by_id["a"].quota);
}

#[test]
fn records_follow_edits_field_by_field() {
    let recorded = [state(Some(true), 2), state(Some(false), 2)];
    let directory = directory(&recorded);
    let entry = directory.file_entries.get("a");
    let now = state(Some(true), 7);
    let edit = edit_of(&recorded, Some(&recorded[0]), &now);
    let entry = after_edit(entry, "a", Some(&now), Some(&edit), 3_000).unwrap();
    assert_eq!(entry.states, [state(Some(true), 7), state(Some(false), 7)]);
    assert_eq!(entry.edited_ms, 3_000);
    let removal = Edit { listing: Listing::Removed, ..Edit::default() };
    let entry = after_edit(Some(&entry), "a", None, Some(&removal), 4_000).unwrap();
    assert!(entry.states.iter().all(|state| !state.listed && state.quota_bytes == Some(7)));
    assert_eq!(after_edit(Some(&entry), "a", None, None, 5_000), None);
}

#[test]
fn records_follow_write_backs_within_a_limit() {
    let mut directory = directory(&[state(None, 0)]);
    for quota in 1..50 {
        let now = state(None, quota);
        let entry = after_write_back(&directory, "a", Some(&now)).unwrap();
        assert!(entry.states.len() <= STATES_MAX);
        assert_eq!((&entry.states[0], entry.states.last()), (&state(None, 0), Some(&now)));
        directory.apply(Record { entity: Some(Entity::FileEntry(entry)), removed: false });
        assert_eq!(after_write_back(&directory, "a", Some(&now)), None);
    }
    // The record of a tenant that only the API knew is removed.
    let created = after_write_back(&directory, "b", Some(&state(None, 1))).unwrap();
    assert!(!created.states[0].listed);
    directory.apply(Record { entity: Some(Entity::FileEntry(created)), removed: false });
    assert!(after_write_back(&directory, "b", None).unwrap().states.is_empty());
    assert_eq!(after_write_back(&directory, "c", None), None);
}
