//! `parts/{c}`: the sizes and digests of the parts of a version. With them, a client finds the
//! bytes that it need not send or download.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use ranch_api::uploads::{DIGEST_BYTES, PartDigest, PartList};
use ranch_platform::shares::Owner;
use ranch_proto::{hex, parts};
use ring::digest::{SHA256, digest};

use crate::describe::{AT, Description, P, json, query};
use crate::forwarding::cutting;
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, App, Call, Caller, ForwardError};
use crate::http::response::{self, JSON, Response};
use crate::notes::files::Download;
use crate::notes::past::{self, AS_OF};
use crate::notes::scrolls::{REVISION, ScrollAddress};

pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
) -> Result<Response, ApiError> {
    let algorithm = match call.query.get("digest") {
        None | Some("blake3") => Algorithm::Blake3,
        Some("sha256") => Algorithm::Sha256,
        Some(_) => {
            return Err(ApiError::BadParameter { field: "digest", expected: "blake3 or sha256" });
        }
    };
    let at = past::moment(call, caller).await?;
    let version = Download::open(call, caller, &address, at).await?;
    let (revision, size) = (version.scroll.revision, version.scroll.length);
    let (app, owner) = (call.app.clone(), caller.owner());
    let list = List { app, owner, version, algorithm, offset: 0, cut: None };
    let mut start = Output::default();
    start.extend_from_slice(
        format!(r#"{{"revision":{revision},"size":{size},"parts":["#).as_bytes(),
    );
    let rest = stream::try_unfold(Some(list), |list| async move {
        let Some(mut list) = list else { return Ok(None) };
        let mut out = Output::default();
        let has_more = list.write_page(&mut out).await?;
        Ok::<_, ForwardError>(Some((out, has_more.then_some(list))))
    });
    let mut response = response::pieces(JSON, start.followed_by(rest));
    response.headers_mut().insert(REVISION, revision.into());
    Ok(response)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Algorithm {
    /// The hash by which shards store parts.
    Blake3,
    /// For clients without BLAKE3. The router reads all bytes to compute it.
    Sha256,
}

/// A list that is being sent.
struct List {
    app: App,
    owner: Owner,
    version: Download,
    algorithm: Algorithm,
    /// The position of the next part.
    offset: u64,
    /// The remaining parts, once the stored list has ended.
    cut: Option<BoxStream<'static, Result<Vec<PartDigest>, ForwardError>>>,
}

impl List {
    /// Writes some parts, or the end of the list. Returns false after the end.
    async fn write_page(&mut self, out: &mut Output) -> Result<bool, ForwardError> {
        if self.offset >= self.version.scroll.length {
            out.extend_from_slice(b"]}");
            return Ok(false);
        }
        for part in self.next_parts().await? {
            if self.offset > 0 {
                out.push(b',');
            }
            self.offset += part.size;
            serde_json::to_writer(&mut *out, &part).map_err(|_| ForwardError::InvalidReply)?;
        }
        Ok(true)
    }

    /// Bytes that are in no stored part, such as appended ones, are cut now.
    async fn next_parts(&mut self) -> Result<Vec<PartDigest>, ForwardError> {
        if self.cut.is_none() && self.algorithm == Algorithm::Blake3 {
            let (_, stored) = self.version.stored_parts(self.offset).await?;
            if !stored.is_empty() {
                return Ok(stored.iter().map(|it| described(it.length.into(), &it.hash)).collect());
            }
        }
        let mut cut = if let Some(cut) = self.cut.take() {
            cut
        } else {
            let end = self.version.scroll.length;
            let pieces = self.version.clone().read(self.offset..end).await?.boxed();
            let describe: fn(Bytes) -> PartDigest = match self.algorithm {
                Algorithm::Blake3 => |part| described(part.len() as u64, &parts::hash(&part)),
                Algorithm::Sha256 => {
                    |part| described(part.len() as u64, digest(&SHA256, &part).as_ref())
                }
            };
            cutting::groups(&self.app, self.owner, pieces, end - self.offset, describe)
        };
        let parts = cut.try_next().await?.ok_or(ForwardError::InvalidReply)?;
        self.cut = Some(cut);
        Ok(parts)
    }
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
