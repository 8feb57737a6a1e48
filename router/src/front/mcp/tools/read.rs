//! The tools that read.

use ranch_proto::media_type;
use rmcp::model::{CallToolResult, ContentBlock};
use serde::{Deserialize, Serialize};

use super::{Excerpt, Items, ToolError};
use crate::forwarding::{ApiError, Call, Caller};
use crate::notes::past;
use crate::notes::phexts::{self, Phext, PhextPages};
use crate::notes::source::Source;

/// The types of pictures that models accept.
const PICTURES: [&str; 4] = ["image/gif", "image/jpeg", "image/png", "image/webp"];

/// Arguments of `list_phexts`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct List {
    after: Option<String>,
}

/// Arguments of `read_scroll`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Read {
    phext: Option<String>,
    coordinate: String,
    revision: Option<u64>,
    after: Option<String>,
}

#[derive(Serialize)]
struct PhextItem<'a> {
    phext: &'a str,
    scrolls: u64,
    bytes: u64,
    modified: String,
}

pub async fn list_phexts(
    call: &Call<'_>,
    caller: &Caller,
    List { after }: List,
) -> Result<CallToolResult, ToolError> {
    let after = after.unwrap_or_default();
    let mut items = Items::default();
    let source = Source::new(call, caller)?;
    let mut pages = PhextPages::new(source.clone(), after, None);
    while !pages.has_ended() {
        for info in pages.next().await? {
            let Phext { p, scrolls, bytes, modified, .. } =
                phexts::described(&source, info).await?;
            if !items.add(p.as_str(), &PhextItem { phext: &p, scrolls, bytes, modified }) {
                return Ok(items.finish(true));
            }
        }
    }
    Ok(items.finish(false))
}

pub async fn read_scroll(
    call: &Call<'_>,
    caller: &Caller,
    Read { phext, coordinate, revision, after }: Read,
) -> Result<CallToolResult, ToolError> {
    let address = super::address(phext.as_deref(), &coordinate)?;
    let none = || ApiError::NoScroll { coordinate: address.coordinate.to_string(), applied: None };
    let after = after.as_deref();
    let found = match revision {
        Some(revision) => {
            past::check_reached(call, caller, "revision", revision).await?;
            Excerpt::read_version(call, caller, &address, revision, after).await?
        }
        None => Excerpt::read(call, caller, &address, after).await?.ok_or_else(none)?,
    };
    let essence = found.media_type().map(media_type::essence);
    let mut picture = None;
    if let Some(kind) = PICTURES.into_iter().find(|kind| Some(*kind) == essence) {
        let data = found.base64(call, caller, &address).await?.filter(|data| !data.is_empty());
        picture = data.map(|data| ContentBlock::image(data, kind));
    }
    let mut content = found.into_content();
    if let Some(picture) = picture {
        // It replaces the note that follows the properties.
        content.truncate(1);
        content.push(picture);
    }
    Ok(CallToolResult::success(content))
}
