//! Examples and properties of the placement plans.

#![cfg(test)]

mod forecast;
mod healing;
mod home_zones;
mod near_leaders;
mod placement;
mod replan;
mod replan_loads;
mod shard_count;
