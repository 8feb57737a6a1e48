//! The retry policy for streams of events, which run until they are stopped.

use std::time::Duration;

use http::StatusCode;

use crate::{Attempts, Call, ClientError, Http, Outage};

/// The longest time that a router lets a stream stay silent.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Decides when a stream is opened again. Until its first event, it is a request like any other.
/// After that, the address has proved right, so an outage of any length is waited for.
pub struct Reconnects<'a> {
    http: &'a Http,
    first: Attempts<'a>,
    /// Present after the first event.
    outage: Option<Outage>,
}

impl<'a> Reconnects<'a> {
    pub fn new(http: &'a Http) -> Self {
        Self { http, first: Attempts::new(http, &Call::get("", "")), outage: None }
    }

    pub fn record_event(&mut self) {
        self.outage.insert(self.http.outage()).patience = Duration::MAX;
    }

    /// Waits until the stream may be opened again, or returns the error to report. Without an
    /// `error`, the router has ended the stream, as it does when it stops.
    pub async fn wait(&mut self, error: Option<ClientError>) -> Result<(), ClientError> {
        let ended = || std::io::Error::other("the stream has ended");
        let error = error.unwrap_or_else(|| self.http.broken("waiting for events", &ended()));
        let Some(outage) = &mut self.outage else { return self.first.retry(error).await };
        // A laptop may wake up behind the login page of another network.
        if !error.is_transient() && !matches!(error, ClientError::Foreign { .. }) {
            return Err(error);
        }
        // Without a patience limit, one proxy's page could suspend the stream for hours, although
        // another router serves it.
        let is_limit = error.status() == Some(StatusCode::TOO_MANY_REQUESTS);
        let is_binding =
            !error.blames_router() || (is_limit && self.http.routers().routes().len() == 1);
        let requested = if is_binding { error.requested_wait() } else { Duration::ZERO };
        outage.wait(&error.to_string(), requested).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::{Trust, test_server};

    #[tokio::test(start_paused = true)]
    async fn a_running_stream_waits_only_for_the_rate_limit_of_its_only_proxy() {
        for (urls, status, seconds) in [
            ("http://127.0.0.1:1", StatusCode::SERVICE_UNAVAILABLE, 0),
            ("http://127.0.0.1:1", StatusCode::TOO_MANY_REQUESTS, 7_200),
            ("http://127.0.0.1:1,http://127.0.0.1:2", StatusCode::TOO_MANY_REQUESTS, 0),
        ] {
            let http = Http::for_routers(urls, &Trust::System, None).unwrap();
            let mut reconnects = Reconnects::new(&http);
            reconnects.record_event();
            let began = Instant::now();
            reconnects.wait(Some(test_server::page(status, 7_200))).await.unwrap();
            assert_eq!(began.elapsed().as_secs(), seconds, "{urls} {status}");
        }
    }
}
