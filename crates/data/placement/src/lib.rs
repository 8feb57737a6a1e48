//! Placement of tenants on shards and of replicas on nodes. The plans are pure functions, and the
//! meta group stores their results. Only [`Survey`] asks the nodes, for the inputs of a plan.
//!
//! A placement is computed once and then stored, and only the meta group's state machine changes
//! it. One plan chooses all preferred leaders. Clients and home zones only narrow its choice.

mod client_tracker;
mod forecast;
mod goals;
mod healing;
mod home_zones;
mod loads;
mod meta_voters;
mod presence;
mod replan;
mod replicas;
mod ring;
mod separate;
mod shard_count;
mod shard_moves;
mod survey;
mod traffic;

pub use client_tracker::ClientTracker;
pub use forecast::{Forecast, LayoutChange, NodeForecast, forecast};
pub use goals::{goals, tenants_to_grow};
pub use healing::{Decision, LeaderView, MoveSettings, PAUSE_S_MAX, heal, paused_s};
pub use home_zones::{plan_home_zones, shards_away_from, tenants_to_move_home};
pub use loads::settle;
pub use meta_voters::meta_voters;
pub use presence::{Condition, Presences};
pub use ranch_proto::directory::{SIZE_UNIT_BYTES, WORK_UNIT_US, available_nodes};
pub use replan::{ShardPlacement, replan};
pub use replicas::place_replicas;
pub use ring::{SHARD_VNODES, ShardRing};
pub use separate::{Separation, TenantSize, overloaded_shards, separate_tenants};
pub use shard_count::{ShardPlan, ShardPlanner, adds_shards};
pub use shard_moves::why_not_remove;
pub use survey::{Survey, tenant_loads_of};
pub use traffic::{Calls, Delays, Traffic};
