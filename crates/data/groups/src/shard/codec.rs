//! Describes a shard's commands to the proposer, by their rules, and encodes its entries.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use ranch_proto::command::Role;
use ranch_proto::schema::{CommandResult, ShardEntry};
use ranch_proto::stage::COMMAND_BYTES_MAX;
use ranch_proto::{Command, CommandKind};
use ranch_store::{ApplyResult, ShardExpiry, dedup_id};

use crate::admission::work;
use crate::entry_codec::EntryCodec;

pub(crate) struct ShardCodec(pub(super) ShardExpiry);

impl EntryCodec for ShardCodec {
    type Command = Command;
    type Outcome = CommandResult;

    const COMMAND_BYTES_MAX: usize = COMMAND_BYTES_MAX;

    fn size(command: &Command) -> usize {
        command.encoded_len()
    }

    fn is_continuation(command: &Command) -> bool {
        command.kind.rules().role == Role::OfJob
    }

    fn ends_entry(command: &Command) -> bool {
        match command.kind.rules().role {
            Role::OfJob => true,
            // The short steps of small moves still share entries.
            Role::OfMove => Self::work(command) > work::LIGHT_MAX,
            Role::Plain | Role::Change | Role::Transfer => false,
        }
    }

    fn is_transfer(command: &Command) -> bool {
        command.kind.rules().role == Role::Transfer
    }

    fn is_expiry(command: &Command) -> bool {
        command.is_expiry()
    }

    fn is_of_job(command: &Command) -> bool {
        command.begins_job || command.kind.rules().role == Role::OfJob
    }

    fn is_awaited(command: &Command) -> bool {
        matches!(command.kind.rules().role, Role::OfJob | Role::OfMove) || command.is_expiry()
    }

    fn work(command: &Command) -> Duration {
        work::of_command(command)
    }

    fn retry_id(command: &Command) -> Option<u128> {
        // A list without operations only sets the totals of a restored tenant.
        let is_empty = matches!(&command.kind, CommandKind::Ops(list) if list.ops.is_empty());
        let has_effect = command.kind.rules().role == Role::Change && !is_empty;
        dedup_id(command).filter(|_| has_effect).map(|id| u128::from_be_bytes(id.0))
    }

    fn tenant(command: &Command) -> &str {
        &command.tenant
    }

    fn encode(&self, version: u32, stamp_ms: u64, commands: Vec<Command>) -> Bytes {
        let clock = Some(self.0.entry_clock());
        ShardEntry { version, stamp_ms, commands, clock }.encode_to_vec().into()
    }

    fn outcomes(applied: ApplyResult) -> Option<Vec<CommandResult>> {
        match applied {
            ApplyResult::Commands(results) => Some(results),
            ApplyResult::Nothing | ApplyResult::Meta(_) => None,
        }
    }
}
