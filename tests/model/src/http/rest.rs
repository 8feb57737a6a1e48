//! The requests and responses of `/api/v2`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Context, HASH, Request, Response, spelled};
use crate::op::{
    ANY_REVISION, Access, Action, Added, Admin, Api, Attributes, Content, FETCHED, FolderChange,
    Format, Grant, Lifetime, Listing, Op, OwnKeys, Place, Query, Revision, Rule, Selection,
    UploadName, UploadStep, Verb,
};
use crate::shape::UNREPORTED;

const MB: f64 = 1_048_576.0;
const JSON: Option<&str> = Some("application/json");

pub(super) fn request(context: &Context<'_>, op: &Op) -> Option<Request> {
    let moment = |moment: &Option<_>| moment.map(|it| context.moment(it));
    Some(match &op.action {
        Action::Change(access) => change(op, access),
        Action::Merge { place, base, text } => {
            let request = by_path(op, "PUT", "write/{}", place).with("merge_base", base);
            Request { body: text.bytes.to_vec(), ..request }
        }
        Action::Batch { accesses, is_atomic, reads_files, at } => {
            let ops: Vec<_> = accesses.iter().map(|access| batch_op(op, access)).collect();
            let body =
                json!({"ops": ops, "atomic": is_atomic, "files": reads_files.then_some(true)});
            Request::new("POST", "batch", &[]).with_some("at", moment(at)).with_json(body)
        }
        Action::Read { place, at, .. } if op.api == Api::Sq => {
            by_query(op, "GET", "select", place).with_some("at", moment(at))
        }
        Action::Read { place, at, cached, condition, range } => {
            let range = range.as_ref().filter(|_| op.api == Api::Files);
            by_path(op, "GET", if op.api == Api::Files { "files/{}" } else { "read/{}" }, place)
                .with_header("range", range.map(|it| format!("bytes={}-{}", it.start(), it.end())))
                .with_some("at", moment(at))
                .with_header("if-none-match", tags(op, cached.as_slice()))
                .with_header("if-match", tags(op, condition))
        }
        Action::Restore { place, at, lifetime, condition } => {
            let request = by_path(op, "POST", "restore/{}", place).with("at", context.moment(*at));
            with_condition(op, with_lifetime(request, *lifetime), condition)
        }
        Action::Folder { change, is_dry_run } => {
            change_folder(context, change).with_flag("dry_run", *is_dry_run)
        }
        Action::Upload(name, step) => upload(op, name, step),
        Action::Parts { place, at } => {
            by_path(op, "GET", "parts/{}", place).with_some("at", moment(at))
        }
        Action::Usage => Request::new("GET", "usage", &[]),
        Action::History(place) => by_path(op, "GET", "history/{}", place),
        Action::Erase(place) => by_path(op, "DELETE", "history/{}", place),
        Action::EraseAll { phext, pattern } => Request::new("DELETE", "history/{}", &[pattern])
            .with("p", phext)
            .with("recursive", true),
        Action::List { phext, pattern, at, listing } => {
            let group =
                if let Listing::Groups(components) = listing { Some(components) } else { None };
            by_pattern(["list", "list/{}"], pattern)
                .with("p", phext)
                .with_some("at", moment(at))
                .with_some("group", group)
                .with_flag("hashes", *listing == Listing::Hashes)
                .with_flag("deleted", *listing == Listing::Deleted)
                .with_header("accept", JSON)
        }
        Action::Export { phext, at, format } => {
            export(*format).with("p", phext).with_some("at", moment(at))
        }
        Action::Phexts { at } => Request::new("GET", "phexts", &[])
            .with_some("at", moment(at))
            .with_header("accept", JSON),
        Action::Diff { selection, at, until, by } => {
            by_pattern(["diff", "diff/{}"], &selection.pattern)
                .with("p", selection.phext.unwrap_or("*"))
                .with("at", context.moment(*at))
                .with_some("until", moment(until))
                .with_some("by", context.key_id(*by))
        }
        Action::Watch { selection, from, every, texts } => within("watch", selection)
            .with("from", from)
            .with("wait", 0)
            .with_flag("every", *every)
            .with_flag("texts", *texts),
        Action::Search { selection, query, order } => {
            let request = within("search", selection).with("order", order);
            match query {
                Query::All(terms) => request.with("q", terms.join(" ")),
                Query::Any(words) => request.with("q", words.join(" ")).with("match", "any"),
                Query::Substring(part) => request.with("re", part).with("case", true),
            }
        }
        Action::OwnKeys(request) => own_keys(context, request),
        Action::Edit { .. } | Action::Admin(_) | Action::Wait(_) => return None,
    })
}

fn by_path(op: &Op, method: &'static str, route: &'static str, place: &Place) -> Request {
    Request::new(method, route, &[&spelled(op, &place.address)]).with("p", place.phext)
}

fn by_query(op: &Op, method: &'static str, route: &'static str, place: &Place) -> Request {
    Request::new(method, route, &[]).with("p", place.phext).with("c", spelled(op, &place.address))
}

fn by_pattern([of_all, of_some]: [&'static str; 2], pattern: &str) -> Request {
    if pattern == "*" {
        Request::new("GET", of_all, &[])
    } else {
        Request::new("GET", of_some, &[pattern])
    }
}

fn within(route: &'static str, Selection { phext, pattern }: &Selection) -> Request {
    let pattern = Some(pattern).filter(|pattern| *pattern != "*");
    Request::new("GET", route, &[]).with_some("p", *phext).with_some("in", pattern)
}

fn change(op: &Op, Access { place, verb, condition }: &Access) -> Request {
    let write = || match op.api {
        Api::Sq => by_query(op, "POST", "update", place),
        _ => by_path(op, "PUT", "write/{}", place),
    };
    let request = match verb {
        Verb::Write(content, lifetime) if content.is_file() || op.api == Api::Files => {
            let request =
                by_path(op, "PUT", "files/{}", place).with_some("media_type", content.media_type);
            let request = with_attributes(with_lifetime(request, *lifetime), content.attributes);
            Request { body: content.bytes.to_vec(), ..request }
        }
        Verb::Write(text, lifetime) => {
            let request = with_attributes(with_lifetime(write(), *lifetime), text.attributes);
            Request { body: text.bytes.to_vec(), ..request }
        }
        Verb::Append(text, lifetime) | Verb::AppendLine(text, lifetime) => {
            let request = with_lifetime(by_query(op, "POST", "insert", place), *lifetime);
            let request = request.with_some("new_line", new_line(verb));
            Request { body: text.bytes.to_vec(), ..request }
        }
        Verb::Delete if op.is_respelled => write(),
        Verb::Delete if op.api == Api::Sq => by_query(op, "DELETE", "delete", place),
        Verb::Delete => by_path(op, "DELETE", "delete/{}", place),
        Verb::Touch(ttl_s) => by_path(op, "POST", "touch/{}", place).with("ttl_s", ttl_s),
        Verb::Read => by_path(op, "GET", "read/{}", place),
    };
    with_condition(op, request, condition)
}

fn upload(op: &Op, UploadName { place, name }: &UploadName, step: &UploadStep) -> Request {
    let request = |method, route| by_path(op, method, route, place).with("upload", name);
    match step {
        UploadStep::Add { size, offset, added } => {
            let request = request("PUT", "uploads/{}").with("size", size).with("offset", offset);
            match added {
                Added::Body(content) => Request { body: content.bytes.to_vec(), ..request },
                Added::Copy { source, at, range } => request
                    .with("from", spelled(op, &source.address))
                    .with("from_p", source.phext)
                    .with("from_revision", at)
                    .with("from_offset", range.start)
                    .with("length", added.size()),
            }
        }
        UploadStep::Show => request("GET", "uploads/{}"),
        UploadStep::Abandon => request("DELETE", "uploads/{}"),
        UploadStep::Commit(commit) => {
            let request = request("PUT", "files/{}")
                .with_some("media_type", commit.media_type)
                .with_some("hash", commit.hash.map(|hash| format!("{hash:032x}")));
            let request =
                with_attributes(with_lifetime(request, commit.lifetime), commit.attributes);
            with_condition(op, request, &commit.condition)
        }
    }
}

fn with_attributes(request: Request, Attributes { mtime_ms, executable }: Attributes) -> Request {
    request.with_some("mtime_ms", mtime_ms).with_some("executable", executable)
}

fn new_line(verb: &Verb) -> Option<bool> {
    matches!(verb, Verb::AppendLine(..)).then_some(true)
}

fn with_lifetime(request: Request, lifetime: Lifetime) -> Request {
    match lifetime {
        Lifetime::Default => request,
        Lifetime::Keep => request.with("keep_ttl", true),
        Lifetime::Seconds(ttl_s) => request.with("ttl_s", ttl_s),
    }
}

fn with_condition(op: &Op, request: Request, condition: &[Revision]) -> Request {
    match condition {
        [0] => request.with_header("if-none-match", Some("*")),
        _ => request.with_header("if-match", tags(op, condition)),
    }
}

/// A list of entity tags; `None` if it is empty.
fn tags(op: &Op, revisions: &[Revision]) -> Option<String> {
    let tag = |revision: &Revision| match *revision {
        ANY_REVISION => "*".to_owned(),
        _ if op.is_respelled => format!("W/\"{revision}-gzip\""),
        _ => format!("\"{revision}\""),
    };
    (!revisions.is_empty()).then(|| revisions.iter().map(tag).collect::<Vec<_>>().join(", "))
}

fn batch_op(op: &Op, Access { place, verb, condition }: &Access) -> Value {
    let (name, content, lifetime) = match verb {
        Verb::Read => ("read", None, Lifetime::Default),
        Verb::Write(text, lifetime) => ("write", Some(text), *lifetime),
        Verb::Append(text, lifetime) | Verb::AppendLine(text, lifetime) => {
            ("append", Some(text), *lifetime)
        }
        Verb::Delete => ("delete", None, Lifetime::Default),
        Verb::Touch(ttl_s) => ("touch", None, Lifetime::Seconds(*ttl_s)),
    };
    let (file, text) = (content.filter(|it| it.is_file()), content.filter(|it| !it.is_file()));
    json!({
        "op": name,
        "p": place.phext,
        "c": spelled(op, &place.address),
        "text": text.map(Content::as_text),
        "base64": file.map(|file| STANDARD.encode(&file.bytes)),
        "media_type": file.and_then(|file| file.media_type),
        "mtime_ms": content.and_then(|it| it.attributes.mtime_ms),
        "executable": content.and_then(|it| it.attributes.executable),
        "new_line": new_line(verb),
        "if_rev": condition.first(),
        "ttl_s": if let Lifetime::Seconds(ttl_s) = lifetime { Some(ttl_s) } else { None },
        "keep_ttl": (lifetime == Lifetime::Keep).then_some(true),
    })
}

fn change_folder(context: &Context<'_>, change: &FolderChange) -> Request {
    match change {
        FolderChange::Transfer(it) => {
            Request::new("POST", if it.is_move { "move" } else { "copy" }, &[])
                .with("p", it.phext)
                .with("from", &it.from)
                .with("to", &it.to)
                .with_some("to_p", (it.to_phext != it.phext).then_some(it.to_phext))
                .with_flag("overwrite", it.overwrites)
                .with_flag("update_links", it.updates_links)
        }
        FolderChange::Delete { phext, pattern } => {
            Request::new("DELETE", "delete/{}", &[pattern]).with("p", phext).with("recursive", true)
        }
        FolderChange::Restore { selection, at, until, by, skips_lost } => {
            Request::new("POST", "restore/{}", &[&selection.pattern])
                .with("p", selection.phext.unwrap_or("*"))
                .with("recursive", true)
                .with("at", context.moment(*at))
                .with_some("until", until.map(|until| context.moment(until)))
                .with_some("by", context.key_id(*by))
                .with_flag("skip_lost", *skips_lost)
        }
    }
}

fn export(format: Format) -> Request {
    match format {
        Format::JsonExport => Request::new("GET", "json-export", &[]),
        Format::Get => Request::new("GET", "get", &[]),
        Format::Seed => Request::new("GET", "seed", &[]),
        Format::Delta => Request::new("POST", "delta", &[]),
        Format::Checksum => Request::new("GET", "checksum", &[]),
        Format::Status => Request::new("GET", "status", &[]),
        Format::Toc => Request::new("GET", "toc", &[]).with("mode", "summary"),
        Format::Fetch => {
            Request::new("POST", "fetch", &[]).with_json(json!([{"coordinate": FETCHED}]))
        }
        Format::Query => Request::new("GET", "query", &[])
            .with("from", "1.1.1/1.1.1/1.1.1")
            .with("to", "9999.1.1/1.1.1/1.1.1"),
    }
}

fn new_key(grant: &Grant) -> Value {
    let role = |may_write: bool| if may_write { "rw" } else { "ro" };
    let described =
        |it: &Rule| json!({"p": it.phext, "in": it.pattern, "role": it.may_write.map(role)});
    let scope = grant.scope.as_ref().map(|it| it.iter().map(described).collect::<Vec<_>>());
    json!({"role": role(grant.may_write), "scope": scope})
}

fn own_keys(context: &Context<'_>, request: &OwnKeys) -> Request {
    match request {
        OwnKeys::Add { number, grant, manages_keys } => {
            let mut body = new_key(grant);
            body["label"] = format!("key {number}").into();
            body["manages_keys"] = (*manages_keys).into();
            Request::new("POST", "keys", &[]).with_json(body)
        }
        OwnKeys::Revoke(number) => {
            Request::new("DELETE", "keys/{}", &[context.key_id(Some(*number)).unwrap_or_default()])
        }
        OwnKeys::List => Request::new("GET", "keys", &[]),
    }
}

pub(super) fn admin(context: &Context<'_>, admin: &Admin) -> Request {
    let id = context.tenant_id;
    // A null clears a setting, so it stays in the body.
    let patch = |body: Value| Request {
        body: body.to_string().into(),
        ..Request::new("PATCH", "admin/tenants/{}", &[id]).with("force", true)
    };
    match admin {
        Admin::AddKey { number, grant } => {
            let mut body = new_key(grant);
            body["key"] = context.secret(*number).into();
            // With a scope, an operator's key has this right only on request.
            body["erases_history"] = grant.may_write.into();
            Request::new("POST", "admin/tenants/{}/keys", &[id]).with_json(body)
        }
        Admin::RevokeKey(number) => {
            let key_id = context.tenant.key(*number).and_then(|key| key.id.as_deref());
            Request::new("DELETE", "admin/tenants/{}/keys/{}", &[id, key_id.unwrap_or_default()])
        }
        Admin::SetQuota(bytes) => patch(json!({"quota_mb": bytes.map(|bytes| bytes as f64 / MB)})),
        Admin::SetRetention(seconds) => patch(json!({"history_s": seconds})),
        Admin::Usage => Request::new("GET", "admin/tenants/{}/stats", &[id]),
    }
}

/// Decodes a response that is not an error.
pub(super) fn page(action: &Action, response: &Response) -> Result<Value, String> {
    let number = |name| response.header(name)?.trim_matches('"').parse::<u64>().ok();
    let ttl_s = number("x-ranch-ttl");
    Ok(match action {
        Action::Read { .. } => {
            let value = |name| response.header(name).and_then(|it| it.parse::<Value>().ok());
            json!({
                "hash": response.header(HASH),
                "mtime_ms": value("x-ranch-mtime-ms"),
                "executable": value("x-ranch-executable"),
                "text": response.text(),
                "revision": number("etag"),
                "media_type": response.header("x-ranch-media-type"),
                "ttl_s": ttl_s,
            })
        }
        Action::Upload(_, UploadStep::Abandon) => json!({}),
        Action::Change(_)
        | Action::Merge { .. }
        | Action::Restore { .. }
        | Action::Upload(_, UploadStep::Commit(_)) => {
            json!({"revision": number("x-ranch-revision"), "ttl_s": ttl_s})
        }
        Action::Export { format, .. } => match format {
            Format::Get | Format::Delta | Format::Checksum => json!({"text": response.text()}),
            Format::Status => {
                let text = response.text();
                let size = text.lines().find_map(|line| line.strip_prefix("Phext Size: "));
                json!({"size": size.and_then(|size| size.parse::<u64>().ok())})
            }
            Format::Seed | Format::Toc => response.json()?,
            Format::JsonExport | Format::Query | Format::Fetch => {
                json!({"results": response.json()?})
            }
        },
        _ => response.json()?,
    })
}

pub(super) fn finish(op: &Op, mut value: Value) -> Value {
    match op.action {
        Action::Read { .. } if op.api == Api::Sq => value["revision"] = UNREPORTED.into(),
        Action::Batch { .. } => {
            for result in value["results"].as_array_mut().into_iter().flatten() {
                if let Some(Ok(bytes)) = result["base64"].as_str().map(|it| STANDARD.decode(it)) {
                    result["text"] = String::from_utf8_lossy(&bytes).into();
                }
            }
        }
        Action::Export { format: Format::JsonExport, .. } => {
            for scroll in value["results"].as_array_mut().into_iter().flatten() {
                scroll["coordinate"] = scroll["coord"].take();
            }
        }
        Action::List { listing: Listing::Groups(_), .. } => {
            for total in ["scrolls", "bytes"] {
                let groups = value["results"].as_array().into_iter().flatten();
                let sum: u64 = groups.map(|group| group[total].as_u64().unwrap_or(0)).sum();
                value[total] = sum.into();
            }
        }
        _ => {}
    }
    value
}
