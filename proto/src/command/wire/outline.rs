//! Looks at the kinds of an encoded log entry's commands, usually without decoding them.

use prost::Message;

use crate::Command;
use crate::command::Reads;
use crate::schema::ShardEntry;

/// The commands of a `ShardEntry`. Protobuf merges them into one here, so nothing is allocated.
#[derive(Message)]
struct EntryOutline {
    #[prost(message, optional, tag = "3")]
    commands: Option<CommandOutline>,
}

#[derive(Message)]
struct CommandOutline {
    #[prost(message, optional, tag = "235")]
    range: Option<()>,
    #[prost(message, optional, tag = "722")]
    drop_copies: Option<()>,
    #[prost(message, optional, tag = "810")]
    cancel: Option<()>,
    #[prost(message, optional, tag = "1400")]
    generated: Option<()>,
}

/// Whether an encoded `ShardEntry` has a command with [`Reads::Database`].
#[must_use]
pub fn entry_reads_database(payload: &[u8]) -> bool {
    let merged = EntryOutline::decode(payload).ok().and_then(|entry| entry.commands);
    let Some(merged) = merged else { return false };
    if merged.generated.is_some() {
        // The outline does not list these kinds, so their rules must answer.
        let reads_database = |command: &Command| command.kind.rules().reads == Reads::Database;
        let entry = ShardEntry::decode(payload);
        return entry.is_ok_and(|entry| entry.commands.iter().any(reads_database));
    }
    merged.range.or(merged.drop_copies).or(merged.cancel).is_some()
}
