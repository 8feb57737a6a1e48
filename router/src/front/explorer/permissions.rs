//! `permissions`: what the key of the request may write, so that the explorer offers only actions
//! that can succeed. It reads no scroll.

use http::StatusCode;
use ranch_proto::schema::op;
use serde::Serialize;
use utoipa::ToSchema;

use crate::describe::{Description, P, STRING, json, query};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::response::{self, Response};
use crate::notes::scrolls::ScrollAddress;

#[derive(Serialize, ToSchema)]
struct Permissions {
    /// Whether the key may write the scroll at `c`, or without `c`, any scroll.
    write: bool,
    /// Whether the key has a scope, so that `write` depends on the scroll.
    scoped: bool,
}

pub fn respond(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let (scope, mut write) = (call.app.forward.permissions(caller.shard)?, caller.may_write);
    let address = ScrollAddress::of_query(call.query)?;
    if let Some(scope) = scope.as_ref().filter(|_| call.query.get("c").is_some()) {
        write &= scope.scope(op::Kind::Write).contains(&address.phext, &address.key());
    }
    Ok(response::json(StatusCode::OK, &Permissions { write, scoped: scope.is_some() }))
}

pub const SHOW: Description = Description::new(
    "Tell whether the key may write",
    &[P, query("c", STRING, "The address of a scroll.")],
    &[json::<Permissions>(200, "What the key may do.")],
);
