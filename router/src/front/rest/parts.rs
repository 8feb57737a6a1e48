//! `parts/{c}`: the sizes and digests of the parts of a version. With them, a client finds the
//! bytes that it need not send or download.

use bytes::Bytes;
use futures_util::TryStreamExt;
use ranch_api::uploads::{DIGEST_BYTES, PartDigest, PartList};
use ranch_proto::{hex, parts};
use ring::digest::{SHA256, digest};

use crate::describe::{AT, Description, P, json, query};
use crate::forwarding::cutting;
use crate::forwarding::response::streamed::{self, Streamed};
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::response::{JSON, Response};
use crate::notes::files::Download;
use crate::notes::past::{self, AS_OF};
use crate::notes::scrolls::{REVISION, ScrollAddress};

pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
) -> Result<Response, ApiError> {
    // Shards store parts by BLAKE3. For clients without it, the router reads all bytes.
    let (is_stored, describe): (bool, fn(Bytes) -> PartDigest) = match call.query.get("digest") {
        None | Some("blake3") => (true, |part| described(part.len() as u64, &parts::hash(&part))),
        Some("sha256") => {
            (false, |part| described(part.len() as u64, digest(&SHA256, &part).as_ref()))
        }
        Some(_) => {
            return Err(ApiError::BadParameter { field: "digest", expected: "blake3 or sha256" });
        }
    };
    let at = past::moment(call, caller).await?;
    let version = Download::open(call, caller, &address, at).await?;
    let (revision, size) = (version.scroll.revision, version.scroll.length);
    let (app, owner) = (call.app.clone(), caller.owner());
    let write = move |mut body: Streamed| async move {
        body.write(&format!(r#"{{"revision":{revision},"size":{size},"parts":["#));
        body.send().await;
        let mut offset = 0;
        while is_stored && offset < size {
            let (_, stored) = version.stored_parts(offset).await?;
            if stored.is_empty() {
                break;
            }
            let stored = stored.into_iter().map(|it| described(it.length.into(), &it.hash));
            offset += send(&mut body, stored.collect()).await?;
        }
        // Bytes that are in no stored part, such as appended ones, are cut now.
        if offset < size {
            let pieces = version.read(offset..size).await?;
            let mut cut = cutting::groups(&app, owner, pieces, size - offset, describe);
            while offset < size {
                let parts = cut.try_next().await?.ok_or(ForwardError::InvalidReply)?;
                offset += send(&mut body, parts).await?;
            }
        }
        body.write("]}");
        body.finish().await;
        Ok(())
    };
    let mut response = streamed::respond(JSON, write).await?;
    response.headers_mut().insert(REVISION, revision.into());
    Ok(response)
}

/// Returns the total size of the parts.
async fn send(body: &mut Streamed, parts: Vec<PartDigest>) -> Result<u64, ForwardError> {
    parts.iter().try_for_each(|part| body.element().json(part))?;
    body.send().await;
    Ok(parts.iter().map(|part| part.size).sum())
}

fn described(size: u64, hash: &[u8]) -> PartDigest {
    PartDigest { size, digest: hex::encode(&hash[..hash.len().min(DIGEST_BYTES)]) }
}

pub const LIST: Description = Description::new(
    "List the parts of a file or a text",
    &[
        AT,
        P,
        AS_OF,
        query(
            "digest",
            r#"{"type":"string","enum":["blake3","sha256"]}"#,
            "The hash function; `blake3` if absent.",
        ),
    ],
    &[json::<PartList>(200, "The parts, in order.")],
);
