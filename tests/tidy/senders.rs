//! Keeps a client's changes tied to its request. See `router/src/http/sender.rs`.

use crate::assert_none;
use crate::sources::{Source, files};

const CHANGES: [&str; 6] =
    ["command", "meta", "add_parts", "abandon", "recover", "transfer_leadership"];

#[test]
fn changes_of_clients_carry_their_sender() {
    let mut faults = Vec::new();
    for Source { path, text } in files(&["rs"]) {
        if path.starts_with("router/src/front/") || path.starts_with("router/src/notes/") {
            let code: String = text.split_whitespace().collect();
            let found = CHANGES.iter().filter(|it| code.contains(&format!("app.forward.{it}(")));
            faults.extend(found.map(|it| format!("{path}: use `call.forward().{it}`")));
        }
    }
    assert_none(&faults);
}
