//! Edits of a note with properties, and the places of its tokens according to a standard parser.

use std::collections::{BTreeMap, BTreeSet};

use pulldown_cmark::{Event, Parser, Tag, TagEnd};

use super::{Author, tokens};

const KEYS: [&str; 5] = ["tags", "aliases", "status", "due", "owner"];

/// For each token: its key, or the tokens of its heading and of the items around it.
pub type Places = BTreeMap<String, Vec<String>>;

/// The properties and the body.
fn split(note: &str) -> (&str, &str) {
    note.strip_prefix("---\n").and_then(|rest| rest.split_once("---\n")).unwrap_or(("", note))
}

pub fn edit(author: &mut Author, note: &str) -> String {
    let owned = |text: &str| text.lines().map(|line| format!("{line}\n")).collect::<Vec<_>>();
    let (mut properties, mut body) = (owned(split(note).0), owned(split(note).1));
    if author.random.u8(..4) == 0 {
        edit_properties(author, &mut properties);
    } else {
        edit_body(author, &mut body);
    }
    let delimiter = if properties.is_empty() { "" } else { "---\n" };
    format!("{delimiter}{}{delimiter}{}", properties.concat(), body.concat())
}

fn edit_properties(author: &mut Author, lines: &mut Vec<String>) {
    let (key, token) = (author.random.choice(KEYS).unwrap(), author.token());
    let Some(at) = lines.iter().position(|line| line.starts_with(key)) else {
        let values = [format!(" {token}"), format!(" [{token}]"), format!("\n  - {token}")];
        lines.push(format!("{key}:{}\n", author.random.choice(values).unwrap()));
        return;
    };
    let items = lines[at + 1..].iter().take_while(|line| line.starts_with(' ')).count();
    let item = at + author.random.usize(..=items);
    match (author.random.u8(..5), lines[at].trim_end().chars().next_back()) {
        (0, _) => drop(lines.drain(at..=at + items)),
        (1, _) if item > at => drop(lines.remove(item)),
        (_, Some(':')) => lines.insert(item + 1, format!("  - {token}\n")),
        (_, Some(']')) => lines[at] = lines[at].replace(']', &format!(", {token}]")),
        _ => lines[at] = format!("{key}: {token}\n"),
    }
}

fn edit_body(author: &mut Author, lines: &mut Vec<String>) {
    let token = author.token();
    let random = &mut author.random;
    // People mostly write at the end, so their edits meet there.
    let at = if random.u8(..3) == 0 { lines.len() } else { random.usize(..=lines.len()) };
    let part = at..lines.len().min(at + random.usize(1..=3));
    let addition = match (random.u8(..16), lines.get(at).cloned()) {
        (0, _) => format!("\n{} {token}\n", random.choice(["#", "##", "###"]).unwrap()),
        (1, _) => format!("\n{token} begins a paragraph.\n\n"),
        (2, _) => format!("{token} is a line.\n"),
        (3, _) => format!("```\n# {token}\n```\n"),
        (4..=6, _) => format!("{}- {token}\n", random.choice(["  ", "  ", "    "]).unwrap()),
        (7, Some(_)) => return drop(lines.drain(part)),
        (8, Some(_)) => {
            let moved: Vec<_> = lines.drain(part).collect();
            let to = random.usize(..=lines.len());
            return lines.insert(to, moved.concat());
        }
        (9 | 10, Some(line)) if !tokens(&line).is_empty() => {
            lines.remove(at);
            let ticked = line.replace("[ ]", "[x]");
            if ticked == line { line.replace('\n', " again\n") } else { ticked }
        }
        _ => format!("- [ ] {token}\n"),
    };
    lines.insert(at, addition);
}

/// Panics if a key occurs twice, or if an item is not part of a list.
pub fn places(note: &str) -> Places {
    let (properties, body) = split(note);
    assert!(!body.contains("---"), "a second block of properties: {note}");
    let (mut places, mut keys, mut current) = (Places::new(), BTreeSet::new(), ("", ""));
    for line in properties.lines() {
        if line.starts_with("  - ") {
            assert!(!current.0.is_empty() && current.1.is_empty(), "a stray item: {note}");
        } else {
            current = line.split_once(':').unwrap();
            assert!(keys.insert(current.0), "a key occurs twice: {note}");
        }
        places.extend(tokens(line).into_iter().map(|token| (token, vec![current.0.to_owned()])));
    }
    // The heading and the open items. Each is empty until its first token.
    let (mut ancestors, mut is_heading) = (vec![String::new()], false);
    for event in Parser::new(body) {
        match event {
            Event::Start(Tag::Item) => ancestors.push(String::new()),
            Event::End(TagEnd::Item) => drop(ancestors.pop()),
            Event::Start(Tag::Heading { .. }) => is_heading = true,
            Event::Text(text) => {
                for token in tokens(text.as_bytes()) {
                    let is_item = ancestors.len() > 1 && ancestors.last().unwrap().is_empty();
                    if is_item || std::mem::take(&mut is_heading) {
                        ancestors.last_mut().unwrap().clone_from(&token);
                    }
                    places.insert(token, ancestors.clone());
                }
            }
            _ => {}
        }
    }
    places
}
