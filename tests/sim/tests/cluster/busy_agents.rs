//! An agent cannot outrun its undo, even through expiries and changes of leaders.

use std::time::Duration;

use http::Method;
use ranch_chaos::Client;
use ranch_sim::cluster::Host;
use serde_json::json;

use crate::ranch::{NODES, wait_until};
use crate::sites::simulate_sites;
use crate::uploads::{NEARBY, small_tenant, status};

/// In all, the agent replaces more than three times its tenant's quota.
const SCROLL_BYTES: usize = 400_000;

#[test]
fn a_busy_agent_cannot_outrun_its_undo() {
    simulate_sites(NEARBY, async |ranch| {
        let owner = small_tenant(ranch).await;
        let mut client = Client::new(Host::Router(1).http_addr(), Some(&owner));
        let body = json!({"label": "agent"}).to_string();
        let created = client.send(Method::POST, "/api/v2/keys", &[], body).await.unwrap().json();
        let agent = created["api_key"].as_str().unwrap();
        wait_until("the key", async || status(agent, Method::GET, "list", b"").await == 200).await;
        for (key, text) in [(&*owner, "original"), (agent, "wrong")] {
            assert_eq!(status(key, Method::PUT, "write/note", text.as_bytes()).await, 200);
        }
        for round in 0..24 {
            let text: String = (0..SCROLL_BYTES).map(|_| fastrand::alphanumeric()).collect();
            for path in [format!("write/scratch/n{round}?ttl_s=1"), "write/memory".to_owned()] {
                assert_eq!(status(agent, Method::PUT, &path, text.as_bytes()).await, 200);
            }
            if round % 8 == 4 {
                ranch.restart(NODES[round / 8]).await;
                ranch.wait_until_converged().await;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let undo = "restore/*?recursive=true&at=1&by=agent";
        assert_eq!(status(&owner, Method::POST, undo, b"").await, 200);
        assert_eq!(client.get("/api/v2/read/note").await.unwrap().text(), "original");
        assert_eq!(status(&owner, Method::GET, "read/memory", b"").await, 404);
    });
}
