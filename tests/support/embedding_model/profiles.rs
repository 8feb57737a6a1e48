//! The limits and errors of real servers for embeddings.
//!
//! A self-hosted server has the token limit of its model. Where it rejects longer texts, the
//! profile has a model with fewer tokens than Ranch assumes. Rate limits are scaled to a second.

use std::time::{Duration, Instant};

const RATE_PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub struct Profile {
    pub path: &'static str,
    /// The beginning of the header without which a request gets 401.
    key_header: &'static str,
    /// Maximum texts of a request, and the status for more.
    texts_max: (usize, u16),
    /// Maximum tokens of a text, and the status for more. With 200, the text is truncated.
    tokens_max: (usize, u16),
    /// A request that needs more tokens than remain in the period gets 429.
    tokens_per_period: usize,
    retry_after_s: Option<u32>,
}

/// A server without limits.
pub const PLAIN: Profile = Profile {
    path: "/v1/embeddings",
    key_header: "",
    texts_max: (usize::MAX, 400),
    tokens_max: (usize::MAX, 400),
    tokens_per_period: usize::MAX,
    retry_after_s: Some(0),
};
/// A request above the tokens of a whole period gets 429, too, so waiting does not help.
pub const OPENAI: Profile = Profile {
    key_header: "authorization: Bearer ",
    texts_max: (2_048, 400),
    tokens_max: (8_192, 400),
    tokens_per_period: 3_000,
    retry_after_s: None,
    ..PLAIN
};
/// Deployments of older models accept 16 texts.
pub const AZURE: Profile = Profile {
    path: "/openai/deployments/first/embeddings?api-version=2024-02-01",
    key_header: "api-key: ",
    texts_max: (16, 400),
    retry_after_s: Some(1),
    ..OPENAI
};
/// With `all-minilm`.
pub const OLLAMA: Profile = Profile { tokens_max: (256, 200), ..PLAIN };
/// Versions from 0.13.5 on can fail to truncate (issue 14186 of ollama/ollama).
pub const OLLAMA_REJECTING: Profile = Profile { tokens_max: (96, 400), ..PLAIN };
/// A text must fit into `--ubatch-size`.
pub const LLAMA_CPP: Profile = Profile { tokens_max: (96, 500), ..PLAIN };
pub const VLLM: Profile = Profile { tokens_max: (96, 400), ..PLAIN };
/// Without `--auto-truncate`. With it, TEI truncates as Ollama does.
pub const TEI: Profile = Profile { texts_max: (32, 413), tokens_max: (96, 413), ..PLAIN };

pub struct Request<'a> {
    /// The request line and the headers.
    pub head: &'a [String],
    pub texts: Vec<String>,
}

/// A server with a profile.
pub struct Provider {
    profile: Profile,
    /// The beginning of the current period, and its tokens so far.
    period: (Instant, usize),
}

impl Default for Provider {
    fn default() -> Self {
        Self::new(PLAIN)
    }
}

impl Provider {
    pub fn new(profile: Profile) -> Self {
        Self { profile, period: (Instant::now(), 0) }
    }

    /// The line of the header, if the server sends it.
    pub fn retry_after(&self) -> String {
        self.profile.retry_after_s.map_or_default(|it| format!("retry-after: {it}\r\n"))
    }

    /// Truncates the texts of a request, or returns the status that refuses it.
    pub fn admit(&mut self, request: &mut Request<'_>) -> Result<(), u16> {
        let Profile { path, key_header, texts_max, tokens_max, tokens_per_period, .. } =
            self.profile;
        let ensure = |condition: bool, status| if condition { Ok(()) } else { Err(status) };
        ensure(request.head[0] == format!("POST {path} HTTP/1.1"), 404)?;
        ensure(request.head.iter().any(|line| line.starts_with(key_header)), 401)?;
        ensure(request.texts.len() <= texts_max.0, texts_max.1)?;
        let mut tokens = 0;
        for text in &mut request.texts {
            ensure(!text.is_empty(), 400)?;
            let starts = token_starts(text);
            // The model adds a mark at each end.
            if let Some(&end) = starts.get(tokens_max.0 - 2) {
                ensure(tokens_max.1 == 200, tokens_max.1)?;
                text.truncate(end);
            }
            tokens += starts.len();
        }
        if self.period.0.elapsed() >= RATE_PERIOD {
            self.period = (Instant::now(), 0);
        }
        ensure(self.period.1 + tokens <= tokens_per_period, 429)?;
        self.period.1 += tokens;
        Ok(())
    }
}

/// A token is up to four ASCII letters, up to two digits, or any other visible character.
fn token_starts(text: &str) -> Vec<usize> {
    let (mut starts, mut previous, mut length) = (Vec::new(), 0, 0);
    for (at, character) in text.char_indices() {
        let length_max = match character {
            'a'..='z' | 'A'..='Z' => 4,
            '0'..='9' => 2,
            _ => 1,
        };
        length = if length_max == previous { (length + 1) % length_max } else { 0 };
        previous = length_max;
        starts.extend((length == 0 && !character.is_whitespace()).then_some(at));
    }
    starts
}
