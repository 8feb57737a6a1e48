//! `backlinks`: the notes that link to a scroll, for the explorer.

use http::StatusCode;

use crate::describe::{C, Description, P, json};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::response::{self, Response};
use crate::notes::links::backlinks::Backlinks;
use crate::notes::scrolls::ScrollAddress;
use crate::notes::source::Source;

pub async fn respond(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    let (source, address) = (Source::new(call, caller)?, ScrollAddress::of_query(call.query)?);
    let found = Backlinks::find(source, address).await?;
    Ok(response::json(StatusCode::OK, &found))
}

pub const LIST: Description = Description::new(
    "List the notes that link to a scroll",
    &[P, C],
    &[json::<Backlinks>(200, "The notes, each with its first link to the scroll.")],
);
