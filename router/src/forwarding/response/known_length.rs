//! Adds the length to long responses for HTTP/1.0 clients, such as nginx with its default settings.
//!
//! In HTTP/1.0, a response without a length ends when its connection does, so a truncated one would
//! look complete. Later HTTP versions mark the end of a response.

use futures_util::{StreamExt, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use ranch_platform::shares::Owner;

use crate::forwarding::accounting::budget::Budget;
use crate::forwarding::request::spool::Spool;
use crate::forwarding::{ApiError, ForwardError};
use crate::http::SMALL_BYTES;
use crate::http::response::{JSON, Pieces, Response, ResponseBody, TEXT};

/// Maximum bytes of a response that are kept in memory. A longer one goes through a temporary file.
const IN_MEMORY: usize = 4 << 20;

/// Reads a text or JSON to its end and adds its length. Archives and event streams stay as they
/// are: an archive marks its end, and an event stream has no end.
///
/// # Errors
/// When the response cannot be completed, or needs a temporary file beyond the limit.
pub async fn add(response: Response, budget: &Budget, owner: Owner) -> Result<Response, ApiError> {
    let content_type = response.headers().get(CONTENT_TYPE);
    let has_length = response.headers().contains_key(CONTENT_LENGTH);
    if has_length || !content_type.is_some_and(|found| *found == TEXT || *found == JSON) {
        return Ok(response);
    }
    let (mut parts, body) = response.into_parts();
    let mut pieces = match body.into_pieces() {
        Ok(pieces) => pieces,
        Err(body) => return Ok(Response::from_parts(parts, body)),
    };
    let mut spool = Spool::new(IN_MEMORY);
    let (mut memory, mut file) = (budget.empty_text(owner), None);
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| {
            tracing::debug!(%error, "a response for an HTTP/1.0 client failed");
            ForwardError::Unavailable
        })?;
        let length = spool.len() + piece.len() as u64;
        if file.is_none() && length > IN_MEMORY as u64 {
            file = Some(budget.files.try_take(owner, 1).ok_or(ForwardError::Overloaded)?);
        }
        if length > SMALL_BYTES {
            budget.grow(&mut memory, length.min(IN_MEMORY as u64), IN_MEMORY as u64).await?;
        }
        spool.write(piece.into()).await?;
    }
    parts.headers.insert(CONTENT_LENGTH, HeaderValue::from(spool.len()));
    let reader = spool.into_reader().await?;
    let pieces =
        stream::try_unfold((reader, memory, file), |(mut reader, memory, file)| async move {
            Ok(reader.next().await?.map(|piece| (piece, (reader, memory, file))))
        });
    let pieces: Pieces = Box::pin(pieces);
    Ok(Response::from_parts(parts, ResponseBody::from(pieces)))
}

#[cfg(test)]
mod tests {
    use ranch_platform::shares::Shares;

    use super::*;
    use crate::Options;
    use crate::forwarding::accounting::budget::Resources;

    fn text(bytes: usize) -> Response {
        let pieces: Pieces = Box::pin(stream::iter([Ok(vec![b'x'; bytes].into())]));
        http::Response::builder().header(CONTENT_TYPE, TEXT).body(pieces.into()).unwrap()
    }

    #[tokio::test]
    async fn temporary_files_are_limited_until_they_are_sent() {
        let mut resources = Resources::new(&Options::default());
        resources.files = Shares::new(1, 0, 1);
        let budget = Budget::new(resources);
        let unsent = add(text(IN_MEMORY + 1), &budget, Owner::Admin).await.unwrap();
        let refused = add(text(IN_MEMORY + 1), &budget, Owner::Admin).await.err();
        assert_eq!(refused, Some(ForwardError::Overloaded.into()));
        assert!(add(text(IN_MEMORY), &budget, Owner::Admin).await.is_ok());
        drop(unsent);
        assert!(add(text(IN_MEMORY + 1), &budget, Owner::Admin).await.is_ok());
    }
}
