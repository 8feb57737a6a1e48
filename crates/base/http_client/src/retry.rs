//! The retry policy for requests to a ranch: what is repeated, and what the last error says.

use std::time::Duration;

use ranch_proto::RequestId;

use crate::call::IDEMPOTENCY_KEY;
use crate::error::{Effect, TRY_AGAIN};
use crate::{Call, ClientError, Http, Outage};

/// Maximum wait that a rate limit may request. A longer wait means that the daily call limit is
/// reached, which is reported to the user instead.
const LIMITED_MAX: Duration = Duration::from_mins(10);

/// The attempts of one request.
pub struct Attempts<'a> {
    http: &'a Http,
    call: Call,
    outage: Outage,
    /// Whether the ranch may have applied an attempt that has failed.
    is_uncertain: bool,
    /// Consecutive failures that would recur at the same router.
    lasting_failures: usize,
}

impl<'a> Attempts<'a> {
    pub fn new(http: &'a Http, call: &Call) -> Self {
        let has_retries = http.patience.is_some();
        let mut call = if has_retries { with_idempotency_key(call) } else { call.clone() };
        if has_retries && call.changes {
            call.timing.begin_attempt();
        }
        Self { http, call, outage: http.outage(), is_uncertain: false, lasting_failures: 0 }
    }

    /// The request to send. Its `Idempotency-Key` is the same in all attempts.
    pub fn call(&self) -> &Call {
        &self.call
    }

    /// Waits until the request may be sent again after `error`, or returns the error to report.
    pub async fn retry(&mut self, error: ClientError) -> Result<(), ClientError> {
        let Some(patience) = self.http.patience else { return Err(error) };
        if self.call.changes && error.may_have_applied() {
            self.is_uncertain = true;
            self.call.timing.record_unknown_outcome();
        }
        self.lasting_failures = if error.is_transient() { 0 } else { self.lasting_failures + 1 };
        let has_waited = match &error {
            ClientError::RateLimited { wait, .. } if *wait > LIMITED_MAX || patience.is_zero() => {
                false
            }
            ClientError::RateLimited { what, wait, .. } => {
                self.http.notices.offer(&format!(
                    "{what}: the tenant's rate limit is reached; waiting {} s, and again whenever \
                     that is necessary",
                    wait.as_secs()
                ));
                tokio::time::sleep(*wait).await;
                // The ranch has answered, so an earlier outage has ended.
                self.outage = self.http.outage();
                true
            }
            // What one router or its proxy says, such as 404 or `Retry-After`, binds no other.
            error if self.may_move_after(error) => self.wait(error, Duration::ZERO).await,
            // Only an intact retry gets the result of the earlier attempt.
            error if error.is_transient() || (self.is_uncertain && error.has_code("body-hash")) => {
                self.wait(error, error.requested_wait()).await
            }
            _ => false,
        };
        if !has_waited || self.call.timing.is_too_late() {
            return Err(self.give_up(error));
        }
        if self.call.changes {
            self.call.timing.begin_attempt();
        }
        Ok(())
    }

    /// Whether the client has left a router because of `error`, and another one may serve. During
    /// an outage, that includes the routers that it has already tried.
    fn may_move_after(&self, error: &ClientError) -> bool {
        error.blames_router() && self.http.routers().routes().len() > self.lasting_failures.max(1)
    }

    async fn wait(&mut self, error: &ClientError, at_least: Duration) -> bool {
        if matches!(error, ClientError::Broken { .. }) {
            self.outage.count_broken_transfer();
        }
        self.outage.wait(error.to_string().trim_end_matches(TRY_AGAIN), at_least).await
    }

    /// Adds the time and the effect of the attempts to an error that leaves them open.
    fn give_up(&self, error: ClientError) -> ClientError {
        let effect = match (self.call.changes, self.is_uncertain) {
            (false, _) => Effect::Read,
            (true, true) => Effect::Unknown,
            // An earlier request of the same operation has changed something.
            (true, false) if self.call.timing.is_too_late() => Effect::Unknown,
            (true, false) => Effect::Unchanged,
        };
        // A ranch repeats its first response, so its refusal holds for all attempts. But it checks
        // the key, the body and its own health before that.
        let is_final = match &error {
            ClientError::Refused { status, code, .. } => {
                let is_early = matches!(status.as_u16(), 401 | 403 | 500..)
                    || matches!(code.as_str(), "body-hash" | "broken-body" | "gzip");
                !(error.is_transient() || (is_early && effect == Effect::Unknown))
            }
            ClientError::Unsupported { .. } | ClientError::NoKey => true,
            _ => false,
        };
        let seconds = self.outage.lasted().as_secs();
        if is_final || (effect == Effect::Read && seconds == 0) {
            return error;
        }
        ClientError::GaveUp { last: Box::new(error), seconds, effect }
    }
}

/// Adds an `Idempotency-Key` to a request that may change something.
pub fn with_idempotency_key(call: &Call) -> Call {
    let mut call = call.clone();
    if call.changes && !call.has_idempotency_key() {
        let id = u128::from_be_bytes(RequestId::random().0);
        call.headers.push((IDEMPOTENCY_KEY, format!("{id:032x}")));
    }
    call
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::test_server;

    const LIMITED: &str = "HTTP/1.1 429 Slow\r\nconnection: close\r\nretry-after: 1\r\n\
                           content-length: 4\r\n\r\nslow";
    const NO_CALLS_LEFT: &str = "HTTP/1.1 429 Slow\r\nconnection: close\r\nretry-after: 7200\r\n\
                                 content-length: 4\r\n\r\nslow";
    const BUSY: &str = "HTTP/1.1 503 Busy\r\nconnection: close\r\nretry-after: 1\r\n\
                        x-ranch-error: overloaded\r\ncontent-length: 4\r\n\r\nbusy";
    const TOO_SLOW: &str = "HTTP/1.1 408 Slow\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    const MOVED: &str = "HTTP/1.1 301 Moved\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
    const CUT: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\no";
    const DONE: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok";

    fn change() -> Call {
        Call::post("/x", "asking")
    }

    async fn client(answers: Vec<&'static str>) -> Http {
        test_server::start(answers).await.with_patience(crate::PATIENCE)
    }

    async fn ask(answers: Vec<&'static str>) -> Result<Bytes, ClientError> {
        client(answers).await.ask_bytes(&change()).await
    }

    #[tokio::test]
    async fn retries_after_rate_limits_and_overload() {
        assert_eq!(ask(vec![BUSY, LIMITED, TOO_SLOW, CUT, DONE]).await.unwrap(), "ok");
        let error = ask(vec![NO_CALLS_LEFT]).await.unwrap_err().to_string();
        assert!(error.contains("429 slow"), "{error}");
    }

    #[tokio::test]
    async fn the_last_error_has_the_effect_of_all_attempts() {
        const FULL: &str = "HTTP/1.1 507 Full\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        for (answers, expected) in [
            ([BUSY, MOVED], "changed nothing"),
            ([CUT, MOVED], "may have been applied"),
            ([CUT, FULL], "may have been applied"),
        ] {
            let error = ask(answers.to_vec()).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_routers_maintenance_does_not_end_the_wait_for_another() {
        for (urls, is_retried) in
            [("http://127.0.0.1:1,http://127.0.0.1:2", true), ("http://127.0.0.1:1", false)]
        {
            let http = Http::for_routers(urls, &crate::Trust::System, None).unwrap();
            let http = http.with_patience(crate::PATIENCE);
            let mut attempts = Attempts::new(&http, &change());
            for _ in 0..4 {
                let maintenance = test_server::page(http::StatusCode::SERVICE_UNAVAILABLE, 7_200);
                assert_eq!(attempts.retry(maintenance).await.is_ok(), is_retried, "{urls}");
            }
        }
    }

    #[test]
    fn all_attempts_of_a_change_have_the_same_key() {
        let keyed = with_idempotency_key(&change());
        assert_eq!(keyed.headers.len(), 1);
        assert_eq!(with_idempotency_key(&keyed).headers, keyed.headers);
        assert_ne!(with_idempotency_key(&change()).headers, keyed.headers);
        assert!(with_idempotency_key(&Call::get("", "")).headers.is_empty());
    }
}
