//! `seed`: the checksum of every scroll, which clients compare with the texts that they have.

use ranch_proto::hex;
use ranch_proto::schema::Scroll;

use crate::forwarding::ForwardError;
use crate::forwarding::response::output::Output;
use crate::notes::pages::{self, Render};

/// `{"algorithm":"xxh3_128","hashes":[{"coordinate":"…","hash":"…"},…],"scrolls":N}`.
#[derive(Default)]
pub struct Seed {
    scrolls: u64,
}

impl Render for Seed {
    fn begin(&mut self, out: &mut Output) {
        out.extend_from_slice(b"{\"algorithm\":\"xxh3_128\",\"hashes\":[");
    }

    fn scroll(&mut self, scroll: &Scroll, out: &mut Output) -> Result<(), ForwardError> {
        let comma = if self.scrolls > 0 { "," } else { "" };
        self.scrolls += 1;
        let coordinate = serde_json::Value::from(pages::coordinate(scroll)?.to_string());
        let hash = hex::encode(&scroll.hash);
        let entry = format!("{comma}{{\"coordinate\":{coordinate},\"hash\":\"{hash}\"}}");
        out.extend_from_slice(entry.as_bytes());
        Ok(())
    }

    fn end(&mut self, _: bool, out: &mut Output) {
        out.extend_from_slice(format!("],\"scrolls\":{}}}", self.scrolls).as_bytes());
    }
}
