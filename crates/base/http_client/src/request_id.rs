//! Adds the request id to the errors whose cause only the servers' logs show.

use http::{HeaderMap, StatusCode};

use crate::ClientError;

const LABEL: &str = " (request id ";

/// Other refusals, such as that for a quota, explain themselves.
pub(crate) fn add(mut error: ClientError, headers: &HeaderMap) -> ClientError {
    if let ClientError::Refused { status, detail, .. } = &mut error
        && status.is_server_error()
        && *status != StatusCode::INSUFFICIENT_STORAGE
        && let Some(id) = headers.get("x-request-id").and_then(|id| id.to_str().ok())
    {
        detail.extend([LABEL, id, ")"]);
    }
    error
}

/// The part of a message that stays the same if the failure repeats.
pub fn before_request_id(message: &str) -> &str {
    message.split_once(LABEL).map_or(message, |(before, _)| before)
}

#[cfg(test)]
mod tests {
    use crate::{Call, test_server};

    #[tokio::test]
    async fn only_a_server_error_names_its_request() {
        for (answer, expected) in [
            ("HTTP/1.1 500 Oops\r\n\r\noops", "asking: 500 oops (request id 1)"),
            ("HTTP/1.1 409 Taken\r\n\r\ntaken", "asking: 409 taken"),
        ] {
            let http = test_server::start(vec![answer]).await;
            let error = http.ask(&Call::get("/x", "asking")).await.unwrap_err().to_string();
            assert_eq!(error, expected);
            assert!(!super::before_request_id(&error).contains('('));
        }
    }
}
