//! The load of a large tenant that moves to the shard of the quiet tenant.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use super::tenant::{LoudTenant, insist};
use super::traffic::{Request, Tally, Traffic};
use crate::error::HarnessError;

const SCROLLS_PER_MIB: u32 = 64;
/// Pause between two writes of the tenant while it moves.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
/// Time between two requests for the state of the move.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time for the move.
const MOVE_TIMEOUT: Duration = Duration::from_mins(20);

pub(super) async fn prepare(tenant: &LoudTenant, mib: u32) -> Result<Traffic, HarnessError> {
    let write =
        |number, text: &str| json!({"op": "write", "c": format!("data/n{number}"), "text": text});
    tenant.store(mib * SCROLLS_PER_MIB, (1 << 20) / SCROLLS_PER_MIB as usize, write).await?;
    Ok(Traffic::Move { mib })
}

/// Moves the tenant while it writes. Its size counts once the move has ended.
pub(super) async fn run(tenant: &LoudTenant, mib: u32, tally: &Tally) {
    let write = async {
        let mut client = tenant.client();
        for number in (0..1_000).cycle() {
            let target = format!("/api/v2/write/notes/n{number}");
            tally.send(&mut client, &Request::put(target, Bytes::from("on the move"))).await;
            tokio::time::sleep(WRITE_PAUSE).await;
        }
    };
    tokio::select! {
        () = write => {}
        moved = move_and_wait(tenant) => match moved {
            Ok(()) => tally.add(mib.into()),
            Err(error) => tally.fail(error.to_string()).await,
        },
    }
}

async fn move_and_wait(tenant: &LoudTenant) -> Result<(), HarnessError> {
    let (mut admin, target, to) = (tenant.admin(), tenant.admin_target("move"), tenant.quiet_shard);
    insist(&mut admin, &Request::new(Method::POST, format!("{target}?shard={to}"))).await?;
    let deadline = Instant::now() + MOVE_TIMEOUT;
    while Instant::now() < deadline {
        let state = insist(&mut admin, &Request::get(&target)).await?;
        let state = serde_json::from_slice::<Value>(&state.body).unwrap_or_default();
        if state["move"].is_null() && state["shard"] == to.0 {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(HarnessError::TimedOut { what: "the end of the move".to_owned(), limit: MOVE_TIMEOUT })
}
