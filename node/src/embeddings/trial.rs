//! Tries the model for `ranch doctor`, with the client that nodes use. No text of a tenant is sent.

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use ranch_config::EmbeddingsConfig;
use ranch_store::{PASSAGE_BYTES_MAX, Vector, estimate_tokens};

use super::endpoint::{EmbeddingError, Endpoint};
use super::passages::PROBE;

/// Words that are one token each: the filler of a long text, and two endings for it.
const FILLER: &str = "the ";
const ENDINGS: [&str; 2] = ["horse hay horse hay", "money bank money bank"];
/// Tokens of an ending, with the marks that a model adds.
const ENDING_TOKENS: usize = 6;

/// What a trial of the model has shown.
#[derive(Debug)]
pub enum ModelTrial {
    /// It returns no vector for a single word.
    Fails {
        reason: String,
    },
    Works {
        dimensions: usize,
        time: Duration,
        long_text: LongText,
    },
}

/// What the model does with a text of `[embeddings] tokens_max` tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LongText {
    Accepted,
    Rejected,
    /// It ignores the end without an error.
    Truncated,
    /// The request has failed for another reason.
    Unknown,
}

impl ModelTrial {
    /// `None` if the configuration names no model.
    #[inline(never)]
    pub fn run(config: &EmbeddingsConfig) -> BoxFuture<'_, Option<Self>> {
        Box::pin(Self::probe(config))
    }

    async fn probe(config: &EmbeddingsConfig) -> Option<Self> {
        let endpoint = match Endpoint::new(config) {
            Ok(endpoint) => endpoint?,
            Err(error) => return Some(Self::Fails { reason: error.to_string() }),
        };
        let (began, timeout) = (Instant::now(), Duration::from_millis(config.batch_timeout_ms));
        let probe = [[&config.passage_prefix, PROBE].concat()];
        Some(match endpoint.embed(&probe, timeout).await {
            Ok(vectors) => Self::Works {
                dimensions: Vector::decode(&vectors[0]).map_or(0, Vector::dimensions),
                time: began.elapsed(),
                long_text: try_long_text(&endpoint, timeout).await,
            },
            Err(error @ (EmbeddingError::Refused { .. } | EmbeddingError::RateLimited { .. })) => {
                let body = endpoint.error_body(&probe, timeout).await.unwrap_or_default();
                Self::Fails { reason: format!("{error}; its response is `{body}`") }
            }
            Err(error) => Self::Fails { reason: error.to_string() },
        })
    }
}

/// A model that truncates gives the same vector to long texts that differ only at their ends.
async fn try_long_text(endpoint: &Endpoint, timeout: Duration) -> LongText {
    let prefix = &endpoint.config.passage_prefix;
    let tokens = PASSAGE_BYTES_MAX.min(endpoint.config.tokens_max as usize);
    let words = tokens.saturating_sub(ENDING_TOKENS + estimate_tokens(prefix));
    let text = |words, ending| format!("{prefix}{}{ending}", FILLER.repeat(words));
    let [one, other] = ENDINGS;
    let texts = [text(0, one), text(0, other), text(words, one), text(words, other)];
    match endpoint.embed_all(&texts, timeout).await {
        Ok(found) if found[0] != found[1] && found[2] == found[3] => LongText::Truncated,
        Ok(_) => LongText::Accepted,
        Err(EmbeddingError::Refused { status }) if status.as_u16() <= 500 => LongText::Rejected,
        Err(_) => LongText::Unknown,
    }
}
