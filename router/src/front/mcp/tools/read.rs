//! The tools that read.

use ranch_proto::schema::ScanScrolls;
use ranch_proto::{Coordinate, Pattern, media_type};
use rmcp::model::{CallToolResult, ContentBlock};
use serde::{Deserialize, Serialize};

use super::list::Details;
use super::{Excerpt, Items, ToolError};
use crate::core::auth::Caller;
use crate::core::call::Call;
use crate::core::error::ApiError;
use crate::core::scrolls::pages::{self, Pages};
use crate::core::scrolls::phexts::{self, Phext, PhextPages};
use crate::core::scrolls::source::Source;
use crate::core::version_info::printed_hash;

/// The types of pictures that models accept.
const PICTURES: [&str; 4] = ["image/gif", "image/jpeg", "image/png", "image/webp"];

/// Arguments of `list_phexts`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct List {
    after: Option<String>,
}

/// Arguments of `phext_toc`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Toc {
    pub phext: Option<String>,
    pub pattern: Option<String>,
    pub limit: Option<u64>,
    pub after: Option<String>,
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

#[derive(Serialize)]
struct ScrollItem<'a> {
    coordinate: &'a str,
    revision: u64,
    bytes: u64,
    /// The beginning of the text, at most 256 bytes.
    first_line: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    media_type: Option<&'a str>,
    #[serde(flatten)]
    details: Details,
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

pub async fn phext_toc(
    call: &Call<'_>,
    caller: &Caller,
    arguments: Toc,
) -> Result<CallToolResult, ToolError> {
    let (items, more) = toc(call, caller, arguments).await?;
    Ok(items.finish(more))
}

/// The scrolls of a phext with their first lines, and whether there are more.
pub async fn toc(
    call: &Call<'_>,
    caller: &Caller,
    Toc { phext, pattern, limit, after }: Toc,
) -> Result<(Items, bool), ApiError> {
    let pattern = pattern.as_deref().unwrap_or("*");
    let parsed = Pattern::parse(pattern)?;
    let after = after.as_deref().map(Coordinate::parse).transpose()?;
    let scan = ScanScrolls {
        phext: super::phext(phext.as_deref())?,
        after: after.map(|coordinate| coordinate.to_key()).unwrap_or_default().into(),
        pattern: parsed.to_wire(),
        ..ScanScrolls::default()
    };
    let mut pages = Pages::new(call, caller, scan, limit)?;
    let mut items = Items::default();
    loop {
        let page = pages.next().await?;
        for scroll in &page.scrolls {
            let coordinate = pages::coordinate(scroll)?.to_string();
            let item = ScrollItem {
                coordinate: &coordinate,
                revision: scroll.revision,
                bytes: scroll.length,
                first_line: &scroll.first_line,
                media_type: scroll.scroll_type().media_type(),
                details: Details::new(
                    printed_hash(&scroll.hash),
                    scroll.attributes.unwrap_or_default(),
                ),
            };
            if !items.add(coordinate.as_str(), &item) {
                return Ok((items, true));
            }
        }
        if page.last {
            return Ok((items, page.cut));
        }
    }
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
        Some(revision) => Excerpt::read_version(call, caller, &address, revision, after).await?,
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
