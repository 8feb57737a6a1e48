//! Reports revoked machines that are still members, and what a stolen disk can still open.

use ranch_api::admin::{Check, Cluster};
use ranch_api::theft::{self, Credential, SETTING_PREFIX, Theft};
use ranch_proto::Directory;
use ranch_proto::secret_setting::{NOTIFICATIONS, schedule_name};

use super::node_subject;

/// The finding about a readmitted node. `ranch deploy` gives a join secret to no other revoked one.
pub fn readmission_message(id: u32, name: &str) -> String {
    format!("{} is readmitted, but has not joined with a new key", node_subject(id, name))
}

pub(super) fn check(directory: &Directory, cluster: &mut Cluster) {
    for record in directory.nodes.values() {
        if !record.leaving && directory.is_revoked_machine(&record.machine_key) {
            let node = node_subject(record.id, &record.name);
            let message = if record.readmitted {
                readmission_message(record.id, &record.name)
            } else {
                format!("{node} is revoked, but has not been replaced or removed")
            };
            cluster.report_about(Check::NODE_REVOKED, &node, message);
        }
    }
    for (name, setting) in &directory.secrets {
        let Some(id) = name.strip_prefix(SETTING_PREFIX) else { continue };
        let Ok(theft) = serde_json::from_slice::<Theft>(&setting.value) else { continue };
        for task in tasks(directory, id, &theft) {
            let message = format!("{} was stolen, and {task}", theft.machine);
            cluster.report_about(Check::THEFT_UNFINISHED, &theft.machine, message);
        }
    }
}

/// What remains to do after the theft of the certificate `id`.
fn tasks(directory: &Directory, id: &str, theft: &Theft) -> Vec<String> {
    if !theft.is_finished {
        return vec![format!("`ranch certs revoke {id} --stolen` has not finished: repeat it")];
    }
    let mut tasks = Vec::new();
    for key in &theft.admin_keys {
        if directory.keys_of("").any(|valid| valid.key_id == *key) {
            tasks.push(format!(
                "may have the admin key {key}: replace it with a key from `ranch admin-key add`, \
                 also in the machines' admin.key, and run `ranch admin-key revoke {key}`"
            ));
        }
    }
    let repositories = directory.backup.iter().flat_map(|backup| &backup.repositories);
    let schedules = repositories.map(|it| (schedule_name(&it.name), &it.name[..], it.interval_s));
    for (name, repository, every_s) in schedules.chain([(NOTIFICATIONS.to_owned(), "", 0)]) {
        let setting = directory.secrets.get(&name);
        for (credential, fingerprint) in setting.iter().flat_map(|it| theft::credentials(&it.value))
        {
            if theft.fingerprints.contains(&fingerprint) {
                tasks.push(replacement(credential, repository, every_s));
            }
        }
    }
    tasks
}

fn replacement(credential: Credential, repository: &str, every_s: u32) -> String {
    match credential {
        Credential::BackupKey => format!(
            "has the key of all backups to {repository}, including future ones: run `ranch backup \
             --new-key new.key`, `ranch backup NEW_REPOSITORY --every {every_s}s \
             --encryption-key-file new.key` and `ranch backup --forget {repository}`"
        ),
        Credential::Storage => format!(
            "has the storage credentials for {repository}: revoke them at your provider, export \
             new ones, and repeat `ranch backup REPOSITORY --every {every_s}s` with its options"
        ),
        Credential::Webhook => {
            "has the webhook URL: delete that webhook, and run `ranch notify NEW_URL`".to_owned()
        }
        Credential::Heartbeat => "has the heartbeat URL, which can hide an outage: delete that \
             check, and run `ranch notify WEBHOOK --heartbeat NEW_URL`"
            .to_owned(),
    }
}
