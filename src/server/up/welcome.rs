//! Output of `ranch up` when the ranch is ready: its address, the location of keys, and a command
//! to paste. Creates the tenant `demo` at the first start.

use std::path::Path;
use std::time::{Duration, Instant};

use ranch_api::admin::ClusterResponse;
use ranch_cli::error::CliError;
use ranch_connection::key_file;
use ranch_connection::local::NEW_DEMO_KEY_FILE;
use ranch_http_client::api::{self, NewTenant};
use ranch_http_client::{ClientError, Http};
use ranch_proto::api_key::Secret;
use ranch_terminal::text::quoted;

use super::plan::Plan;
use crate::server::new_keys;

/// The tenant that is created at the first start.
pub const DEMO: &str = "demo";
/// Maximum time until the ranch accepts a new admin key, and pause between attempts.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
/// The scroll of the command to paste.
const DEMO_SCROLL: &str = "1.1.1/1.1.1/1.1.1";

/// State of the demo tenant after this start.
enum Demo {
    /// Created by this start.
    Made(Secret),
    /// Created by an earlier start.
    Kept(Secret),
    /// Its key is not available here, for this reason.
    Unknown(String),
}

/// Creates the key of the demo tenant under a temporary name, unless the tenant has one. While this
/// file exists, the router is not ready. A crash does not lose the key of a tenant that was added.
pub fn prepare(plan: &Plan) -> Result<(), CliError> {
    let aside = plan.root().join(NEW_DEMO_KEY_FILE);
    if key_file::read(&plan.demo_key_file())?.is_none() {
        return new_keys::read_or_create(&aside).map(drop);
    }
    if aside.exists() { discard(&aside) } else { Ok(()) }
}

/// Removes a key that was never given to a tenant.
fn discard(aside: &Path) -> Result<(), CliError> {
    std::fs::remove_file(aside).map_err(CliError::file("remove", aside))
}

/// Creates the demo tenant if necessary, and returns the text on how to use the ranch.
pub async fn create_demo(plan: &Plan, http: &Http) -> Result<String, CliError> {
    let demo = demo(plan, http).await?;
    Ok(text(plan, &demo))
}

async fn demo(plan: &Plan, http: &Http) -> Result<Demo, CliError> {
    let file = plan.demo_key_file();
    if let Some(key) = key_file::read(&file)? {
        return Ok(Demo::Kept(key));
    }
    let aside = plan.root().join(NEW_DEMO_KEY_FILE);
    let key = new_keys::read_or_create(&aside)?;
    // Unlike an attempt to add the tenant, this works without a majority of the nodes.
    let lookup = super::Call::get(api::admin::CLUSTER, "finding the demo tenant");
    let status = http.ask_json::<ClusterResponse>(&lookup).await;
    if status.is_ok_and(|status| status.tenants.iter().any(|tenant| tenant.id == DEMO)) {
        return adopt(plan, &aside, key).await;
    }
    let tenant = NewTenant {
        tenant_id: DEMO.to_owned(),
        key: Some(key.expose().to_owned()),
        ..NewTenant::default()
    };
    match add_with_retries(http, &tenant).await {
        Ok(_) => {
            new_keys::rename(&aside, &file)?;
            Ok(Demo::Made(key))
        }
        Err(ClientError::Refused { status, .. }) if status.as_u16() == 409 => {
            adopt(plan, &aside, key).await
        }
        Err(ClientError::Refused { status, .. }) if matches!(status.as_u16(), 401 | 403) => {
            discard(&aside)?;
            Ok(Demo::Unknown(
                "no demo tenant was created, because the ranch does not accept this machine's \
                 admin key yet: use the admin key of the machine on which the ranch was created"
                    .to_owned(),
            ))
        }
        Err(error) => Err(error.into()),
    }
}

/// Adds a tenant, with retries: a new admin key is accepted only after a moment, and a ranch that
/// has just started may be busy.
async fn add_with_retries(
    http: &Http,
    tenant: &NewTenant,
) -> Result<serde_json::Value, ClientError> {
    let give_up = Instant::now() + RETRY_TIMEOUT;
    loop {
        match api::admin::add_tenant(http, tenant).await {
            Err(error) if Instant::now() < give_up && may_retry(&error) => {
                tokio::time::sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}

fn may_retry(error: &ClientError) -> bool {
    let is_key = |status: u16| matches!(status, 401 | 403);
    error.is_transient()
        || matches!(error, ClientError::Refused { status, .. } if is_key(status.as_u16()))
}

/// Handles an existing tenant. An earlier start may have created it with this key, and exited
/// before it could report it.
async fn adopt(plan: &Plan, aside: &std::path::Path, key: Secret) -> Result<Demo, CliError> {
    let http = Http::new(&plan.url(), &plan.trust(), Some(&key))?
        .with_patience(ranch_http_client::PATIENCE);
    let mine = http.ask_bytes(&super::Call::get("/api/v2/version", "checking the demo key")).await;
    match mine {
        Ok(_) => {
            new_keys::rename(aside, &plan.demo_key_file())?;
            return Ok(Demo::Made(key));
        }
        // The file may be the only copy of the tenant's key.
        Err(error) if error.is_transient() => return Err(error.into()),
        Err(_) => {}
    }
    discard(aside)?;
    Ok(Demo::Unknown("the tenant demo exists, but its key is not in this directory".to_owned()))
}

fn text(plan: &Plan, demo: &Demo) -> String {
    let url = plan.url();
    let admin = if plan.key_was_given() {
        "the one given".to_owned()
    } else {
        format!("in {}", plan.admin_key_file().display())
    };
    let logs = plan.root().display();
    let head = format!(
        "The ranch is ready at {url} ({}).\n\
         explorer   {url}/\n\
         admin key  {admin}\n\
         logs       {logs}/*.log\n",
        plan.describe()
    );
    let open = plan.open_tenant().map(|tenant| {
        format!("open       programs on this machine use the tenant {tenant} without a key\n")
    });
    let head = head + &open.unwrap_or_default();
    let key_file = plan.demo_key_file();
    let tail = match demo {
        Demo::Made(key) => format!(
            "demo key   {} (also in {})\n\nTry it:\n{}\n",
            key.expose(),
            key_file.display(),
            curl(&url, plan.https_cert(), key)
        ),
        Demo::Kept(key) => {
            format!(
                "demo key   in {}\n\nTry it:\n{}\n",
                key_file.display(),
                curl(&url, plan.https_cert(), key)
            )
        }
        Demo::Unknown(why) => format!("demo key   {why}\n"),
    };
    format!("{head}{tail}\nCtrl-C stops it.\n")
}

/// Command for any POSIX shell that stores a scroll and reads it back.
fn curl(url: &str, cert: Option<&Path>, key: &Secret) -> String {
    let header = quoted(&format!("Authorization: Bearer {}", key.expose()));
    let at = |verb: &str| quoted(&format!("{url}/api/v2/{verb}/{DEMO_SCROLL}"));
    let cert = cert.map(|cert| format!(" --cacert {}", quoted(&cert.to_string_lossy())));
    let cert = cert.unwrap_or_default();
    let with =
        |more: &str, verb: &str| format!("curl -sS{cert} -w '\\n' -H {header}{more} {}", at(verb));
    format!("{} && {}", with(" -d 'Hello, ranch!'", "write"), with("", "read"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_curl_command_is_quoted_for_a_shell() {
        let line = curl("http://127.0.0.1:1337", None, &Secret::new("it's"));
        assert_eq!(
            line,
            r"curl -sS -w '\n' -H 'Authorization: Bearer it'\''s' -d 'Hello, ranch!' \
              'http://127.0.0.1:1337/api/v2/write/1.1.1/1.1.1/1.1.1' && \
              curl -sS -w '\n' -H 'Authorization: Bearer it'\''s' \
              'http://127.0.0.1:1337/api/v2/read/1.1.1/1.1.1/1.1.1'"
                .replace("\\\n              ", "")
        );
        // The shell parses the command as intended.
        let script = format!("curl() {{ printf '[%s]' \"$@\"; }}; {line}");
        let output = std::process::Command::new("sh").arg("-c").arg(script).output().unwrap();
        let words = String::from_utf8(output.stdout).unwrap();
        assert!(words.contains("[Authorization: Bearer it's]"), "{words}");
        assert!(words.contains("[Hello, ranch!]"), "{words}");
        assert!(words.contains("[http://127.0.0.1:1337/api/v2/read/1.1.1/1.1.1/1.1.1]"), "{words}");
    }
}
