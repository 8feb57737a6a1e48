//! A node with more shards than it may have open exports.

use std::collections::HashSet;

use futures_util::{StreamExt, stream};
use http::Method;
use serde_json::{Value, json};

use crate::backup::{admin, back_up, backups, empty};

#[tokio::test]
async fn the_number_of_shards_on_a_node_does_not_limit_a_backup() {
    let ranch = &empty(1, 320).await;
    let adding = stream::iter(0..900)
        .map(|number| async move { ranch.add_tenant(&format!("t{number}")).await.unwrap() });
    adding.buffer_unordered(16).count().await;
    let (_, cluster) = admin(ranch, Method::GET, "cluster", Value::Null).await;
    let tenants = cluster["tenants"].as_array().unwrap();
    let used: HashSet<_> = tenants.iter().map(|tenant| tenant["shard"].as_u64()).collect();
    assert!(used.len() > 256, "only {} shards have tenants", used.len());
    let taken = back_up(ranch, &backups(ranch)).await;
    assert_eq!((&taken["tenants"], &taken["missing_tenants"]), (&json!(900), &json!([])));
}
