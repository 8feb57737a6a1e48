//! Secret settings. Answers omit the value, because the meta group stores them for retries.

use bytes::Bytes;
use ranch_proto::directory::Directory;
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{Record, SecretSetting, SetSecret, record::Entity};
use ranch_proto::secret_setting::{VALUE_BYTES_MAX, is_valid_name};

use super::{Plan, Refusal, put};

/// Maximum number of settings.
const SETTINGS_MAX: usize = 64;

pub(super) fn set(directory: &Directory, request: SetSecret) -> Result<Plan, Refusal> {
    let SetSecret { name, value, if_revision } = request;
    if !is_valid_name(&name) || value.len() > VALUE_BYTES_MAX {
        return Err(Refusal::invalid(Code::BadSecret(())));
    }
    let known = directory.secrets.get(&name);
    let (known_value, known_revision) =
        known.map_or((&[][..], 0), |it| (&it.value[..], it.revision));
    if if_revision.is_some_and(|revision| revision != known_revision) {
        return Err(Refusal::exists(Code::SecretChanged(name)));
    }
    let answer = |revision| {
        Entity::Secret(SecretSetting { name: name.clone(), value: Bytes::new(), revision })
    };
    if value == known_value {
        return Ok(Plan::unchanged(answer(known_revision)));
    }
    if value.is_empty() {
        return Ok(Plan::single(Record { entity: Some(answer(0)), removed: true }));
    }
    if known.is_none() && directory.secrets.len() >= SETTINGS_MAX {
        return Err(Refusal::invalid(Code::SecretsMax(SETTINGS_MAX as u32)));
    }
    let revision = directory.epoch + 1;
    let answer = Some(put(answer(revision)));
    Ok(Plan { records: vec![put(Entity::Secret(SecretSetting { name, value, revision }))], answer })
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::{ClusterRecord, MetaStatus, meta_command::Action};

    use super::*;
    use crate::apply_to_directory;

    fn at_version(version: u32) -> Directory {
        let mut directory = Directory::default();
        directory.cluster = Some(ClusterRecord { version, ..ClusterRecord::default() });
        directory
    }

    /// Returns the new revision.
    fn change(
        directory: &mut Directory,
        name: &str,
        value: &str,
        if_revision: Option<u64>,
    ) -> Result<u64, MetaStatus> {
        let request = SetSecret { name: name.into(), value: value.to_owned().into(), if_revision };
        assert!(!format!("{request:?}").contains("value"));
        let result = apply_to_directory(directory, Some(Action::SetSecret(request)), 1);
        let status = result.status();
        let Some(Entity::Secret(answer)) = result.record.and_then(|it| it.entity) else {
            return Err(status);
        };
        assert!(answer.value.is_empty());
        Ok(answer.revision)
    }

    #[test]
    fn a_revision_never_returns_and_guards_a_change() {
        let directory = &mut at_version(8);
        let first = change(directory, "a", "one", Some(0)).unwrap();
        assert_eq!(change(directory, "a", "one", None), Ok(first));
        assert_eq!(change(directory, "a", "two", Some(0)), Err(MetaStatus::MetaExists));
        assert_eq!(directory.secrets["a"].value, "one");
        assert_eq!(change(directory, "a", "", Some(first)), Ok(0));
        assert!(directory.secrets.is_empty());
        assert!(change(directory, "a", "one", Some(0)).unwrap() > first);
    }

    #[test]
    fn settings_are_limited_and_need_their_cluster_version() {
        let (directory, invalid) = (&mut at_version(8), Err(MetaStatus::MetaInvalid));
        assert_eq!(change(&mut at_version(7), "a", "one", None), invalid);
        assert_eq!(change(directory, "A/b", "one", None), invalid);
        assert_eq!(change(directory, "a", &"x".repeat(VALUE_BYTES_MAX + 1), None), invalid);
        for number in 0..SETTINGS_MAX {
            change(directory, &number.to_string(), "one", None).unwrap();
        }
        assert_eq!(change(directory, "a", "one", None), invalid);
        assert!(change(directory, "0", "two", None).is_ok());
    }
}
