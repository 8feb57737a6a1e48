//! `ranch certs revoke --stolen`: ends what else a stolen disk opens, and lists what only the
//! operator can end.
//!
//! The status shows an interruption: at first as a revoked member, and then through the stored
//! [`Theft`]. A repetition skips the steps that are done, so it spares a replacement's join token.

use std::collections::BTreeSet;

use ranch_api::admin::{Check, Cluster, SecretChange};
use ranch_api::keys::{AdminKey, AdminKeys};
use ranch_api::logins::RouterList;
use ranch_api::theft::{self, SETTING_PREFIX, Theft};
use ranch_cli::error::{CliError, CommandError};
use ranch_cli::{join_tokens, output};
use ranch_config::Config;
use ranch_config::members::Member;
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::{self, admin};
use ranch_http_client::{Call, Http};
use ranch_net::tls::CertificateId;
use ranch_proto::join_secret;
use ranch_proto::secret_setting::{NOTIFICATIONS, schedule_name};
use serde_json::json;

use super::replace_ca;

/// Id of the admin key with which a cluster is founded.
const FIRST_KEY: &str = "first";

#[derive(Debug, thiserror::Error)]
#[error(
    "{id} is revoked, but its admin key and the HTTPS CA still work: repeat this command as root \
     on a machine of the cluster, without --url"
)]
struct NotOnMember {
    id: CertificateId,
}

impl CommandError for NotOnMember {}

/// Follows the revocation of `id`. `machine` is unknown in a cluster with its own CA, where only a
/// certificate's file tells its `node`.
pub async fn secure(
    args: &AdminArgs,
    id: CertificateId,
    machine: Option<&Member>,
    node: Option<u32>,
) -> Result<(), CliError> {
    let (http, local) = args.http()?;
    let has_ca = !http.ask_json::<RouterList>(&api::list_routers(true)).await?.ca.is_empty();
    if has_ca && machine.is_none() && local.config.tls.dir.is_none() {
        return Err(NotOnMember { id }.into());
    }
    let mut lines = vec![format!("the certificate {id} is revoked")];
    let mut keys = admin_keys(&http).await?;
    keys.retain(|key| may_hold(machine, node, &key.key_id, &key.nodes));
    // Revoking a shared key would lock the operator out.
    let is_own = |key: &AdminKey| machine.is_some() && key.nodes.len() == 1;
    let (own, shared): (Vec<_>, Vec<_>) = keys.into_iter().partition(is_own);
    for key in &own {
        admin::revoke_key(&http, None, &key.key_id).await?;
        lines.push(format!("its admin key {} is revoked", key.key_id));
    }
    let setting = format!("{SETTING_PREFIX}{id}");
    let stored = admin::secret(&http, &setting, false).await?.value;
    // A record that is older than these revocations could be the thief's.
    let stored = serde_json::from_str::<Theft>(&stored).ok().filter(|_| own.is_empty());
    let mut theft = if let Some(theft) = stored {
        theft
    } else {
        join_tokens::set_secret(&http, join_secret::ENDED.to_owned()).await?;
        lines.push("the join secret has ended".to_owned());
        join_tokens::revoke_all(&http).await?;
        lines.push("all join tokens are revoked".to_owned());
        let theft = Theft {
            machine: machine.map_or_else(|| format!("certificate {id}"), |it| it.name.clone()),
            admin_keys: shared.into_iter().map(|key| key.key_id).collect(),
            fingerprints: fingerprints(&http).await?,
            is_finished: false,
        };
        store(&http, &setting, &theft).await?;
        theft
    };
    if !theft.is_finished {
        if has_ca {
            let (ca, _) = replace_ca::replace(&http, &local.config).await?;
            lines.push(format!("the HTTPS CA is now {ca}"));
        }
        theft.is_finished = true;
        store(&http, &setting, &theft).await?;
    }
    let cluster = admin::current_cluster(&http, "listing what remains").await?;
    let mut tasks = reported_tasks(&cluster, machine);
    tasks.extend(unseen_tasks(&local.config, &admin_keys(&http).await?, machine, has_ca));
    lines.push("\nLeft for you:".to_owned());
    lines.extend(tasks.iter().map(|task| format!("- {task}")));
    let result = json!({"id": id.to_string(), "status": "revoked", "remaining": tasks});
    output::report(&result, &lines.join("\n"))?;
    if has_ca {
        replace_ca::advise(&local.config);
    }
    Ok(())
}

/// Whether the stolen machine may have the admin key of these `holders`. A removal takes it off
/// that list. A cluster with a CA records no holders for the keys that the operator has copied.
fn may_hold(machine: Option<&Member>, node: Option<u32>, key_id: &str, holders: &[u32]) -> bool {
    match (machine, holders) {
        (Some(_), []) => key_id == FIRST_KEY,
        (Some(it), _) => holders.contains(&it.id) || (it.removed && holders.len() > 1),
        (None, [holder]) => node.is_none_or(|node| node == *holder),
        (None, _) => true,
    }
}

async fn store(http: &Http, setting: &str, theft: &Theft) -> Result<u64, CliError> {
    let change = SecretChange { value: json!(theft).to_string(), if_revision: None };
    Ok(admin::set_secret(http, setting, &change).await?)
}

/// The fingerprints of all secrets in the cluster's settings.
async fn fingerprints(http: &Http) -> Result<BTreeSet<String>, CliError> {
    let backup = admin::current_cluster(http, "listing the schedules").await?.backup;
    let repositories = backup.map_or_default(|it| it.repositories);
    let mut names: Vec<_> = repositories.iter().map(|it| schedule_name(&it.name)).collect();
    names.push(NOTIFICATIONS.to_owned());
    let mut all = BTreeSet::new();
    for name in names {
        let setting = admin::secret(http, &name, false).await?.value;
        all.extend(theft::credentials(setting.as_bytes()).into_iter().map(|(_, it)| it));
    }
    Ok(all)
}

async fn admin_keys(http: &Http) -> Result<Vec<AdminKey>, CliError> {
    let call = Call::get(admin::keys_path(None), "listing the admin keys");
    Ok(http.ask_json::<AdminKeys>(&call).await?.keys)
}

/// The tasks that the status shows until they are done.
fn reported_tasks(cluster: &Cluster, machine: Option<&Member>) -> Vec<String> {
    let findings = cluster.checks.iter().filter(|it| it.code == Check::THEFT_UNFINISHED.code);
    let mut tasks: Vec<_> = findings.map(|it| it.message.clone()).collect();
    let node = cluster.nodes.iter().find(|node| machine.is_some_and(|it| it.id == node.id));
    if let Some(name) = node.filter(|node| node.duty != "leaving").map(|node| &node.name) {
        tasks.push(format!(
            "replace the machine: add one with `ranch node token`, and run `ranch node remove \
             {name} --wait`"
        ));
    }
    tasks
}

/// The tasks whose completion the cluster cannot see.
fn unseen_tasks(
    config: &Config,
    keys: &[AdminKey],
    machine: Option<&Member>,
    has_ca: bool,
) -> Vec<String> {
    let keys = keys.iter().filter(|key| machine.is_some() && key.nodes.is_empty());
    let keys = keys.map(|key| &key.key_id[..]).collect::<Vec<_>>().join(", ");
    let admin_keys = format!(
        "run `ranch admin-key revoke ID` for those admin keys that it may have had: {keys}"
    );
    let own_ca = "before anything else, replace the routers' certificate with `ranch certs rotate \
                  router`, and revoke the old one; afterwards, run `ranch node remove NAME`";
    let machine_key = "it has a certificate and a machine key, and each opens the cluster: run \
                       this command for both, and take the key from members.toml";
    // After the removal, a key that had two holders looks like the other machine's own.
    let shared_key = "if you had copied its admin.key to or from another machine, replace that key";
    let tasks = [
        (machine.is_none(), own_ca),
        (config.tls.dir.is_some() && config.tls.identity_dir.is_some(), machine_key),
        (!keys.is_empty(), &admin_keys[..]),
        (machine.is_some_and(|it| it.removed), shared_key),
        (!has_ca, "if it served HTTPS, have that certificate revoked by its issuer"),
        (config.embeddings.key_file.is_some(), "replace [embeddings] key_file on every machine"),
        (
            true,
            "replace the secrets in its own files, such as a tenants file, logins, backup.env, \
             SSH keys and the credentials of mounts",
        ),
        (true, "look for additions that are not yours in `ranch admin-key list` and the audit log"),
    ];
    tasks.into_iter().filter(|(applies, _)| *applies).map(|(_, task)| task.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_does_not_hide_a_shared_admin_key() {
        let machine = |removed| Member { id: 3, removed, ..Member::default() };
        let holds = |removed, holders| may_hold(Some(&machine(removed)), None, "k", holders);
        assert!(holds(false, &[1, 3][..]) && !holds(false, &[1, 2]) && !holds(false, &[]));
        assert!(holds(true, &[1, 2]) && !holds(true, &[1]));
        assert!(may_hold(Some(&machine(false)), None, FIRST_KEY, &[]), "it is from the CA's time");
        for removed in [false, true] {
            let tasks = unseen_tasks(&Config::default(), &[], Some(&machine(removed)), true);
            assert_eq!(tasks.concat().contains("admin.key"), removed);
        }
    }

    #[test]
    fn a_machine_with_a_certificate_and_a_machine_key_needs_both_revoked() {
        let mut config = Config::default();
        (config.tls.dir, config.tls.identity_dir) = (Some("a".into()), Some("b".into()));
        assert!(unseen_tasks(&config, &[], None, false).concat().contains("members.toml"));
    }
}
