//! What a scroll holds, and its form in JSON.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ranch_proto::media_type;
use serde::ser::{Serialize, SerializeMap as _, Serializer};

/// The text of a scroll, or the bytes of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    pub bytes: Bytes,
    /// The type of a file. Without it, the ranch chooses one if the bytes are not a text.
    pub media_type: Option<String>,
}

impl Contents {
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Self { bytes: bytes.into(), media_type: None }
    }

    /// Decodes the members `text`, `base64` and `media_type` of JSON; `None` unless there is either
    /// a text or valid Base64.
    pub fn from_json(
        text: Option<String>,
        base64: Option<&str>,
        media_type: Option<String>,
    ) -> Option<Self> {
        match (text, base64) {
            (Some(text), None) if media_type.is_none() => Some(Self::new(text)),
            (None, Some(encoded)) => {
                Some(Self { bytes: BASE64_STANDARD.decode(encoded).ok()?.into(), media_type })
            }
            _ => None,
        }
    }

    /// The text, unless the contents are those of a file.
    pub fn text(&self) -> Option<&str> {
        let is_text = self.media_type.is_none() && media_type::is_text(&self.bytes);
        is_text.then(|| str::from_utf8(&self.bytes).ok()).flatten()
    }
}

/// The members that [`Contents::from_json`] decodes.
impl Serialize for Contents {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut members = serializer.serialize_map(None)?;
        match self.text() {
            Some(text) => members.serialize_entry("text", text)?,
            None => members.serialize_entry("base64", &BASE64_STANDARD.encode(&self.bytes))?,
        }
        if let Some(media_type) = &self.media_type {
            members.serialize_entry("media_type", media_type)?;
        }
        members.end()
    }
}
