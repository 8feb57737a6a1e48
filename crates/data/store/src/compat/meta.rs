//! The meta group at earlier cluster versions.

use ranch_proto::directory::Directory;
use ranch_proto::schema::MetaResult;
use ranch_proto::versions::Feature;

/// A refusal as replicas store it. Before `Feature::RefusalCodes`, that is its words alone.
pub(crate) fn as_stored(directory: &Directory, refused: MetaResult) -> MetaResult {
    if directory.allows(Feature::RefusalCodes) {
        return refused;
    }
    MetaResult { refusal: None, ..refused.explained() }
}
