//! Short ways to make the commands of [`TENANT`], and to fill in their headers.

use ranch_proto::command::OpList;
use ranch_proto::schema::move_step::Step;
use ranch_proto::schema::{AddParts, AttemptOrder, KeyAncestors, MoveStep, Op, RestoredTotals};
use ranch_proto::stage::CommandParts;
use ranch_proto::{Command, CommandKind, RequestId};

use crate::support::TENANT;

pub fn command(ops: Vec<Op>) -> Command {
    Command::atomic(TENANT, ops)
}

/// The same command for a generation of its tenant.
pub const fn of(generation: u64, command: Command) -> Command {
    command.for_generation(generation)
}

/// The command that purges a generation of the tenant.
pub fn purge(generation: u64) -> Command {
    Command::purge(TENANT, generation)
}

pub fn add_parts(parts: AddParts) -> Command {
    Command::request(TENANT, CommandKind::AddParts(Box::new(parts)))
}

pub fn move_step(attempt: u64, step: Step) -> Command {
    let step = MoveStep { attempt, step: Some(step) };
    Command::upkeep(TENANT, CommandKind::MoveStep(Box::new(step)))
}

/// The last command of a restore. It leaves the expiry clock as it is.
pub fn setting_totals(totals: RestoredTotals) -> Command {
    let list = OpList { totals: Some(Box::new(totals)), ..OpList::default() };
    Command::request(TENANT, CommandKind::Ops(list))
}

/// The same command under a new request id.
pub fn with_new_id(command: &Command) -> Command {
    Command { request_id: random_id(), ..command.clone() }
}

pub fn random_id() -> bytes::Bytes {
    RequestId::random_bytes()
}

/// The commands that bring a command in parts. The last one commits it.
pub fn in_parts(command: &Command) -> Vec<Command> {
    let (cut, policy) = (CommandParts::new(command.clone()), command.policy);
    let parts = (0..cut.parts()).map(|part| cut.part(part));
    let commit = cut.commit().with_quota(policy.quota_bytes);
    parts.chain([commit.with_scroll_max(policy.scroll_max_bytes)]).collect()
}

/// Sets what routers and leaders put into a command.
pub trait CommandBuilder: Sized {
    fn edited(self, edit: impl FnOnce(&mut Command)) -> Command;

    fn for_tenant(self, tenant: &str) -> Command {
        self.edited(|it| it.tenant = tenant.into())
    }

    fn arrived_at(self, epoch: u64) -> Command {
        self.edited(|it| it.tenure.arrived = Some(epoch))
    }

    fn by_key(self, key_id: &str) -> Command {
        self.edited(|it| it.author.key_id = key_id.into())
    }

    fn with_ancestors(self, ancestors: KeyAncestors) -> Command {
        self.edited(|it| it.author.ancestors = Some(Box::new(ancestors)))
    }

    fn with_order(self, order: AttemptOrder) -> Command {
        self.edited(|it| it.retry.order = Some(Box::new(order)))
    }

    fn sent_after(self, index: u64) -> Command {
        self.edited(|it| it.retry.sent_after = Some(index))
    }

    fn with_quota(self, bytes: impl Into<Option<u64>>) -> Command {
        self.edited(|it| it.policy.quota_bytes = bytes.into())
    }

    fn with_scroll_max(self, bytes: impl Into<Option<u64>>) -> Command {
        self.edited(|it| it.policy.scroll_max_bytes = bytes.into())
    }

    fn with_history_ms(self, history_ms: u64) -> Command {
        self.edited(|it| it.policy.history_ms = Some(history_ms))
    }

    fn dropping_history(self) -> Command {
        self.edited(|it| it.policy.drop_history = true)
    }

    fn restoring(self) -> Command {
        self.edited(|it| it.policy.restoring = true)
    }

    fn independently(self) -> Command {
        self.edited(|it| it.kind = CommandKind::ops(it.take_ops(), true))
    }
}

impl CommandBuilder for Command {
    fn edited(mut self, edit: impl FnOnce(&mut Command)) -> Command {
        edit(&mut self);
        self
    }
}
