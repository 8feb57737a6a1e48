//! What a migrated customer has deleted, so that a repeated import does not bring it back.
//!
//! The tenant's changes say that, even after an erasure, which removes only texts. A ranch that has
//! forgotten a deletion refuses to list the changes before it. Any missing scroll may then have
//! been deleted. So the import needs no record of its own, and can continue an interrupted one.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use ranch_api::changes::ChangeOp;
use ranch_api::list::EntryPage;
use ranch_http_client::ClientError;
use ranch_http_client::api::PhextClient;
use ranch_proto::{Coordinate, Pattern};
use serde::Deserialize;

#[derive(Default)]
pub struct Deletions {
    /// Coordinates by phext.
    known: HashMap<String, HashSet<String>>,
    /// Whether other scrolls may have been deleted too.
    pub is_partial: bool,
}

#[derive(Deserialize)]
struct Poll {
    changes: Vec<Change>,
}

#[derive(Deserialize)]
struct Change {
    op: ChangeOp,
    p: String,
    coordinate: String,
}

impl Deletions {
    /// Reads the deletions of a tenant. With `insists`, those that the ranch has forgotten do not
    /// count.
    pub async fn read(tenant: &PhextClient, insists: bool) -> Result<Self, ClientError> {
        let mut deletions = Self::default();
        // Revision 0 would list only existing scrolls, and no deletion has revision 1.
        match tenant.poll::<Poll>(&Pattern::ALL.to_string(), 1, Duration::ZERO).await {
            Ok(poll) => {
                for change in poll.changes.into_iter().filter(|it| it.op == ChangeOp::Delete) {
                    deletions.known.entry(change.p).or_default().insert(change.coordinate);
                }
            }
            // A tenant without any change gets this answer too.
            Err(error) if error.has_code("changes-gone") => {
                deletions.is_partial = !insists && tenant.usage().await?.history_complete_from > 0;
            }
            Err(error) => return Err(error),
        }
        Ok(deletions)
    }

    /// Adds the deletions in a phext that the history has.
    pub async fn add_history(
        &mut self,
        tenant: &PhextClient,
        phext: &str,
    ) -> Result<(), ClientError> {
        let (client, mut after) = (tenant.in_phext(Some(phext)), None);
        let known = self.known.entry(phext.to_owned()).or_default();
        loop {
            let EntryPage { results, next } = client.deleted_entries(after.as_deref()).await?;
            known.extend(results.into_iter().map(|entry| entry.coordinate));
            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }

    pub fn contains(&self, phext: &str, at: &Coordinate) -> bool {
        self.known.get(phext).is_some_and(|known| known.contains(&at.to_string()))
    }
}
