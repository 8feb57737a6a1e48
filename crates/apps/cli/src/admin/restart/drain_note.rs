//! Notes on this computer which drains belong to a rolling restart. A repeated command ends those,
//! and keeps the operator's own.
//!
//! Errors are ignored: without its note, a node stays drained, and the status says so.

use std::fs;
use std::path::PathBuf;

use ranch_api::admin::Node;
use ranch_connection::contexts;
use ranch_platform::atomic_file;

fn path(id: u32) -> Option<PathBuf> {
    Some(contexts::directory()?.join(format!("restarting-node-{id}")))
}

/// Notes the coming drain, and returns whether the restart must end it.
pub(super) fn claim(node: &Node) -> bool {
    let path = path(node.id);
    if node.duty == "draining" {
        // The address tells clusters apart.
        let is_noted = path.and_then(|it| fs::read_to_string(it).ok()).as_ref() == Some(&node.addr);
        // A node that is drained and down is the one at which an earlier run has stopped.
        return is_noted || node.state == "down";
    }
    if let Some(path) = path {
        let _ = atomic_file::create_private_dir(atomic_file::parent(&path));
        let _ = atomic_file::write(&path, node.addr.as_bytes(), atomic_file::SHARED);
    }
    true
}

pub(crate) fn remove(id: u32) {
    let _ = path(id).map(fs::remove_file);
}
