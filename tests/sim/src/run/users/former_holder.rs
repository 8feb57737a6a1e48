//! R16: a user who keeps reading, writing and watching at every router while the administrator
//! revokes the key or its parent, or disables its tenant. A second later, nothing may be served.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::Method;
use ranch_chaos::Client;
use ranch_http_client::api::{NewTenant, admin};
use ranch_http_client::{Call, ClientError};
use ranch_proto::api_key::Secret;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Session;
use crate::cluster::Host;
use crate::run::admin::{RETRY_INTERVAL, text};
use crate::run::failure::{Failure, ensure};
use crate::run::plan::{milliseconds, pick};

const PROMISED: Duration = Duration::from_secs(1);
const REQUESTS: [&str; 2] = ["/api/v2/json-export", "/api/v2/update?c=1.1.1/1.1.1/1.1.1&s=x"];
/// A long poll and an event stream that outlast the faults.
const WATCHES: [&str; 2] = ["/api/v2/watch?wait=30", "/api/v2/watch"];
const POLL_TIMEOUT: Duration = Duration::from_secs(40);
/// The name of the note that is written after a revocation.
const LATER: &str = "written-later";

pub async fn run(mut session: Session) -> Result<(), Failure> {
    let (mut rounds, mut number) = (Vec::new(), 0);
    while session.next_turn().await? {
        number += 1;
        // If a call fails, the access may or may not have ended.
        rounds.extend(round(&mut session, format!("ended-{number}")).await.ok());
    }
    for holders in rounds {
        holders.join_all().await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

/// Adds a tenant and ends its access. Returns the tasks that still try to use it.
async fn round(
    Session { laptop, http, rng, .. }: &mut Session,
    id: String,
) -> Result<JoinSet<Result<(), Failure>>, ClientError> {
    let tenant = NewTenant { tenant_id: id.clone(), ..NewTenant::default() };
    let mut key = text(&admin::add_tenant(http, &tenant).await?["api_key"]).to_owned();
    let keys: Value = http.ask_json(&Call::get(admin::keys_path(Some(&id)), "listing")).await?;
    if rng.bool() {
        let call = Call::post("/api/v2/keys", "adding a child").with_json(&json!({"label": "a"}));
        let child: Value = laptop.connect(&Secret::new(&*key))?.ask_json(&call).await?;
        text(&child["api_key"]).clone_into(&mut key);
    }
    let (ended, mut holders) = (Arc::<OnceLock<Instant>>::default(), JoinSet::new());
    for router in &laptop.plan.routers {
        for target in WATCHES.into_iter().chain([pick(rng, &REQUESTS)]) {
            holders.spawn(hold(*router, key.clone(), target, Arc::clone(&ended)));
        }
    }
    sleep(milliseconds(rng, 1_000..=3_000)).await;
    let is_revoked = rng.bool();
    if is_revoked {
        admin::revoke_key(http, Some(&id), text(&keys["keys"][0]["key_id"])).await?;
    } else {
        http.ask_bytes(&Call::delete(admin::tenant_path(&id), "disabling")).await?;
    }
    ended.get_or_init(Instant::now);
    if is_revoked {
        sleep(PROMISED).await;
        let path = format!("/api/v2/write/{LATER}?tenant={id}");
        let write = Call::new(Method::PUT, path, "writing".to_owned()).with_body("x");
        // The holders are checked even if this fails.
        let _ = http.ask_bytes(&write).await;
    }
    Ok(holders)
}

/// Repeats a request until the router refuses it for good.
async fn hold(
    router: Host,
    key: String,
    target: &'static str,
    ended: Arc<OnceLock<Instant>>,
) -> Result<(), Failure> {
    let mut client = Client::new(router.http_addr(), Some(&key)).with_limit(POLL_TIMEOUT);
    loop {
        let is_late = ended.get().is_some_and(|at| at.elapsed() > PROMISED);
        match client.get(target).await {
            Ok(response) if matches!(response.status, 401 | 403) => return Ok(()),
            Ok(response) if response.status == 200 => {
                ensure(!is_late && !response.text().contains(LATER), || {
                    format!("R16: {router} has served {target} after the end of its access")
                })?;
            }
            _ => {}
        }
        sleep(RETRY_INTERVAL * 2).await;
    }
}
