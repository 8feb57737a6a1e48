//! The tools of the Model Context Protocol: `docs/reference/mcp.md`.

use serde_json::{Value, json};

use super::{Context, REFUSED, Request, Response, spelled};
use crate::op::{
    ANY_REVISION, Access, Action, FolderChange, Lifetime, Listing, Moment, Op, Place, Query,
    Selection, Verb,
};
use crate::shape::UNREPORTED;

pub(super) fn serves(action: &Action) -> bool {
    match action {
        Action::Change(Access { verb, condition, .. }) => {
            let has_tool = match verb {
                Verb::Write(_, lifetime)
                | Verb::Append(_, lifetime)
                | Verb::AppendLine(_, lifetime) => *lifetime != Lifetime::Keep,
                verb => *verb == Verb::Delete,
            };
            has_tool && condition.len() <= 1 && !condition.contains(&ANY_REVISION)
        }
        Action::Read { at, .. } => !matches!(at, Some(Moment::TimeOf(_))),
        Action::Folder { change, .. } => match change {
            FolderChange::Transfer(_) | FolderChange::Delete { .. } => true,
            FolderChange::Restore { selection, skips_lost, .. } => {
                selection.phext.is_some() && !skips_lost
            }
        },
        Action::Edit { .. }
        | Action::Merge { .. }
        | Action::History(_)
        | Action::List { at: None, listing: Listing::Scrolls, .. }
        | Action::Phexts { at: None }
        | Action::Watch { every: false, texts: false, .. }
        | Action::Search { query: Query::Any(_), .. } => true,
        _ => false,
    }
}

pub(super) fn request(context: &Context<'_>, op: &Op, after: &Value) -> Option<Request> {
    let at = |place: &Place, mut arguments: Value| {
        arguments["phext"] = place.phext.into();
        arguments["coordinate"] = spelled(op, &place.address).into();
        arguments
    };
    let within = |Selection { phext, pattern }: &Selection, mut arguments: Value| {
        arguments["phext"] = json!(phext);
        arguments["pattern"] = json!(pattern);
        arguments
    };
    let (name, mut arguments) = match &op.action {
        Action::Change(Access { place, verb, condition }) => {
            let (name, text, lifetime) = match verb {
                Verb::Write(text, lifetime) => ("write_scroll", text.as_text(), *lifetime),
                Verb::Append(text, lifetime) | Verb::AppendLine(text, lifetime) => {
                    ("append_scroll", text.as_text(), *lifetime)
                }
                _ => ("write_scroll", "", Lifetime::Default),
            };
            let ttl_s = if let Lifetime::Seconds(ttl_s) = lifetime { Some(ttl_s) } else { None };
            let new_line = matches!(verb, Verb::AppendLine(..)).then_some(true);
            let arguments = json!({
                "text": text, "new_line": new_line, "ttl_s": ttl_s,
                "if_revision": condition.first(),
            });
            (name, at(place, arguments))
        }
        Action::Merge { place, base, text } => {
            let arguments = json!({"text": text.as_text(), "if_revision": base, "merge": true});
            ("write_scroll", at(place, arguments))
        }
        Action::Edit { place, old, new } => {
            ("edit_scroll", at(place, json!({"old_text": old, "new_text": new})))
        }
        Action::Read { place, at: moment, .. } => {
            let revision = moment.map(|(Moment::Revision(it) | Moment::TimeOf(it))| it);
            ("read_scroll", at(place, json!({"revision": revision})))
        }
        Action::Folder { change: FolderChange::Transfer(it), is_dry_run } => {
            let arguments = json!({
                "phext": it.phext, "from": it.from, "to_phext": it.to_phext, "to": it.to,
                "copy": !it.is_move, "overwrite": it.overwrites,
                "update_links": it.updates_links, "dry_run": is_dry_run,
            });
            ("move_scrolls", arguments)
        }
        Action::Folder { change: FolderChange::Delete { phext, pattern }, is_dry_run } => {
            ("delete_scrolls", json!({"phext": phext, "pattern": pattern, "dry_run": is_dry_run}))
        }
        Action::Folder {
            change: FolderChange::Restore { selection, at, until, by, .. },
            is_dry_run,
        } => {
            let (at, until) = (context.moment(*at), until.map(|until| context.moment(until)));
            let by = context.key_id(*by);
            let arguments = json!({"at": at, "until": until, "by": by, "dry_run": is_dry_run});
            ("restore_scrolls", within(selection, arguments))
        }
        Action::History(place) => ("scroll_history", at(place, json!({}))),
        Action::List { phext, pattern, .. } => {
            ("phext_toc", json!({"phext": phext, "pattern": pattern, "limit": op.limit}))
        }
        Action::Phexts { .. } => ("list_phexts", json!({})),
        Action::Watch { selection, from, .. } => {
            ("recent_changes", within(selection, json!({"after": from})))
        }
        Action::Search { selection, query: Query::Any(words), .. } => (
            "search_scrolls",
            within(selection, json!({"query": words.join(" "), "limit": op.limit})),
        ),
        _ => return None,
    };
    if !after.is_null() {
        arguments["after"] = after.clone();
    }
    let params = json!({"name": name, "arguments": arguments});
    let message = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
    Some(Request::new("POST", "/mcp", &[]).with_json(message))
}

/// A result has a block of JSON, and for a scroll a second block with its text.
pub(super) fn page(response: &Response) -> Result<Value, String> {
    let message = response.json()?;
    let blocks = &message["result"]["content"];
    if message["result"]["isError"] == true || message.get("error").is_some() {
        return Ok(json!({"status": REFUSED, "error": response.text()}));
    }
    let page = serde_json::from_str::<Value>(blocks[0]["text"].as_str().unwrap_or_default());
    let mut page = page.map_err(|error| format!("invalid JSON in {message}: {error}"))?;
    if let Some((page, text)) = page.as_object_mut().zip(blocks[1].get("text")) {
        page.insert("text".to_owned(), text.clone());
    }
    Ok(page)
}

/// Gives the members of results the names that they have in the REST API.
pub(super) fn finish(action: &Action, mut value: Value) -> Value {
    let (renamed, unreported): (&[_], &[_]) = match action {
        Action::List { .. } => (&[], &["size", "modified", "ttl_s", "media_type"]),
        Action::Watch { .. } | Action::Phexts { .. } | Action::Search { .. } => {
            (&[("phext", "p")], &["media_type", "folder_move"])
        }
        _ => (&[], &[]),
    };
    for result in value["results"].as_array_mut().into_iter().flatten() {
        for (from, to) in renamed {
            result[*to] = result[*from].take();
        }
        for name in unreported {
            result[*name] = UNREPORTED.into();
        }
    }
    if matches!(action, Action::Watch { .. }) {
        value["changes"] = value["results"].take();
        if value["revision"].is_null() {
            value["revision"] = UNREPORTED.into();
        }
    }
    value
}
