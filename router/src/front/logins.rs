//! Tells logins about the cluster's routers and its CA, and proves that it has their keys.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::{HeaderMap, StatusCode};
use ranch_api::logins::{self, KeyProof, ListedMachine, RouterList};
use ranch_net::tls::Certificate;

use crate::describe::{Description, FLAG, STRING, json, query};
use crate::forwarding::auth::{self, confirmations};
use crate::forwarding::request::params::Query;
use crate::forwarding::{ApiError, App};
use crate::http::response::{self, Response};

pub async fn routers(
    app: &App,
    headers: &HeaderMap,
    query: Option<&str>,
) -> Result<Response, ApiError> {
    if Query::parse(query)?.flag("current")? {
        confirmations::confirm(app).await?;
    }
    let (directory, mut list) = (app.directory().read(), RouterList::default());
    for node in directory.nodes.values() {
        let has_left = node.leaving || directory.is_revoked_machine(&node.machine_key);
        let machines = if has_left { &mut list.former_members } else { &mut list.members };
        machines.push(ListedMachine { name: node.name.clone(), url: node.router_url.clone() });
    }
    let removed = directory.removed_nodes.values().map(|node| node.name.clone());
    list.former_members.extend(removed.map(|name| ListedMachine { name, url: String::new() }));
    // Only a router that presents a CA has pinned logins. Others keep the machines' names private.
    let Some((leaf, ca)) = presented(app) else {
        return Ok(response::json(StatusCode::OK, &RouterList::default()));
    };
    (list.ca, list.certificate_names) = (BASE64_STANDARD.encode(&ca.der), leaf.names);
    if let Some(key) = auth::find_key(&directory, headers) {
        list.proof_secret = logins::proof_secret(&key.hash);
    }
    Ok(response::json(StatusCode::OK, &list))
}

pub async fn prove_key(app: &App, query: Option<&str>) -> Result<Response, ApiError> {
    let query = Query::parse(query)?;
    let ca_id = presented(app).map_or_default(|(_, ca)| ca.id.to_string());
    let mut proof = String::new();
    if let Some(hint) = query.get("hint").filter(|hint| !hint.is_empty() && !ca_id.is_empty()) {
        confirmations::confirm(app).await?;
        let directory = app.directory().read();
        let keys = directory.keys_of(query.get("tenant").unwrap_or_default());
        let mut secrets = keys.map(|key| logins::proof_secret(&key.hash));
        if let Some(secret) = secrets.find(|secret| logins::hint(secret) == hint) {
            proof = logins::proof(&secret, &ca_id);
        }
    }
    Ok(response::json(StatusCode::OK, &KeyProof { ca_id, proof }))
}

/// This router's certificate and its CA, if the cluster has issued them.
fn presented(app: &App) -> Option<(Certificate, Certificate)> {
    match &app.options.https.as_ref()?.0.current().chain[..] {
        [leaf, .., ca] if leaf.identity.is_some() => Some((leaf.clone(), ca.clone())),
        _ => None,
    }
}

pub const ROUTERS: Description = Description::new(
    "List the routers and their CA",
    &[query("current", FLAG, "Include every acknowledged change, or fail with 503.")],
    &[json::<RouterList>(200, "Empty unless the router presents the cluster's own CA.")],
);

pub const PROVE_KEY: Description = Description::new(
    "Prove to a login that the cluster has its key",
    &[
        query("tenant", STRING, "The key's tenant; absent for an admin key."),
        query("hint", STRING, "Derived from the key's `proof_secret`."),
    ],
    &[json::<KeyProof>(200, "The proof, which holds only for this CA.")],
);
