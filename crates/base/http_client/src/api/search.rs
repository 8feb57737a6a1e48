//! `search`: scrolls by their text.

use http::Method;
use ranch_api::search::SearchPage;

use super::PhextClient;
use crate::{Call, ClientError};

/// Maximum length of a text in a URL, in bytes. A longer one is sent by POST.
const URL_TEXT_BYTES_MAX: usize = 2_048;

impl PhextClient {
    /// Searches one phext, or all phexts if the client has none.
    pub async fn search(&self, pairs: &[(&str, &str)]) -> Result<SearchPage, ClientError> {
        self.http.ask_json(&self.call(Method::GET, "search", "searching").with_all(pairs)).await
    }

    /// Searches for any word of a text.
    pub async fn search_any(
        &self,
        text: &str,
        pairs: &[(&str, &str)],
    ) -> Result<SearchPage, ClientError> {
        let pairs = [pairs, &[("match", "any")]].concat();
        if text.len() <= URL_TEXT_BYTES_MAX {
            return self.search(&[&pairs[..], &[("q", text)]].concat()).await;
        }
        let call = self.call(Method::POST, "search", "searching").with_all(&pairs);
        self.http.ask_json(&Call { changes: false, ..call.with_body(text.to_owned()) }).await
    }
}
