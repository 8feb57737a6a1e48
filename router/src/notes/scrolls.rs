//! Single scrolls: their addresses, reading and changing them. All endpoints for single scrolls use
//! this, so that limits, conditions and headers are the same everywhere.

use std::pin::pin;
use std::time::Instant;

use bytes::Bytes;
use http::header::{HeaderName, HeaderValue};
use prost::Message as _;
use ranch_proto::phext::{PhextName, find_delimiter};
use ranch_proto::schema::{
    Attributes, GetScroll, Idempotency, Op, OpResult, OpStatus, ReadRequest, Scroll,
    UploadedContents, op::Kind, read_reply, read_request,
};
use ranch_proto::{Command, Coordinate, RequestId, ScrollType};

use crate::forwarding::request::body::{self, BodyLimit};
use crate::forwarding::request::hash::hash;
use crate::forwarding::request::params::Query;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::SMALL_BYTES;
use crate::http::body::Incoming;
use crate::http::response::{self, Response};
use crate::notes::error::FileError;
use crate::notes::expiry::{self, Lifetime};
use crate::notes::preconditions::{self, Alternatives, NO_REVISION};
use crate::notes::source::Source;
use crate::notes::{attributes, files, history};

/// The revision that a write produced.
pub const REVISION: HeaderName = HeaderName::from_static("x-ranch-revision");
/// Has the value `false` if a deletion cannot be undone.
pub const UNDOABLE: HeaderName = HeaderName::from_static("x-ranch-undoable");
const STORED_AT: HeaderName = HeaderName::from_static("x-ranch-stored-at");

/// The address of a scroll within a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrollAddress {
    pub phext: String,
    pub coordinate: Coordinate,
}

/// The result of a read.
#[derive(Debug)]
pub struct ScrollRead {
    /// `None` if there is no scroll. A large one has only the first part of its text until it is
    /// [completed](whole).
    pub scroll: Option<Scroll>,
    /// Applied index of a stale read.
    pub applied: Option<u64>,
}

/// The requested phext, or the default one. SQ treats a blank `p` or `c` as absent.
pub fn phext(query: &Query<'_>) -> Result<String, ApiError> {
    let name = query.get("p").filter(|name| !name.is_empty()).map(PhextName::parse).transpose()?;
    Ok(name.unwrap_or_default().into_string())
}

/// Checks the fields that name the phext of a change, and the phext to which it moves or copies.
///
/// An empty name may be an unset variable, and must not select the default phext. `*` means all
/// phexts where a request `takes_all`, so elsewhere it must not mean a phext with that name. Such a
/// phext, which SQ's API can create, can still be moved away.
pub fn check_changed_phexts(
    [phext, target]: [(&'static str, Option<&str>); 2],
    takes_all: bool,
) -> Result<(), ApiError> {
    for ((field, name), allows_star) in [(phext, takes_all || target.1.is_some()), (target, false)]
    {
        let expected = match name {
            Some("") => "a phext's name or omitted, but it is empty; nothing was changed",
            Some("*") if !allows_star => {
                "one phext's name, because this request cannot change all phexts; nothing was \
                 changed"
            }
            _ => continue,
        };
        return Err(ApiError::BadParameter { field, expected });
    }
    Ok(())
}

impl ScrollAddress {
    /// The encoded coordinate.
    pub fn key(&self) -> Bytes {
        self.coordinate.to_key().into()
    }

    /// The scroll at `p` and `c`. Without `c`, at the origin.
    pub fn of_query(query: &Query<'_>) -> Result<Self, ApiError> {
        let coordinate =
            query.get("c").filter(|at| !at.trim().is_empty()).map(Coordinate::parse).transpose()?;
        Ok(Self { phext: phext(query)?, coordinate: coordinate.unwrap_or(Coordinate::ORIGIN) })
    }
}

/// Whether any replica may serve a read.
pub fn is_stale(query: &Query<'_>) -> Result<bool, ApiError> {
    match query.get("consistency") {
        None | Some("linearizable") => Ok(false),
        Some("stale") => Ok(true),
        Some(_) => {
            Err(ApiError::BadParameter { field: "consistency", expected: "linearizable or stale" })
        }
    }
}

/// Replaces a scroll, also for `write/{c}`.
pub async fn update(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
    text: Bytes,
) -> Result<Response, ApiError> {
    let attributes = attributes::of_query(call)?;
    let length = text.len();
    let sentence = |_| format!("Updated {length} bytes");
    let write = Change { attributes, ..Change::new(Kind::Write, text) };
    change(call, caller, address, write, sentence).await
}

/// Deletes a scroll, also for `delete/{c}`.
pub async fn delete(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
) -> Result<Response, ApiError> {
    let sentence = |bytes| format!("Removed {bytes} bytes");
    change(call, caller, address, Change::new(Kind::Delete, Bytes::new()), sentence).await
}

/// Reads one text. A file is an error.
pub async fn read(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
) -> Result<ScrollRead, ApiError> {
    let stale = is_stale(call.query)?;
    let coordinate = address.key();
    let get = GetScroll { phext: address.phext, coordinate };
    let (tenant, kind) = (caller.tenant.clone(), Some(read_request::Kind::Get(get)));
    let request = ReadRequest { tenant, stale, kind, files: true, ..ReadRequest::default() };
    let reply = pin!(call.app.forward.read(caller.shard, request)).await?;
    let applied = stale.then_some(reply.applied);
    match reply.kind {
        Some(read_reply::Kind::Get(get)) if get.scroll.iter().any(Scroll::is_file) => {
            Err(ApiError::IsFile)
        }
        Some(read_reply::Kind::Get(get)) => Ok(ScrollRead { scroll: get.scroll, applied }),
        _ => Err(ApiError::InvalidReply),
    }
}

/// Reads the rest of a large scroll; `None` if it was deleted meanwhile.
pub async fn whole(
    call: &Call<'_>,
    caller: &Caller,
    phext: &str,
    scroll: Scroll,
) -> Result<Option<Scroll>, ApiError> {
    if scroll.parts == 0 && scroll.length <= SMALL_BYTES {
        return Ok(Some(scroll));
    }
    let source = Source::new(call, caller)?;
    Ok(Box::pin(source.whole(phext, scroll)).await?)
}

/// The text of a write.
pub async fn text(call: &Call<'_>, caller: &Caller, body: Incoming) -> Result<Bytes, ApiError> {
    let text = contents(call, caller, body).await?;
    call.app.budget.compute(caller.owner(), text.len(), || validate(text)).await?
}

/// The bytes of a write: the request body, or `s` if the body is empty.
pub async fn contents(call: &Call<'_>, caller: &Caller, body: Incoming) -> Result<Bytes, ApiError> {
    let limit = call.app.options.scroll_max_bytes;
    let mut text = Bytes::new();
    if call.method != http::Method::GET {
        let read = body::read(call, Some(caller), body, BodyLimit::plain(limit)).await;
        let received = read.map_err(|error| match error {
            ApiError::BodyTooLarge { limit } => ApiError::ScrollTooLarge { limit },
            other => other,
        })?;
        text = received.into_bytes();
    }
    if text.is_empty() {
        text = Bytes::from(call.query.get("s").unwrap_or_default().to_owned());
        if text.len() as u64 > limit {
            return Err(ApiError::ScrollTooLarge { limit });
        }
    }
    Ok(text)
}

fn validate(text: Bytes) -> Result<Bytes, ApiError> {
    std::str::from_utf8(&text).map_err(|error| ApiError::NotUtf8 { at: error.valid_up_to() })?;
    delimiter_in(&text).map_or(Ok(text), Err)
}

/// The error for a text that contains a delimiter.
pub fn delimiter_in(text: &[u8]) -> Option<ApiError> {
    let at = find_delimiter(text)?;
    Some(ApiError::Delimiter { byte: text[at], at })
}

/// What a request does to a scroll, apart from its conditions and its expiry.
pub struct Change<'a> {
    /// Write, append, delete or touch. Writing an empty text deletes the scroll.
    pub kind: Kind,
    pub text: Bytes,
    pub scroll_type: ScrollType<'a>,
    pub attributes: Option<Attributes>,
    /// The upload that has the contents, of which `text` is then the beginning.
    pub uploaded: Option<Box<UploadedContents>>,
    /// How the request names contents that it does not carry: the `at` of a restore, or the
    /// parameters of a commit. This identifies the request instead of the contents, because an age
    /// such as `10m` may lead to another text in a retry, and a committed upload is gone.
    pub reference: Option<&'a str>,
    /// The revision of a restored version, if it was at the same address; otherwise 0.
    pub reverts_to: u64,
    /// Whether an append begins a new line.
    pub new_line: bool,
}

impl Change<'_> {
    pub fn new(kind: Kind, text: Bytes) -> Self {
        Self {
            kind,
            text,
            scroll_type: ScrollType::Text,
            attributes: None,
            uploaded: None,
            reference: None,
            reverts_to: 0,
            new_line: false,
        }
    }
}

/// Serves an HTTP request that changes one scroll. The response has the text that `sentence` builds
/// from the number of bytes that the shard has counted.
pub async fn change(
    call: &Call<'_>,
    caller: &Caller,
    address: ScrollAddress,
    change: Change<'_>,
    sentence: impl FnOnce(u64) -> String,
) -> Result<Response, ApiError> {
    let Change { kind, text, scroll_type, attributes, uploaded, reference, reverts_to, new_line } =
        change;
    let is_empty = kind == Kind::Write && text.is_empty() && scroll_type == ScrollType::Text;
    let kind = if is_empty { Kind::Delete } else { kind };
    let (op, alternatives) = requested_op(call, kind, address.phext, &address.coordinate)?;
    let (media_type, attributes) = (scroll_type.to_wire(), attributes.filter(|_| !is_empty));
    let op = Op { text, media_type, attributes, uploaded, reverts_to, new_line, ..op };
    let idempotency = idempotency_of(call, caller, &op, reference, &alternatives).await?;
    let result = apply(call, caller, op, alternatives, idempotency).await?;
    if kind == Kind::Touch && result.revision == 0 {
        let coordinate = address.coordinate.to_string();
        return Err(ApiError::NoScroll { coordinate, applied: None });
    }
    let scroll_type = if kind == Kind::Write { scroll_type } else { result.scroll_type() };
    Ok(changed(caller, &address.coordinate, &result, scroll_type, sentence))
}

/// Serves a write whose contents are `gone`, perhaps because its first attempt has succeeded. This
/// changes nothing: the result is the first response for the idempotency key, or else `gone`.
pub async fn repeat(
    call: &Call<'_>,
    caller: &Caller,
    address: &ScrollAddress,
    reference: &str,
    gone: ApiError,
    sentence: impl FnOnce(u64) -> String,
) -> Result<Response, ApiError> {
    if !has_idempotency_key(call) {
        return Err(gone);
    }
    let (phext, coordinate) = (address.phext.clone(), &address.coordinate);
    let (op, alternatives) = requested_op(call, Kind::Write, phext, coordinate)?;
    let idempotency = idempotency_of(call, caller, &op, Some(reference), &alternatives).await?;
    // No scroll has this revision, so only a known idempotency key succeeds.
    let probe = Op { if_revision: Some(NO_REVISION), ..op };
    let result = match apply(call, caller, probe, Alternatives::None, idempotency).await {
        Err(ApiError::Changed { .. }) => return Err(gone),
        repeated => repeated?,
    };
    // The write has succeeded, whether or not its media type can still be found.
    let page = history::list(call, caller, address, result.revision + 1, 1).await;
    let versions = page.unwrap_or_default().versions;
    let written = versions.first().filter(|version| version.revision == result.revision);
    let media_type = written.and_then(ranch_proto::schema::Change::media_type);
    let scroll_type = ScrollType::from_wire(media_type.unwrap_or_default());
    Ok(changed(caller, coordinate, &result, scroll_type, sentence))
}

/// An operation without contents, with the condition and the expiry of the request. The second
/// value has further revisions that the condition accepts.
pub(super) fn requested_op(
    call: &Call<'_>,
    kind: Kind,
    phext: String,
    coordinate: &Coordinate,
) -> Result<(Op, Alternatives), ApiError> {
    let (if_revision, alternatives) = preconditions::for_write(call.headers)?;
    let Lifetime { ttl_ms, keeps_expiry } = Lifetime::of_query(call)?;
    let op = Op {
        kind: kind.into(),
        phext,
        coordinate: coordinate.to_key().into(),
        if_revision,
        ttl_ms,
        keeps_expiry,
        ..Op::default()
    };
    Ok((op, alternatives))
}

/// The Idempotency-Key of a request that changes one scroll, if it has one.
pub(super) async fn idempotency_of(
    call: &Call<'_>,
    caller: &Caller,
    op: &Op,
    reference: Option<&str>,
    alternatives: &Alternatives,
) -> Result<Option<Idempotency>, ApiError> {
    if !has_idempotency_key(call) {
        return Ok(None);
    }
    let mut op = Box::new(op.clone());
    if reference.is_some() {
        (op.text, op.media_type, op.attributes) = (Bytes::new(), String::new(), None);
    }
    let (length, of_op) = (op.text.len(), move || content_of(&op));
    let mut content = call.app.budget.compute(caller.owner(), length, of_op).await?;
    if reference.is_some() || *alternatives != Alternatives::None {
        let others = alternatives.to_bytes();
        content = hash([&content, reference.unwrap_or_default().as_bytes(), &others]);
    }
    idempotency(call, &caller.tenant, || content)
}

/// The response to a change of one scroll.
pub(super) fn changed(
    caller: &Caller,
    coordinate: &Coordinate,
    result: &OpResult,
    scroll_type: ScrollType<'_>,
    sentence: impl FnOnce(u64) -> String,
) -> Response {
    let mut response = response::text(sentence(result.bytes));
    expiry::add_header(&mut response, result.ttl_ms);
    files::add_header(&mut response, scroll_type);
    let headers = response.headers_mut();
    headers.insert(REVISION, HeaderValue::from(result.revision));
    if result.is_final {
        headers.insert(UNDOABLE, HeaderValue::from_static("false"));
    }
    let stored_at = coordinate.namespaced(&caller.tenant);
    if let Ok(stored_at) = HeaderValue::from_maybe_shared(Bytes::from(stored_at)) {
        headers.insert(STORED_AT, stored_at);
    }
    response
}

/// Applies one operation exactly once, for any front end. Its condition also holds for the
/// `alternatives`.
pub async fn apply(
    call: &Call<'_>,
    caller: &Caller,
    op: Op,
    alternatives: Alternatives,
    idempotency: Option<Idempotency>,
) -> Result<OpResult, ApiError> {
    let first = op.if_revision;
    let accepts = |revision| first == Some(revision) || alternatives.accept(revision);
    let mut command = Command::atomic(&caller.tenant, vec![op]).with_idempotency(idempotency);
    let mut first_refusal = None;
    loop {
        let again = (alternatives != Alternatives::None).then(|| Box::new(command.clone()));
        let results = call.app.forward.command(caller.shard, command).await?.results;
        let [result] = <[OpResult; 1]>::try_from(results).map_err(|_| ApiError::InvalidReply)?;
        let is_refused = result.status() == OpStatus::OpPreconditionFailed;
        let Some(again) = again.filter(|_| is_refused && accepts(result.revision)) else {
            return check(&result).map(|()| result);
        };
        // Other writers may keep changing the revision. No attempt has had an effect so far.
        let since = first_refusal.get_or_insert_with(Instant::now);
        if since.elapsed() > call.app.options.request_deadline {
            return Err(ForwardError::Unavailable.into());
        }
        command = *again;
        command.request_id = RequestId::random_bytes();
        command.ops_mut()[0].if_revision = Some(result.revision);
    }
}

/// Maps the result of an operation to an error.
pub fn check(result: &OpResult) -> Result<(), ApiError> {
    match result.status() {
        OpStatus::OpOk => Ok(()),
        OpStatus::OpPreconditionFailed => Err(ApiError::Changed { found: result.revision }),
        OpStatus::OpQuotaExceeded => Err(ApiError::QuotaExceeded),
        OpStatus::OpUndoFull => Err(ApiError::UndoFull),
        OpStatus::OpTooLarge => Err(ApiError::ScrollFull),
        OpStatus::OpIsFile => Err(ApiError::IsFile),
        OpStatus::OpNotStaged => Err(FileError::UploadEnded.into()),
        OpStatus::OpStagingFull => Err(FileError::TooManyUploads.into()),
        OpStatus::OpKeyReused => Err(ApiError::KeyReused),
        OpStatus::OpTenantGone => Err(ApiError::Unauthorized),
        status => {
            tracing::error!(?status, "a shard refused an operation that the router had validated");
            Err(ApiError::InvalidReply)
        }
    }
}

pub fn has_idempotency_key(call: &Call<'_>) -> bool {
    call.idempotency_key() != Ok(None)
}

/// The Idempotency-Key in the form that shards store: a hash of the key, and one of the request.
pub fn idempotency(
    call: &Call<'_>,
    tenant: &str,
    content: impl FnOnce() -> Bytes,
) -> Result<Option<Idempotency>, ApiError> {
    let of = |key| Idempotency { key: hash([tenant.as_bytes(), key]), content: content() };
    Ok(call.idempotency_key()?.map(of))
}

/// Hash of everything that an operation does.
pub fn content_of(op: &Op) -> Bytes {
    let condition = op.if_revision.map(u64::to_be_bytes);
    let content = hash([
        &op.kind.to_be_bytes()[..],
        op.phext.as_bytes(),
        &op.coordinate,
        &op.text,
        condition.as_ref().map_or(&[], |bytes| &bytes[..]),
    ]);
    let content = match op.scroll_type() {
        ScrollType::Text => content,
        ScrollType::File(media_type) => hash([&content[..], b"file", media_type.as_bytes()]),
    };
    let content = match &op.attributes {
        None => content,
        Some(attributes) => hash([&content[..], b"attributes", &attributes.encode_to_vec()]),
    };
    let content = if op.new_line { hash([&content[..], b"new line"]) } else { content };
    // Operations without a time to live keep the hash that earlier versions compute.
    match op.ttl_ms {
        Some(ttl_ms) => hash([&content[..], &ttl_ms.to_be_bytes()]),
        None if op.keeps_expiry && op.kind() == Kind::Write => hash([&content[..], b"keep"]),
        None => content,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_depend_on_where_parts_end() {
        assert_ne!(hash([b"ab", b"c"]), hash([b"a", b"bc"]));
        assert_eq!(hash([b"ab", b"c"]), hash([b"ab", b"c"]));
        // Shards store these hashes for minutes, so they must not change between versions.
        assert_eq!(hash([b"will", b"key-1"]), hash_golden());
    }

    fn hash_golden() -> Bytes {
        let mut bytes = Vec::new();
        bytes.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 4]);
        bytes.extend_from_slice(b"will");
        bytes.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 5]);
        bytes.extend_from_slice(b"key-1");
        Bytes::copy_from_slice(&xxhash_rust::xxh3::xxh3_128(&bytes).to_be_bytes())
    }

    #[test]
    fn every_operation_status_has_an_error() {
        let status = |status: OpStatus| {
            let result = OpResult { status: status.into(), revision: 9, ..OpResult::default() };
            check(&result)
        };
        assert_eq!(status(OpStatus::OpOk), Ok(()));
        assert_eq!(status(OpStatus::OpPreconditionFailed), Err(ApiError::Changed { found: 9 }));
        assert_eq!(status(OpStatus::OpQuotaExceeded), Err(ApiError::QuotaExceeded));
        assert_eq!(status(OpStatus::OpTooLarge), Err(ApiError::ScrollFull));
        assert_eq!(status(OpStatus::OpKeyReused), Err(ApiError::KeyReused));
        assert_eq!(status(OpStatus::OpIsFile), Err(ApiError::IsFile));
        assert_eq!(status(OpStatus::OpAborted), Err(ApiError::InvalidReply));
    }
}
