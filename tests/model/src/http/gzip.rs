//! gzip, which must change no result. The rest of the model sees only decoded bodies.

use std::io::Read as _;

use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};

use super::{Request, Response};

impl Request {
    pub(super) fn has_header(&self, name: &str) -> bool {
        self.headers.iter().any(|(known, _)| *known == name)
    }

    /// Uses gzip in both directions. A public address makes the router compress shorter responses.
    pub(super) fn with_gzip(self) -> Self {
        let coding = (!self.body.is_empty()).then_some("gzip");
        self.with_header("content-encoding", coding)
            .with_header("accept-encoding", Some("gzip"))
            .with_header("x-forwarded-for", Some("192.0.2.1"))
    }

    pub(crate) fn encoded(mut self) -> Result<Self, String> {
        if self.has_header("content-encoding") {
            let plain = std::mem::take(&mut self.body);
            let read = GzEncoder::new(&plain[..], Compression::fast()).read_to_end(&mut self.body);
            read.map_err(|error| error.to_string())?;
        }
        Ok(self)
    }
}

impl Response {
    pub(crate) fn decoded(mut self, request: &Request) -> Result<Self, String> {
        if request.has_header("accept-encoding") && self.header("content-encoding").is_some() {
            let packed = std::mem::take(&mut self.body);
            let read = GzDecoder::new(&packed[..]).read_to_end(&mut self.body);
            read.map_err(|error| format!("invalid gzip: {error}"))?;
        }
        Ok(self)
    }
}
