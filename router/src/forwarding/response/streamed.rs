//! Responses that are sent while they are written. Their writer is an ordinary async function,
//! which runs only when the client is ready for more.

use async_fn_stream::{TryStreamEmitter, try_fn_stream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::HeaderValue;

use super::output::Output;
use crate::forwarding::{ApiError, ForwardError};
use crate::http::response::{self, Response};

/// Size from which an output is worth sending, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// The body that a writer fills.
pub struct Streamed {
    /// What has been written and not sent.
    pub out: Output,
    /// Applied index of a stale read. It counts only if it is set before the first chunk is sent.
    pub applied: Option<u64>,
    has_elements: bool,
    chunks: TryStreamEmitter<Chunk, ForwardError>,
}

#[derive(Default)]
struct Chunk {
    out: Output,
    applied: Option<u64>,
    is_last: bool,
}

/// Responds with what `write` sends. An error before the first chunk decides the status, and a
/// later one aborts the response.
pub async fn respond<F>(
    content_type: HeaderValue,
    write: impl FnOnce(Streamed) -> F,
) -> Result<Response, ApiError>
where
    F: Future<Output = Result<(), ForwardError>> + Send + 'static,
{
    let chunks = try_fn_stream(|chunks| {
        write(Streamed { out: Output::default(), applied: None, has_elements: false, chunks })
    });
    let mut chunks = Box::pin(chunks.fuse());
    let Chunk { out, applied, is_last } = chunks.try_next().await?.unwrap_or_default();
    let mut response = if is_last {
        out.into_response(content_type)
    } else {
        response::pieces(content_type, out.followed_by(chunks.map_ok(|chunk| chunk.out)))
    };
    response::mark_stale(&mut response, applied);
    Ok(response)
}

impl Streamed {
    pub fn write(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    /// Begins an element of the body's JSON array: writes a comma, except before the first one.
    pub fn element(&mut self) -> &mut Output {
        if std::mem::replace(&mut self.has_elements, true) {
            self.out.push(b',');
        }
        &mut self.out
    }

    /// Sends the output, and returns when it has been dropped with the texts that it refers to.
    pub async fn send(&mut self) {
        self.emit(false).await;
    }

    pub async fn send_if_full(&mut self) {
        if self.out.size() >= CHUNK_BYTES {
            self.send().await;
        }
    }

    /// Sends the end. If it is the only chunk, the response has a length.
    pub async fn finish(mut self) {
        self.emit(true).await;
    }

    async fn emit(&mut self, is_last: bool) {
        let out = std::mem::take(&mut self.out);
        self.chunks.emit(Chunk { out, applied: self.applied, is_last }).await;
    }
}
