//! The entry to the plans, which keeps the ring of shards between commands.

use ranch_placement::ShardRing;
use ranch_proto::directory::Directory;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::meta_command::Action;

use crate::plan::{Plan, Refusal, plan};

/// Plans commands. It caches the ring of the current shards, because building one takes as long as
/// hundreds of look-ups, and tenants are often added by the hundred.
#[derive(Default)]
pub struct Planner {
    shards: Vec<GroupId>,
    ring: Option<ShardRing>,
}

impl Planner {
    /// Plans a command whose entry has the stamp `stamp_ms`.
    pub fn plan(
        &mut self,
        directory: &Directory,
        action: Option<Action>,
        stamp_ms: u64,
    ) -> Result<Plan, Refusal> {
        plan(directory, self.ring(directory), action, stamp_ms)
    }

    fn ring(&mut self, directory: &Directory) -> &ShardRing {
        if !self.shards.iter().eq(directory.shards.keys()) {
            self.shards = directory.shards.keys().copied().collect();
            self.ring = None;
        }
        self.ring.get_or_insert_with(|| ShardRing::new(self.shards.iter().copied()))
    }
}
