//! A scroll as a line of JSON, with the fields of a write in `batch`. The same version always has
//! a line of the same length, so an entry can be measured before it is sent.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::BytesMut;
use ranch_proto::schema::Scroll;
use ranch_proto::sizes::parts_of;
use ranch_router::toolkit::{ForwardError, Output, Source, expiry, pages};
use serde_json::Value;

use super::writer::Writer;

const END: &str = "}\n";

pub(super) struct Line {
    output: Output,
    pub(super) bytes: u64,
}

impl Line {
    /// `scroll` must have its contents.
    pub(super) async fn of(phext: &str, scroll: &Scroll) -> Result<Self, ForwardError> {
        let mut output = Output::default();
        output.extend_from_slice(start(phext, scroll)?.as_bytes());
        if scroll.is_file() {
            output.json_base64(scroll.text.clone().unwrap_or_default());
            output.extend_from_slice(END.as_bytes());
            return Ok(Self { output, bytes: file_bytes(phext, scroll)? });
        }
        output.json_string(scroll.text.as_ref())?;
        output.extend_from_slice(END.as_bytes());
        let mut bytes = 0;
        for piece in output.clone() {
            bytes += piece?.len() as u64;
            tokio::task::coop::consume_budget().await;
        }
        Ok(Self { output, bytes })
    }

    pub(super) async fn send(self, out: &mut Writer) -> Result<(), ForwardError> {
        for piece in self.output {
            out.write(&piece?).await?;
        }
        Ok(())
    }
}

/// The length of a file's line, for which its header suffices.
pub(super) fn file_bytes(phext: &str, file: &Scroll) -> Result<u64, ForwardError> {
    let quoted = file.length.div_ceil(3) * 4 + 2;
    Ok((start(phext, file)?.len() + END.len()) as u64 + quoted)
}

/// Sends the line of a file that is too large for a router's memory, and reads it part by part.
pub(super) async fn send_large_file(
    source: &Source,
    phext: &str,
    file: &Scroll,
    out: &mut Writer,
) -> Result<(), ForwardError> {
    out.write((start(phext, file)? + "\"").as_bytes()).await?;
    // Bytes that are read, but do not fill a group of Base64.
    let mut rest = BytesMut::new();
    for part in 0..parts_of(file.length) {
        let bytes = source.part(phext, file, part).await?;
        rest.extend_from_slice(&bytes.ok_or(ForwardError::HistoryDropped)?);
        let encoded = BASE64_STANDARD.encode(rest.split_to(rest.len() / 3 * 3));
        out.write(encoded.as_bytes()).await?;
    }
    out.write((BASE64_STANDARD.encode(rest) + "\"" + END).as_bytes()).await
}

/// The line of a scroll up to the value of its last member, which has the contents.
fn start(phext: &str, scroll: &Scroll) -> Result<String, ForwardError> {
    let (p, c) = (Value::from(phext), Value::from(pages::coordinate(scroll)?.to_string()));
    let mut line = format!(r#"{{"p":{p},"c":{c},"#);
    let attributes = scroll.attributes.unwrap_or_default();
    // Writing to a `String` cannot fail.
    if let Some(mtime_ms) = attributes.mtime_ms {
        let _ = write!(line, r#""mtime_ms":{mtime_ms},"#);
    }
    if let Some(ttl_s) = expiry::ttl_s(scroll.ttl_ms) {
        // The number shrinks as time passes, so it has a fixed width.
        let _ = write!(line, r#""ttl_s":{ttl_s:<10},"#);
    }
    if attributes.executable() {
        line.push_str(r#""executable":true,"#);
    }
    let _ = match scroll.scroll_type().media_type() {
        Some(given) => write!(line, r#""media_type":{},"base64":"#, Value::from(given)),
        None => write!(line, r#""text":"#),
    };
    Ok(line)
}
