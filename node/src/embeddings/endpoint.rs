//! Requests to an endpoint that is compatible with the `/v1/embeddings` of `OpenAI`.
//!
//! Errors never contain the body of a response, which can repeat a text or the key. Tenants see
//! them, so they do not name the endpoint either.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode, Uri};
use http_body_util::{BodyExt as _, Limited};
use ranch_config::EmbeddingsConfig;
use ranch_http_client::{Call, ClientError, Http, Proxy, Trust, retry_after, root_cause};
use ranch_platform::text_file;
use ranch_proto::api_key::Secret;
use ranch_proto::schema::MetricFamily;
use ranch_store::{DIMENSIONS_MAX, Vector, wrong_dimensions};
use serde::Deserialize;
use serde_json::json;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::NodeError;

/// Maximum bytes of a response for each input. A number in indented JSON takes up to 36.
const RESPONSE_BYTES_PER_INPUT: usize = 40 * DIMENSIONS_MAX;
/// The longest `Retry-After` that is obeyed.
const RETRY_AFTER_MAX: Duration = Duration::from_mins(5);
/// Maximum bytes of an error response that are read, and its characters that are shown.
const ERROR_BYTES_MAX: usize = 64 << 10;
const ERROR_CHARS_MAX: usize = 300;

/// Why there are no vectors.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum EmbeddingError {
    #[error("no model is configured; set [embeddings] url and model on all nodes")]
    NotConfigured,
    #[error("the model is unreachable: {reason}")]
    Unreachable { reason: String },
    #[error("the model has not answered within {} ms", .timeout.as_millis())]
    TimedOut { timeout: Duration },
    #[error("too many searches are waiting for the model")]
    Busy,
    #[error("the model limits the rate of requests (status 429)")]
    RateLimited { retry_after: Duration },
    #[error("the model answers with status {}{}", .status.as_u16(), remedy(*.status))]
    Refused { status: StatusCode },
    #[error("the response of the model is unusable: {reason}")]
    Malformed { reason: String },
    #[error("{}", wrong_dimensions(*.found, *.stored))]
    Dimensions { found: usize, stored: usize },
    #[error(
        "the limit of {limit} vectors is reached; raise the quota or [embeddings] passages_max"
    )]
    Full { limit: u64 },
}

impl EmbeddingError {
    pub(super) fn retry_after(&self) -> Duration {
        if let Self::RateLimited { retry_after } = self { *retry_after } else { Duration::ZERO }
    }

    fn may_be_transient(&self) -> bool {
        match self {
            Self::Refused { status } => status.is_server_error(),
            other => matches!(other, Self::Malformed { .. }),
        }
    }

    /// Whether the requests of other tenants would fail, too.
    pub(super) fn concerns_all_tenants(&self) -> bool {
        !matches!(self, Self::NotConfigured | Self::Dimensions { .. } | Self::Full { .. })
    }
}

fn remedy(status: StatusCode) -> &'static str {
    match status.as_u16() {
        401 | 403 => "; check [embeddings] key_file",
        300..=399 | 404 | 405 => "; check [embeddings] url and model",
        501 => "; start its server with embeddings enabled",
        _ => "",
    }
}

#[derive(Deserialize)]
struct Response {
    data: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    #[serde(default)]
    index: usize,
    embedding: Vec<f32>,
}

pub(super) struct Endpoint {
    /// Vectors can be compared if they were made with the same value. Never 0.
    pub(super) model: u64,
    pub(super) config: EmbeddingsConfig,
    http: Http,
    /// The query of the URL with its question mark; only Azure has one.
    query: String,
    key: Option<Secret>,
    /// Texts that have got a vector.
    embedded: AtomicU64,
    /// Rejections of passages.
    pub(super) rejected: AtomicU64,
    failed_requests: AtomicU64,
}

impl Endpoint {
    /// `None` if the configuration names no endpoint.
    pub(super) fn new(config: &EmbeddingsConfig) -> Result<Option<Self>, NodeError> {
        let (Some(url), Some(name)) = (&config.url, &config.model) else { return Ok(None) };
        let invalid = |key, detail: String| NodeError::Embeddings { key, detail };
        let key = config.key_file.as_ref().map(|path| {
            let failed =
                |detail: String| invalid("key_file", format!("{}: {detail}", path.display()));
            let text = text_file::read(path).map_err(|error| failed(error.to_string()))?;
            let key = text.trim();
            if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(failed("it must contain the key and nothing else".to_owned()));
            }
            Ok(Secret::new(key))
        });
        let key = key.transpose()?;
        let (url, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        let uri: Uri = url.parse().map_err(|_| invalid("url", format!("{url} is malformed")))?;
        let proxy = match (uri.scheme_str(), uri.host()) {
            (Some("https"), Some(host)) => {
                let variable = |name: &str| std::env::var(name).ok().filter(|it| !it.is_empty());
                Proxy::for_server(host, uri.port_u16().unwrap_or(443), variable)
                    .map_err(|error| invalid("url", error.to_string()))?
            }
            _ => None,
        };
        let http =
            Http::with_proxy(&full_url(url, &uri), &Trust::System, key.as_ref(), proxy.as_ref())
                .map_err(|error| invalid("url", error.to_string()))?;
        // Stored vectors are found by this hash, so its form must not change.
        let identity = format!("1\0{name}\0{}", config.passage_prefix);
        Ok(Some(Self {
            model: xxh3_64(identity.as_bytes()).max(1),
            config: config.clone(),
            http,
            query: query.to_owned(),
            key,
            embedded: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            failed_requests: AtomicU64::new(0),
        }))
    }

    /// Gets an encoded vector for each text. All have the same dimensions. After an error of the
    /// server, the request is repeated once, because a load balancer may choose another server.
    pub(super) async fn embed(
        &self,
        texts: &[String],
        timeout: Duration,
    ) -> Result<Vec<Bytes>, EmbeddingError> {
        let call = self.call(texts);
        let sending = async {
            match self.send(&call, texts.len(), timeout).await {
                Err(error) if error.may_be_transient() => {
                    self.count_failure();
                    self.send(&call, texts.len(), timeout).await
                }
                result => result,
            }
        };
        let sent = tokio::time::timeout(timeout, sending).await;
        let vectors = sent.unwrap_or(Err(EmbeddingError::TimedOut { timeout }));
        match &vectors {
            Ok(vectors) => self.embedded.fetch_add(vectors.len() as u64, Relaxed),
            Err(_) => self.failed_requests.fetch_add(1, Relaxed),
        };
        vectors
    }

    /// As [`Endpoint::embed`], with up to `batch_size` texts in each request.
    pub(super) async fn embed_all(
        &self,
        texts: &[String],
        timeout: Duration,
    ) -> Result<Vec<Bytes>, EmbeddingError> {
        let mut vectors = Vec::new();
        for texts in texts.chunks(self.config.batch_size as usize) {
            vectors.append(&mut self.embed(texts, timeout).await?);
        }
        Ok(vectors)
    }

    /// Sends texts that are not private, and returns the beginning of the error response as one
    /// line without the key.
    pub(super) async fn error_body(&self, texts: &[String], timeout: Duration) -> Option<String> {
        let response = self.http.send_within(&self.call(texts), timeout).await.ok();
        let body = response.filter(|it| !it.status().is_success())?.into_body();
        let body = tokio::time::timeout(timeout, Limited::new(body, ERROR_BYTES_MAX).collect());
        let body = body.await.ok()?.ok()?.to_bytes();
        let mut line =
            String::from_utf8_lossy(&body).split_whitespace().collect::<Vec<_>>().join(" ");
        if let Some(key) = &self.key {
            line = line.replace(key.expose(), "[key]");
        }
        Some(line.chars().filter(|it| !it.is_control()).take(ERROR_CHARS_MAX).collect())
    }

    pub(super) fn count_failure(&self) {
        self.failed_requests.fetch_add(1, Relaxed);
    }

    fn call(&self, texts: &[String]) -> Call {
        let mut call = Call::new(Method::POST, self.query.clone(), String::new());
        call.headers.push(("content-type", "application/json".to_owned()));
        // Azure expects keys in this header, and only tokens of Entra ID in `Authorization`.
        if let Some(key) = self.key.as_ref().filter(|_| !self.query.is_empty()) {
            call.headers.push(("api-key", key.expose().to_owned()));
        }
        call.body = json!({"model": self.config.model, "input": texts}).to_string().into();
        call
    }

    async fn send(
        &self,
        call: &Call,
        inputs: usize,
        timeout: Duration,
    ) -> Result<Vec<Bytes>, EmbeddingError> {
        let response = self.http.send_within(call, timeout).await.map_err(|error| match error {
            ClientError::TimedOut { .. } => EmbeddingError::TimedOut { timeout },
            ClientError::Broken { reason, .. } => EmbeddingError::Malformed { reason },
            ClientError::Unreachable { reason, .. } => EmbeddingError::Unreachable { reason },
            _ => {
                EmbeddingError::Unreachable { reason: "its certificate is not trusted".to_owned() }
            }
        })?;
        let status = response.status();
        if status == StatusCode::TOO_MANY_REQUESTS {
            let pause = retry_after(response.headers()).unwrap_or(Duration::from_secs(1));
            return Err(EmbeddingError::RateLimited { retry_after: pause.min(RETRY_AFTER_MAX) });
        }
        if !status.is_success() {
            return Err(EmbeddingError::Refused { status });
        }
        let body = Limited::new(response.into_body(), inputs * RESPONSE_BYTES_PER_INPUT);
        let body = body.collect().await;
        let body =
            body.map_err(|error| EmbeddingError::Malformed { reason: root_cause(&*error) })?;
        parse(&body.to_bytes(), inputs)
            .map_err(|reason| EmbeddingError::Malformed { reason: reason.to_owned() })
    }

    pub(super) fn metrics(&self) -> [MetricFamily; 3] {
        let counter = |name, help, count: &AtomicU64| {
            MetricFamily::counter(name, help).with(&[], count.load(Relaxed) as f64)
        };
        [
            counter(
                "ranch_embedded_texts_total",
                "Passages and queries that the model has embedded.",
                &self.embedded,
            ),
            counter(
                "ranch_rejected_passages_total",
                "Times that the model has rejected a passage.",
                &self.rejected,
            ),
            counter(
                "ranch_failed_embedding_requests_total",
                "Requests to the model that have failed.",
                &self.failed_requests,
            ),
        ]
    }
}

/// Also accepts the address of a server, and the base address that the SDKs of `OpenAI` take.
fn full_url(url: &str, uri: &Uri) -> String {
    let rest = match uri.path().trim_end_matches('/') {
        "" => "/v1/embeddings",
        path if path.ends_with("/embeddings") => "",
        _ => "/embeddings",
    };
    [url.trim_end_matches('/'), rest].concat()
}

fn parse(body: &[u8], inputs: usize) -> Result<Vec<Bytes>, &'static str> {
    let Response { mut data } =
        serde_json::from_slice(body).map_err(|_| "it is not JSON with a list of embeddings")?;
    if data.len() != inputs {
        return Err("it does not have one vector for each text");
    }
    if data.iter().any(|item| item.embedding.len() != data[0].embedding.len()) {
        return Err("its vectors differ in their dimensions");
    }
    data.sort_by_key(|item| item.index);
    let encode = |item: &Item| Vector::encode(&item.embedding).map(Bytes::from);
    let vectors: Option<_> = data.iter().map(encode).collect();
    vectors.ok_or("a vector is zero, is not finite, or has more than 4,096 dimensions")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_completed() {
        for url in ["http://h:1", "http://h:1/v1/", "http://h:1/v1/embeddings"] {
            assert_eq!(full_url(url, &url.parse().unwrap()), "http://h:1/v1/embeddings");
        }
    }

    #[test]
    fn responses_need_one_usable_vector_for_each_text() {
        let list = |items: &str| format!(r#"{{"data": [{items}]}}"#).into_bytes();
        let swapped = r#"{"index": 1, "embedding": [0, 1]}, {"index": 0, "embedding": [1, 0]}"#;
        assert_eq!(parse(&list(swapped), 2).unwrap()[0], Vector::encode(&[1.0, 0.0]).unwrap());
        for items in [
            r#"{"embedding": [1]}"#,
            r#"{"embedding": [1]}, {"embedding": [1, 2]}"#,
            r#"{"embedding": [1]}, {"embedding": [0]}"#,
            r#"{"embedding": [1]}, {"embedding": [null]}"#,
            r#"{"embedding": [1]}, {"embedding": [1e99]}"#,
            r#"{"embedding": []}, {"embedding": []}"#,
        ] {
            assert!(parse(&list(items), 2).is_err(), "{items}");
        }
    }
}
