//! `touch/{c}`: sets or removes the expiry of a scroll.

use bytes::Bytes;
use ranch_proto::schema::op::Kind;

use crate::describe::{
    AT, Description, IDEMPOTENCY_KEY, IF_MATCH, IF_NONE_MATCH, P, Parameter, text,
};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::response::Response;
use crate::notes::expiry::{INVALID_TTL, TTL_S};
use crate::notes::scrolls::{self, Change, ScrollAddress};

/// Sets or removes the expiry of a scroll, and keeps its text and revision.
pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
) -> Result<Response, ApiError> {
    let seconds = call.query.number("ttl_s").ok().flatten().ok_or(INVALID_TTL)?;
    let sentence = |_| match seconds {
        0 => "Does not expire".to_owned(),
        _ => format!("Expires in {seconds} s"),
    };
    scrolls::change(call, caller, address, Change::new(Kind::Touch, Bytes::new()), sentence).await
}

pub const TOUCH: Description = Description::new(
    "Set the expiry of a scroll, and keep its text and revision",
    &[
        AT,
        P,
        Parameter { about: "Seconds from now; 0 for never. Required.", ..TTL_S },
        IDEMPOTENCY_KEY,
        IF_MATCH,
        IF_NONE_MATCH,
    ],
    &[text("`Expires in N s`, or `Does not expire`.")],
);
