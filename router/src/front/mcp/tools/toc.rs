//! `phext_toc`: a page of scrolls. An agent pays for every token, so the first page is short by
//! default, and names the folders in which the list continues. An agent that continues wants many
//! scrolls, so later pages are as long as a result may be.

use std::collections::BTreeMap;
use std::time::Duration;

use ranch_api::batch::batches;
use ranch_proto::schema::{CountScrolls, ScanScrolls, Scroll};
use ranch_proto::{Coordinate, Pattern};
use rmcp::model::{CallToolResult, ContentBlock};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::super::RESULT_BYTES_MAX;
use super::list::Details;
use super::summary::{Summary, short};
use super::{Items, ToolError};
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::notes::source::Source;
use crate::notes::version_info::printed_hash;
use crate::notes::{pages, scroll_counts};

/// Size at which a first page without a `limit` ends, in bytes.
const FIRST_PAGE_BYTES: usize = 3_500;
/// Maximum scrolls whose texts are read together.
const BATCH: usize = 64;
/// Maximum bytes of folder names: in all, and if subfolders are included that could be left out.
const FOLDER_BYTES_MAX: usize = 8_000;
const SUBFOLDER_BYTES_MAX: usize = 1_500;
/// Maximum entries of one folder that are searched for subfolders.
const ENTRIES_MAX: usize = 10_000;
/// Counting reads the header of every scroll, so it ends after this time.
const COUNTING_TIME_MAX: Duration = Duration::from_secs(3);

/// Arguments of `phext_toc`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Toc {
    pub phext: Option<String>,
    pub pattern: Option<String>,
    pub limit: Option<u64>,
    pub after: Option<String>,
    pub compact: Option<bool>,
}

#[derive(Serialize)]
struct ScrollItem<'a> {
    coordinate: &'a str,
    revision: u64,
    bytes: u64,
    first_line: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    title: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    media_type: Option<&'a str>,
    #[serde(flatten)]
    details: Details,
}

pub async fn phext_toc(
    call: &Call<'_>,
    caller: &Caller,
    arguments: Toc,
) -> Result<CallToolResult, ToolError> {
    Ok(CallToolResult::success(vec![ContentBlock::text(toc(call, caller, arguments).await?)]))
}

/// A page of a phext's scrolls, in JSON.
pub async fn toc(
    call: &Call<'_>,
    caller: &Caller,
    Toc { phext, pattern, limit, after, compact }: Toc,
) -> Result<String, ApiError> {
    let pattern = pattern.as_deref().unwrap_or("*");
    let (phext, source) = (super::phext(phext.as_deref())?, Source::new(call, caller)?);
    let after = after.as_deref().map(Coordinate::parse).transpose()?;
    let is_short = limit.is_none() && after.is_none();
    let page_bytes = if is_short { FIRST_PAGE_BYTES } else { RESULT_BYTES_MAX };
    let scan = ScanScrolls {
        phext: phext.clone(),
        after: after.as_ref().map_or_default(Coordinate::to_key).into(),
        pattern: Pattern::parse(pattern)?.to_wire(),
        // A scroll takes more bytes in JSON than in a scan. What does not fit is read in vain.
        max_bytes: (page_bytes * 2 / 3) as u32,
        ..ScanScrolls::default()
    };
    let (mut pages, mut items) = (source.pages(scan, limit), Items::default());
    let more = 'list: loop {
        let page = pages.next().await?;
        for batch in batches(page.scrolls, BATCH, |scroll| scroll.length as usize) {
            for (scroll, summary) in batch.iter().zip(Summary::of(&source, &phext, &batch).await?) {
                let is_full = items.bytes() >= page_bytes;
                if is_full || !add(&mut items, scroll, &summary, compact == Some(true))? {
                    break 'list true;
                }
            }
        }
        if page.last {
            break page.cut;
        }
    };
    let list = items.into_json(more);
    if !more || after.is_some() {
        return Ok(list);
    }
    let mut folders = BTreeMap::new();
    let counting = count_folders(&source, &phext, pattern, &mut folders);
    let is_complete =
        tokio::time::timeout(COUNTING_TIME_MAX, counting).await.unwrap_or(Ok(false))?;
    let remark = if is_complete { "" } else { r#""more_folders":true,"# };
    Ok(format!("{{\"folders\":{},{remark}\n{}", json!(folders), &list[1..]))
}

/// Returns false if the list has no room for the scroll.
fn add(
    items: &mut Items,
    scroll: &Scroll,
    summary: &Summary,
    is_compact: bool,
) -> Result<bool, ForwardError> {
    let coordinate = pages::coordinate(scroll)?.to_string();
    // As in Obsidian, the name of a note's file serves as its title.
    let name = coordinate.rsplit('/').next().and_then(|name| name.strip_suffix(".md"));
    let title = summary.title.as_deref().or(name);
    if is_compact {
        let title = title.unwrap_or(short(&summary.first_line));
        let item = json!({"coordinate": coordinate, "title": title});
        return Ok(items.add(coordinate, &item));
    }
    let item = ScrollItem {
        coordinate: &coordinate,
        revision: scroll.revision,
        bytes: scroll.length,
        first_line: &summary.first_line,
        title,
        media_type: scroll.scroll_type().media_type(),
        details: Details::new(printed_hash(&scroll.hash), scroll.attributes.unwrap_or_default()),
    };
    Ok(items.add(coordinate.as_str(), &item))
}

/// Counts the scrolls in each folder below a pattern, and returns whether it has found all folders.
/// A vault is often synced to a folder, so one with over a quarter of the scrolls is opened too.
async fn count_folders(
    source: &Source,
    phext: &str,
    pattern: &str,
    folders: &mut BTreeMap<String, u64>,
) -> Result<bool, ApiError> {
    let selects_whole_folders = !pattern.trim_end_matches('*').contains('*');
    let (mut pending, mut total, mut bytes) = (vec![Pattern::parse(pattern)?], 0, 0);
    while let Some(pattern) = pending.pop() {
        let (phext, pattern) = (phext.to_owned(), pattern.to_wire());
        let request = CountScrolls { phext, pattern, components: 3, ..CountScrolls::default() };
        let mut counts = scroll_counts::count(source, request, ENTRIES_MAX).await?;
        let scrolls: u64 = counts.list.iter().map(|it| it.scrolls).sum();
        total = scrolls.max(total);
        counts.list.retain(|it| it.folder && !folders.contains_key(&it.name));
        let added: usize = counts.list.iter().map(|it| it.name.len()).sum();
        // A few scrolls outside a vault must not hide its folders.
        if 10 * scrolls < 9 * total && bytes + added > SUBFOLDER_BYTES_MAX {
            continue;
        }
        for folder in counts.list {
            bytes += folder.name.len();
            if bytes > FOLDER_BYTES_MAX {
                return Ok(false);
            }
            if selects_whole_folders && 4 * folder.scrolls > total {
                pending.extend(Pattern::parse(&format!("./{}", folder.name)));
            }
            folders.insert(folder.name, folder.scrolls);
        }
        if counts.next.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}
