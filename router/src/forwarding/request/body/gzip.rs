//! Decodes a request body in small steps, on the tenant's share of threads.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body::Body as _;
use ranch_compression::{Decoder, decompress};
use ranch_platform::shares::{Owner, Share};

use super::{check_progress, next_data};
use crate::forwarding::{ApiError, App};
use crate::http::SMALL_BYTES;
use crate::http::body::Incoming;

/// Largest compressed body that needs no share or thread if its contents are small, in bytes.
const INLINE_BYTES_MAX: usize = 8 << 10;

pub struct Gzip {
    app: App,
    owner: Owner,
    /// `None` after the end.
    decoder: Option<Decoder>,
    memory: Option<Share>,
    sent_bytes: u64,
    /// The time spent waiting for the client.
    waited: Duration,
    decoded_bytes: u64,
}

impl Gzip {
    pub fn new(app: &App, owner: Owner) -> Self {
        let (app, decoder) = (app.clone(), Some(Decoder::default()));
        Self {
            app,
            owner,
            decoder,
            memory: None,
            sent_bytes: 0,
            waited: Duration::ZERO,
            decoded_bytes: 0,
        }
    }

    /// Enforces the announced size, because memory is reserved by it.
    pub async fn next(
        &mut self,
        body: &mut Incoming,
        wait_max: Duration,
    ) -> Result<Option<Bytes>, ApiError> {
        let data = self.decode(body, wait_max).await?;
        self.decoded_bytes += data.as_ref().map_or(0, Vec::len) as u64;
        let fits =
            |size: u64| self.decoded_bytes == size || (self.decoded_bytes < size && data.is_some());
        if !body.size_hint().exact().is_none_or(fits) {
            return Err(ApiError::DamagedGzip);
        }
        Ok(data.map(Bytes::from))
    }

    async fn decode(
        &mut self,
        body: &mut Incoming,
        wait_max: Duration,
    ) -> Result<Option<Vec<u8>>, ApiError> {
        let Some(mut decoder) = self.decoder.take() else { return Ok(None) };
        if decoder.needs_input() {
            let began = Instant::now();
            let Some(data) = next_data(body, wait_max).await? else {
                return decoder.finish().map(|()| None).map_err(|_| ApiError::DamagedGzip);
            };
            let is_whole = self.sent_bytes == 0 && body.is_end_stream();
            self.sent_bytes += data.len() as u64;
            self.waited += began.elapsed();
            // A few bytes that expand to many must not earn the client hours.
            check_progress(self.sent_bytes, u64::MAX, self.waited.saturating_sub(wait_max))?;
            if is_whole
                && data.len() <= INLINE_BYTES_MAX
                && let Ok(small) = decompress(&data, SMALL_BYTES as usize)
            {
                return Ok(Some(small));
            }
            decoder.feed(data);
        }
        if self.memory.is_none() {
            self.memory = Some(self.app.budget.lasting(self.owner, Decoder::MEMORY_BYTES)?);
        }
        let step = move || (decoder.step(), decoder);
        let (data, decoder) = self.app.budget.on_thread(self.owner, step).await?;
        self.decoder = Some(decoder);
        data.map(Some).map_err(|_| ApiError::DamagedGzip)
    }
}
