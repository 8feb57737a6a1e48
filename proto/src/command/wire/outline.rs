//! Looks at the kinds of an encoded log entry's commands, without decoding them.

use prost::Message;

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
}

/// Whether an encoded `ShardEntry` has a command with [`crate::command::Reads::Database`].
#[must_use]
pub fn entry_reads_database(payload: &[u8]) -> bool {
    let merged = EntryOutline::decode(payload).ok().and_then(|entry| entry.commands);
    merged.is_some_and(|it| it.range.or(it.drop_copies).or(it.cancel).is_some())
}
