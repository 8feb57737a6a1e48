//! `X-Ranch-Hash` on a request: the hash of its body. The router refuses a body that was damaged
//! on the way, and returns the hash of the response body, so that the client can do the same.
//!
//! `Content-Digest` would not work, because it covers the encoding, which proxies change.

use http::StatusCode;
use http::header::{HeaderName, HeaderValue};
use ranch_platform::shares::Owner;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::forwarding::request::body::Received;
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, Call};
use crate::http::response::Response;

/// The XXH3-128 of a body in hexadecimal. In a download, it covers the whole version.
pub const HEADER: HeaderName = HeaderName::from_static("x-ranch-hash");

/// Compares a request body with the hash in its header, if it has one.
pub async fn check(call: &Call<'_>, body: &Received) -> Result<(), ApiError> {
    let Some(expected) = call.headers.get(HEADER) else { return Ok(()) };
    let (bytes, length) = (body.bytes.clone(), body.bytes.len());
    let hash = move || format!("{:032x}", xxh3_128(&bytes));
    let found = call.app.budget.compute(body.share.owner(), length, hash).await?;
    if expected.as_bytes().eq_ignore_ascii_case(found.as_bytes()) {
        Ok(())
    } else {
        Err(ApiError::BodyHash { found })
    }
}

/// Adds the hash to a response whose whole body is known. A busy router omits it, because an error
/// would deny a change that has been made.
pub async fn add(call: &Call<'_>, owner: Owner, response: &mut Response) {
    if response.status() != StatusCode::OK || response.headers().contains_key(HEADER) {
        return;
    }
    let (budget, whole) = (&call.app.budget, response.body().whole().cloned());
    let output = response.extensions_mut().remove::<Output>();
    let hash = if let Some(bytes) = whole {
        budget.compute(owner, bytes.len(), move || xxh3_128(&bytes)).await.ok()
    } else if let Some(output) = output {
        budget.compute(owner, output.size(), move || hash_of(output)).await.ok().flatten()
    } else {
        None
    };
    if let Some(Ok(hash)) = hash.map(|hash| HeaderValue::try_from(format!("{hash:032x}"))) {
        response.headers_mut().insert(HEADER, hash);
    }
}

fn hash_of(output: Output) -> Option<u128> {
    let mut hasher = Xxh3::new();
    for piece in output {
        hasher.update(&piece.ok()?);
    }
    Some(hasher.digest128())
}
