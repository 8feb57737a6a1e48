//! The web explorer: static files, embedded in the binary. They contain no data, so they need no
//! key. The page asks for one and sends it with its requests.
//!
//! The files in `router/explorer/` are JavaScript modules without a build step. `main.js` chooses
//! the view, and `tests/explorer/` has the types and tests. `parts.js`, `sha256.js` and `xxh3.js`
//! are symbolic links to the TypeScript client's sources, and the JSON files link to the crate
//! `ranch-api`. The page keeps these rules:
//!
//! - Text from the server becomes text nodes, never markup (`dom.js`).
//! - A stored file never runs in the page's origin (`media.js`).
//! - Every panel derives from one state, which only the change feed updates (`state.js`).
//! - Every form and action ends visibly, and can be cancelled (`action.js`).
//! - A page has one owner (`logins.js`), and a change names what the user saw (`scroll.js`).
//! - The key is only in session storage and in the `Authorization` header (`session.js`).

pub(crate) mod backlinks;
pub(crate) mod markdown;
pub(crate) mod permissions;

use bytes::Bytes;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderValue, IF_MATCH,
    IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use http::request::Parts;
use http::{Method, StatusCode};
use xxhash_rust::xxh3::xxh3_128;

use crate::http::entity_tag::EntityTag;
use crate::http::negotiate;
use crate::http::response::{self, Response};

/// The page may only load its own files and call this router, and no other page may embed it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
                      img-src 'self' data: blob:; media-src blob:; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
const IMAGE: &str = "image/svg+xml";
const JSON: &str = "application/json";

/// A file of the explorer.
struct File {
    name: &'static str,
    content_type: &'static str,
    content: &'static [u8],
}

macro_rules! files {
    ($($content_type:ident: $($name:literal)+;)+) => {
        &[$($(File {
            name: $name,
            content_type: $content_type,
            content: include_bytes!(concat!("../../explorer/", $name)),
        }),+),+]
    };
}

static FILES: &[File] = files! {
    HTML: "index.html";
    STYLE: "console.css" "cubes.css" "phext.css" "space.css" "style.css";
    IMAGE: "icon.svg";
    JSON: "secrets.json" "typos.json";
    SCRIPT: "address.js" "attach.js" "backlinks.js" "canvas.js" "charts.js" "client.js" "cluster.js"
        "completion.js" "conflicts.js" "contents.js" "cubes.js" "dialogs.js" "diff.js" "dom.js"
        "editor.js" "excerpt.js" "files.js" "footnotes.js" "formula.js" "main.js" "markdown.js"
        "media.js" "menu.js" "moves.js" "names.js" "overview.js" "panes.js" "parts.js"
        "permissions.js" "phext.js" "position.js" "properties.js" "reader.js" "route.js" "search.js"
        "secrets.js" "session.js" "sha256.js" "shards.js" "start.js" "tenant.js" "tenants.js"
        "text.js" "transfer.js" "tree.js" "undo.js" "upload.js" "uploader.js" "watch.js"
        "xxh3.js" "gestures.js" "region.js" "scene.js" "space.js" "keys.js" "ignores.js"
        "action.js" "importer.js" "load.js" "notices.js" "phextfile.js" "reach.js" "refusal.js"
        "deleted.js" "drafts.js" "history.js" "logins.js" "scroll.js"
        "encodings.js" "state.js" "deletion.js" "help.js" "preview.js";
};

impl File {
    /// The file at a path; the page itself at `/`.
    fn find(path: &str) -> Option<&'static Self> {
        match path.strip_prefix('/')? {
            "" => FILES.first(),
            name => FILES.iter().find(|file| file.name == name),
        }
    }
}

/// Responds with a file, or returns `None` if the request is not for one. `/` is the page only for
/// clients that list HTML in `Accept`; for all others it is an unknown path.
pub fn respond(request: &Parts) -> Option<Response> {
    let file = File::find(request.uri.path())?;
    let is_root = request.uri.path() == "/";
    let is_read = matches!(request.method, Method::GET | Method::HEAD);
    if !is_read || (is_root && !negotiate::asks_for_html(&request.headers)) {
        return None;
    }
    let hash = format!("{:032x}", xxh3_128(file.content));
    let lists = |name| EntityTag::list(&request.headers, name).any(|tag| tag.matches(&hash));
    if request.headers.contains_key(IF_MATCH) && !lists(IF_MATCH) {
        return Some(response::empty(StatusCode::PRECONDITION_FAILED));
    }
    let mut response = if lists(IF_NONE_MATCH) {
        response::empty(StatusCode::NOT_MODIFIED)
    } else {
        response::text(Bytes::from_static(file.content))
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(file.content_type));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    // These files are the same for everybody, so caches may store them. An upgrade changes them, so
    // caches must revalidate them each time.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if let Ok(tag) = HeaderValue::from_maybe_shared(format!("\"{hash}\"")) {
        headers.insert(ETAG, tag);
    }
    if is_root {
        headers.insert(VARY, HeaderValue::from_static("Accept"));
    }
    Some(response)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_file_is_served() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("explorer");
        let mut names: Vec<_> = std::fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort_unstable();
        let mut served: Vec<_> = FILES.iter().map(|file| file.name).collect();
        served.sort_unstable();
        assert_eq!(served, names);
        assert_eq!(File::find("/").unwrap().name, "index.html");
        assert!(File::find("main.js").is_none());
    }
}
