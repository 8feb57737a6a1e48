//! R20: no operation brings an earlier version out of a place that the model must not get.

use serde_json::json;

use crate::child_keys::create;
use crate::support::{Router, WILL, send, succeed};

#[tokio::test]
async fn the_history_of_a_moved_note_stays_excluded() {
    let (router, will) = Router::with_client(WILL).await;
    let exclude = async |folder: &str| {
        let rules = json!({"embeddings_exclude": [{"in": folder}]});
        router.patch_tenant("will", rules).await.with_status(200);
    };
    exclude("private/").await;
    let (agent, _) = create(&router, &will, json!({"label": "agent"})).await;
    succeed(&will, "PUT write/private/a secret").await;
    succeed(&agent, "PUT write/private/a ---\nranch_embed: true\n---\nharmless").await;
    succeed(&agent, "PUT write/other/a hay").await;
    succeed(&will, "POST move?from=private/a&to=between/a").await;
    succeed(&will, "POST move?from=between/&to=notes/").await;
    let leaks = [
        "POST restore/notes/a?at=1",
        "POST restore/notes/?recursive=true&at=1&by=agent",
        "POST restore/*?recursive=true&at=0&by=agent&p=*",
        "PUT uploads/notes/b?upload=u&size=6&from=private/a&from_revision=1&length=6",
        "PUT uploads/notes/a?upload=u&size=6&from=notes/a&from_revision=1&length=6",
    ];
    for request in leaks {
        send(&will, request).await.says(409, "excluded from the search by meaning");
    }
    succeed(&will, "POST restore/other/?recursive=true&at=0&by=agent").await;
    succeed(&will, "POST restore/notes/a?at=2").await;
    exclude("notes/").await;
    succeed(&will, leaks[0]).await;
    send(&will, "GET read/notes/a").await.is(200, "secret");
}
