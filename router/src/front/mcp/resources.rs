//! Scrolls as resources, which people attach to a conversation: `ranch://PHEXT/COORDINATE`. A phext
//! is the resource `ranch://PHEXT/` and reads as its table of contents.
//!
//! Clients fetch the whole list when they start, so it has only the first scrolls. All other
//! scrolls are reachable through the URI template.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ranch_proto::coordinate::PATH_MARK;
use ranch_proto::schema::ScanScrolls;
use rmcp::model::{
    CacheScope, ErrorCode, ErrorData, JsonObject, ListResourceTemplatesResult, ListResourcesResult,
    ReadResourceResult, Resource, ResourceContents, ResourceTemplate,
};
use serde_json::json;

use super::KEEP_MS;
use super::protocol::Era;
use super::tools::{self, Excerpt, Toc, ToolError};
use crate::forwarding::request::params::path_argument;
use crate::forwarding::{ApiError, Call, Caller};
use crate::notes::pages::{self, Pages};
use crate::notes::phexts::PhextPages;
use crate::notes::source::Source;

const SCHEME: &str = "ranch://";
const TEXT: &str = "text/plain";
const JSON: &str = "application/json";
/// Maximum phexts, and maximum scrolls, in the list.
const LISTED_MAX: usize = 200;
/// Characters to encode: all but the unreserved ones of RFC 3986 and the slash.
const PLAIN: AsciiSet =
    NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');

fn uri(phext: &str, coordinate: &str) -> String {
    let encoded = |text| utf8_percent_encode(text, &PLAIN).to_string();
    // Parsers of URIs would remove `./`.
    let (mark, name) =
        coordinate.strip_prefix(PATH_MARK).map_or(("", coordinate), |it| (".%2F", it));
    format!("{SCHEME}{}/{mark}{}", encoded(phext), encoded(name))
}

/// The phext and the coordinate in a URI. The coordinate of a phext is empty.
pub fn parse(uri: &str) -> Option<(String, String)> {
    let (phext, coordinate) = uri.strip_prefix(SCHEME)?.split_once('/')?;
    let decoded = |text| path_argument(text).ok().map(std::borrow::Cow::into_owned);
    Some((decoded(phext)?, decoded(coordinate)?))
}

/// The phexts, and the first scrolls.
pub async fn list(call: &Call<'_>, caller: &Caller) -> Result<ListResourcesResult, ErrorData> {
    let resources = first(call, caller).await.map_err(|error| protocol_error(&error))?;
    let list = ListResourcesResult::with_all_items(resources);
    Ok(list.with_ttl_ms(0).with_cache_scope(CacheScope::Private))
}

async fn first(call: &Call<'_>, caller: &Caller) -> Result<Vec<Resource>, ApiError> {
    let (mut phexts, mut scrolls) = (Vec::new(), Vec::new());
    let limit = Some(LISTED_MAX as u64);
    for info in PhextPages::new(Source::new(call, caller)?, String::new(), limit).next().await? {
        let about = format!("Table of contents of {} scrolls.", info.scrolls);
        let phext = Resource::new(uri(&info.name, ""), &info.name).with_description(about);
        phexts.push(phext.with_mime_type(JSON));
        let left = (LISTED_MAX - scrolls.len()) as u64;
        let scan = ScanScrolls { phext: info.name.clone(), ..ScanScrolls::default() };
        // If no room is left, the limit is 0 and nothing is read.
        let mut pages = Pages::new(call, caller, scan, Some(left))?;
        while let Some(page) = pages.try_next().await? {
            for scroll in &page.scrolls {
                let coordinate = pages::coordinate(scroll)?.to_string();
                let resource = Resource::new(uri(&info.name, &coordinate), &coordinate);
                let media_type = if scroll.is_file() { &scroll.media_type } else { TEXT };
                scrolls.push(resource.with_mime_type(media_type).with_size(scroll.length));
            }
        }
    }
    phexts.append(&mut scrolls);
    Ok(phexts)
}

/// The form of all URIs.
pub fn templates() -> ListResourceTemplatesResult {
    let scroll = ResourceTemplate::new("ranch://{phext}/{+coordinate}", "scroll")
        .with_description("A scroll, such as ranch://index/notes/todo.")
        .with_mime_type(TEXT);
    let templates = ListResourceTemplatesResult::with_all_items(vec![scroll]);
    templates.with_ttl_ms(KEEP_MS).with_cache_scope(CacheScope::Public)
}

/// The text of a scroll, or the table of contents of a phext.
pub async fn read(
    call: &Call<'_>,
    caller: &Caller,
    era: Era,
    params: &JsonObject,
) -> Result<ReadResourceResult, ErrorData> {
    let uri = super::required(params, "uri")?;
    let (phext, coordinate) = parse(uri).ok_or_else(|| not_a_resource(uri))?;
    let contents = if coordinate.is_empty() {
        // A resource has no further pages, so it is as long as possible.
        let toc = Toc { phext: Some(phext), limit: Some(u64::MAX), ..Toc::default() };
        let json = tools::toc(call, caller, toc).await.map_err(|error| protocol_error(&error))?;
        vec![ResourceContents::text(json, uri).with_mime_type(JSON)]
    } else {
        match contents(call, caller, (&phext, &coordinate), uri).await {
            Ok(Some(contents)) => contents,
            Ok(None) => {
                let code = match era {
                    Era::Legacy => ErrorCode::RESOURCE_NOT_FOUND,
                    Era::Modern => ErrorCode::INVALID_PARAMS,
                };
                return Err(ErrorData::new(code, "there is no scroll", Some(json!({"uri": uri}))));
            }
            Err(ToolError::Api(error)) => return Err(protocol_error(&error)),
            Err(error) => return Err(ErrorData::internal_error(error.to_string(), None)),
        }
    };
    Ok(ReadResourceResult::new(contents).with_ttl_ms(0).with_cache_scope(CacheScope::Private))
}

/// The error for a URI of another form.
pub fn not_a_resource(uri: &str) -> ErrorData {
    let message = format!("{uri:?} is not a URI like ranch://index/notes/todo");
    ErrorData::invalid_params(message, Some(json!({ "uri": uri })))
}

async fn contents(
    call: &Call<'_>,
    caller: &Caller,
    (phext, coordinate): (&str, &str),
    uri: &str,
) -> Result<Option<Vec<ResourceContents>>, ToolError> {
    let address = tools::address(Some(phext), coordinate)?;
    let Some(found) = Excerpt::read(call, caller, &address, None).await? else { return Ok(None) };
    let Some(media_type) = found.media_type() else { return Ok(Some(scroll(found, uri))) };
    let too_large = || {
        let reason = "the file is larger than 3.7 MB; download it at /api/v2/files/PATH".to_owned();
        ApiError::Refused { reason }
    };
    let blob = found.base64(call, caller, &address).await?.ok_or_else(too_large)?;
    Ok(Some(vec![ResourceContents::blob(blob, uri).with_mime_type(media_type)]))
}

/// The text. A long one ends with a note on how to read the rest.
fn scroll(found: Excerpt, uri: &str) -> Vec<ResourceContents> {
    let rest = found.next().map(|next| {
        let note = format!("The text continues: use read_scroll with `after` {next:?}.");
        ResourceContents::text(note, uri)
    });
    let mut contents = vec![ResourceContents::text(found.text, uri)];
    contents.extend(rest);
    contents
}

/// Converts an error to a protocol error. Unlike tools, resources cannot return a result that is
/// marked as an error.
pub fn protocol_error(error: &ApiError) -> ErrorData {
    if error.status().is_client_error() {
        ErrorData::invalid_params(error.to_string(), None)
    } else {
        ErrorData::internal_error(error.to_string(), None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_address_has_a_uri() {
        for (phext, coordinate, printed) in [
            ("index", "notes/todo", "ranch://index/notes/todo"),
            ("index", "1.1.1/1.1.1/1.1.1", "ranch://index/1.1.1/1.1.1/1.1.1"),
            ("my notes", "tödo list.md", "ranch://my%20notes/t%C3%B6do%20list.md"),
            ("index", "./1.2/3", "ranch://index/.%2F1.2/3"),
            ("a?b", "50%", "ranch://a%3Fb/50%25"),
            ("index", "", "ranch://index/"),
        ] {
            assert_eq!(uri(phext, coordinate), printed);
            assert_eq!(parse(printed), Some((phext.to_owned(), coordinate.to_owned())));
        }
        for bad in ["", "ranch://index", "http://index/a", "ranch://index/%zz"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
