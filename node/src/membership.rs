//! How a node becomes a member of a ranch, keeps its record in the directory up to date, and finds
//! out that it has been removed.

pub(crate) mod announce;
pub(crate) mod bootstrap;
pub(crate) mod claims;
pub(crate) mod enrol_listed;
pub(crate) mod follow_addresses;
pub(crate) mod host_names;
pub(crate) mod join_client;
pub(crate) mod join_server;
pub(crate) mod joined_config;
pub(crate) mod locator;
pub(crate) mod member_list;
pub(crate) mod record;
mod relocation;
pub(crate) mod removed_node;
pub(crate) mod routers;
mod shared_settings;
pub(crate) mod upgrade;
pub(crate) mod version_hold;
