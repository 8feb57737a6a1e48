//! The cluster version: it is raised only when all nodes support it, and binaries refuse data of
//! versions that they do not support.

use prost::Message;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{
    JoinNode, MetaEntry, MetaStatus, NodeRecord, RaiseVersion, meta_command::Action,
};
use ranch_proto::versions::{FORMATS, Feature};
use ranch_store::StateMachine;

use crate::meta_support::*;
use crate::support::log_id;

fn upgraded(id: u8) -> Action {
    let mut requested = node(id.into(), id);
    (requested.format_min, requested.format_max) = (FORMATS.min, FORMATS.max);
    Action::Join(JoinNode { node: Some(requested), ..JoinNode::default() })
}

#[test]
fn the_version_is_raised_once_all_nodes_support_it() {
    let mut meta = Meta::bootstrapped();
    let raise = || Action::RaiseVersion(RaiseVersion { to: FORMATS.max });
    for id in [1, 3] {
        meta.run(upgraded(id));
    }
    let (status, reason) = meta.refused(raise());
    assert_eq!(status, MetaStatus::MetaExists);
    assert!(reason.contains("node 2 (node2)") && reason.contains("upgrade it"), "{reason}");
    assert!(!meta.feed.version().allows(Feature::JoinTokens));
    meta.run(upgraded(2));
    meta.accepted(raise());
    assert_eq!(meta.directory().version(), FORMATS.max);
    assert!(meta.feed.version().allows(Feature::JoinTokens));
    let epoch = meta.directory().epoch;
    meta.accepted(Action::RaiseVersion(RaiseVersion { to: 1 }));
    assert_eq!((meta.directory().version(), meta.directory().epoch), (FORMATS.max, epoch));
    meta.reopen();
    assert_eq!(meta.feed.version().get(), FORMATS.max);
    // Nodes that do not support it are refused, whether they are known or new.
    for requested in [node(2, 2), NodeRecord { format_max: 1, ..node(9, 9) }] {
        let join = Action::Join(JoinNode { node: Some(requested), ..JoinNode::default() });
        let (_, reason) = meta.refused(join);
        assert!(reason.contains(&format!("cluster version {}", FORMATS.max)), "{reason}");
        assert!(reason.contains("can do 1"), "{reason}");
    }
}

#[test]
fn entries_of_a_newer_version_are_refused() {
    let mut meta = Meta::bootstrapped();
    let index = meta.next;
    let newer = MetaEntry { version: FORMATS.max + 1, stamp_ms: 1, commands: Vec::new() };
    let payload = Payload::Normal(newer.encode_to_vec().into());
    let entry = ranch_raft::Entry { log_id: log_id(index), payload };
    let error = meta.machine().replay([entry]).unwrap_err();
    let message = error.to_string();
    assert!(message.contains(&format!("cluster version {}", FORMATS.max + 1)), "{message}");
    assert!(message.contains(&format!("supports {FORMATS}")), "{message}");
    assert_eq!(error.loss(), None, "no data is lost");
}

#[test]
fn a_directory_of_a_newer_version_is_refused() {
    let mut meta = Meta::new();
    let mut newer = bootstrap();
    newer.cluster.as_mut().unwrap().version = FORMATS.max + 1;
    meta.run(Action::Bootstrap(newer));
    let store = std::sync::Arc::clone(meta.store());
    let Err(error) = StateMachine::meta(&store, std::sync::Arc::clone(&meta.feed)) else {
        panic!("it was opened");
    };
    let message = error.to_string();
    assert!(message.contains(&format!("at cluster version {}", FORMATS.max + 1)), "{message}");
    assert!(message.contains(&format!("supports {FORMATS}")), "{message}");
}
