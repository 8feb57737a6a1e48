//! The kinds of faults.

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident = $weight:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Fault {
            $($(#[$doc])* $name,)+
        }

        impl Fault {
            /// All kinds, each with its relative frequency.
            pub const WEIGHTS: &[(Self, usize)] = &[$((Self::$name, $weight),)+];
        }
    };
}

faults! {
    /// A node's process ends, and its peers get resets.
    Kill = 3,
    /// A node falls silent, and loses what it has not synced.
    PowerCut = 3,
    PowerCutOfAll = 2,
    /// All nodes but one lose power, until routers must report that they are not ready.
    LostMajority = 2,
    Restart = 2,
    Pause = 2,
    KillRouter = 2,
    LostDisk = 3,
    /// A node is cut off from the other nodes. Routers reach both sides.
    Partition = 4,
    /// A node is cut off from all nodes and routers.
    Isolation = 2,
    /// A node and a router are cut off from all other servers, but reach each other.
    SplitBrain = 3,
    /// Each direction of each link is cut by chance.
    RandomCuts = 2,
    /// A node's replies do not reach the routers, which then retry what it has applied.
    LostReplies = 3,
    /// Routers lose replies together with their connections, and retry at once.
    BrokenReplies = 3,
    SlowLinks = 3,
    /// A router's requests arrive after it has reported their outcome as unknown.
    LateRequests = 4,
    /// The connections from or to a node deliver late, while new ones work.
    StalledConnections = 2,
    Resets = 2,
    Duplicates = 3,
    SlowFsync = 2,
    /// The fsyncs of all nodes but one, or of all, stop for a time.
    StalledFsync = 4,
    SlowApply = 2,
    /// One node or all have only their reserve left, or nothing.
    FullDisk = 3,
    ClockJump = 2,
    LeadershipTransfers = 2,
    TenantMoves = 6,
    AddShard = 2,
    Join = 2,
    /// A running node is removed, after another has joined if there are too few.
    Leave = 2,
    /// A node dies for good, another joins, and the dead one is removed.
    Replace = 2,
    /// Nodes die for good, one after the other, and the cluster must heal by itself. Only runs with
    /// a short delay of healing have it.
    Deaths = 0,
    /// All processes restart with the newest format, so that the cluster version rises. Only runs
    /// that begin with an older one have it.
    Upgrade = 0,
    /// A partition in an episode of its own, which must not disturb the leaders on other nodes.
    LonePartition = 0,
    /// The first watcher's router reads pages more slowly than the history drops changes. Only runs
    /// that concentrate on listings have it.
    SlowWatcher = 0,
    /// Each direction of each connection of a node stalls at a moment of its own, for about as long
    /// as an election takes. They deliver their backlogs in any order.
    Backlogs = 0,
    /// A node is off until the log has moved on, and its snapshots are then interrupted. Only runs
    /// with a short log have it.
    Absence = 0,
    /// Large packets from or to a node are dropped.
    BlackHole = 0,
    /// A router of the users is suspended, while its kernel accepts connections and bytes. Only
    /// runs with users have this fault and the following ones.
    RouterHang = 0,
    /// The users' process is suspended, with calls whose responses were lost.
    ClientHang = 0,
    /// The users lose responses together with their connections.
    LostResponses = 0,
    /// The users' requests reach a router after they have left it.
    LateCalls = 0,
    /// Large packets between the users and one router are dropped.
    ClientBlackHole = 0,
    /// The servers split into two sides, and the users reach both.
    Split = 0,
    /// A node is off during large writes, and returns behind a slow link.
    SlowReturn = 0,
}

impl Fault {
    /// Its name in the counts of a run.
    pub fn counter(self) -> String {
        format!("fault: {self:?}")
    }
}
