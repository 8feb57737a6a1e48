//! Recognizes an earlier run of a command. The cluster finishes the operation of a killed command,
//! so a repetition waits for it, and its undo must cover the changes of both.

use ranch_api::operations::{Operation, OperationKind, OperationState};
use ranch_http_client::api::{self, PhextClient, RangeRequest};
use ranch_proto::Pattern;
use ranch_proto::pattern::as_given;
use ranch_proto::phext::DEFAULT_PHEXT;
use ranch_proto::rename::Rename;

/// The kind and the scrolls of an operation, as `operations` shows them.
#[derive(Debug, PartialEq, Eq)]
pub struct Subject {
    kind: OperationKind,
    /// The phext, and the source or pattern.
    from: (String, String),
    to: Option<(String, String)>,
}

impl Subject {
    /// `None` if the request is malformed.
    pub fn of_request(phext: Option<&str>, request: &RangeRequest<'_>) -> Option<Self> {
        let phext = phext.unwrap_or(DEFAULT_PHEXT);
        let given = |name: &str| request.pairs.iter().find(|it| it.0 == name).map(|it| it.1);
        let kind = match request.endpoint {
            "move" => OperationKind::Move,
            "copy" => OperationKind::Copy,
            "delete" => OperationKind::Delete,
            "restore" => OperationKind::Restore,
            _ => return None,
        };
        let (from, to) = if let Some(pattern) = &request.argument {
            (Pattern::parse(pattern).ok()?.to_wire(), None)
        } else {
            let from = given("from")?;
            let (from, to) = Rename::parse(from, given("to").unwrap_or(from)).ok()?.to_wire();
            (from, Some((given("to_p").unwrap_or(phext).to_owned(), to)))
        };
        Some(Self { kind, from: (phext.to_owned(), as_given(&from).to_owned()), to })
    }

    fn of_operation(Operation { kind, p, from, to_p, to, .. }: &Operation) -> Self {
        Self { kind: *kind, from: (p.clone(), from.clone()), to: to_p.clone().zip(to.clone()) }
    }

    /// The id of a running operation with this subject, which the client's key has begun.
    pub async fn find_running(&self, client: &PhextClient) -> Option<String> {
        let mut running = client.operations().await.ok()?.operations.into_iter();
        let same = running.find(|it| !it.report.dry_run && Self::of_operation(it) == *self)?;
        // An admin key has no id here, so nothing shows that the operation is its own.
        let own = api::identity(&client.http).await.ok()?.key_id?;
        (own == same.key_id).then_some(same.id)
    }
}

/// The operation with this id, if it has ended.
pub async fn ended(client: &PhextClient, id: &str) -> Option<Operation> {
    let operation = client.wait_for_operation(id).await.ok()?;
    (operation.state != OperationState::Running).then_some(operation)
}
