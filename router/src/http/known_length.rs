//! Adds the length to long responses for HTTP/1.0 clients, such as nginx with its default settings.
//!
//! In HTTP/1.0, a response without a length ends when its connection does, so a truncated one would
//! look complete. Later versions mark the end of a response.

use futures_util::{StreamExt, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};

use crate::error::ApiError;
use crate::forward::ForwardError;
use crate::http::response::{JSON, Pieces, Response, ResponseBody, TEXT};
use crate::spool::Spool;

/// Maximum bytes of a response that are kept in memory. A longer one goes through a temporary file.
const IN_MEMORY: usize = 4 << 20;

/// Reads a text or JSON to its end and adds its length. Archives and event streams stay as they
/// are: an archive marks its end, and events have none.
///
/// # Errors
/// When the response cannot be completed.
pub async fn add(response: Response) -> Result<Response, ApiError> {
    let content_type = response.headers().get(CONTENT_TYPE);
    if !content_type.is_some_and(|found| *found == TEXT || *found == JSON) {
        return Ok(response);
    }
    let (mut parts, body) = response.into_parts();
    let mut pieces = match body.into_pieces() {
        Ok(pieces) => pieces,
        Err(body) => return Ok(Response::from_parts(parts, body)),
    };
    let mut spool = Spool::new(IN_MEMORY);
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| {
            tracing::debug!(%error, "a response for an HTTP/1.0 client failed");
            ForwardError::Unavailable
        })?;
        spool.write(piece.into()).await?;
    }
    parts.headers.insert(CONTENT_LENGTH, HeaderValue::from(spool.len()));
    let reader = spool.into_reader().await?;
    let pieces = stream::try_unfold(reader, |mut reader| async move {
        Ok(reader.next().await?.map(|piece| (piece, reader)))
    });
    let pieces: Pieces = Box::pin(pieces);
    Ok(Response::from_parts(parts, ResponseBody::from(pieces)))
}
