//! A file that is too large for the memory of a router, as an entry of its own in an archive. The
//! entry is one line of JSON, whose length is known before its bytes are read.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::BytesMut;
use ranch_proto::schema::Scroll;
use ranch_proto::sizes::parts_of;

use super::{Archive, line_start, tar};
use crate::forwarding::ForwardError;

const LINE_END: &str = "\"}\n";

impl Archive {
    /// `scroll` comes from a scan, so it has no bytes.
    pub(super) async fn send_large_file(
        &self,
        name: &str,
        phext: &str,
        scroll: &Scroll,
    ) -> Result<(), ForwardError> {
        let start = line_start(phext, scroll)? + "\"";
        let line_bytes = (start.len() + LINE_END.len()) as u64 + scroll.length.div_ceil(3) * 4;
        self.send_head(name, line_bytes).await?;
        self.send(start).await;
        // Bytes that are read, but do not fill a group of Base64.
        let mut rest = BytesMut::new();
        for part in 0..parts_of(scroll.length) {
            let bytes = self.source.part(phext, scroll, part).await?;
            rest.extend_from_slice(&bytes.ok_or(ForwardError::HistoryDropped)?);
            self.send(BASE64_STANDARD.encode(rest.split_to(rest.len() / 3 * 3))).await;
        }
        self.send(BASE64_STANDARD.encode(rest) + LINE_END).await;
        self.send(tar::padding(line_bytes)).await;
        Ok(())
    }
}
