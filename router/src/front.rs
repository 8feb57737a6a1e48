//! The front ends, which parse requests and render responses. None of them imports another.

pub(crate) mod explorer;
pub(crate) mod logins;
pub(crate) mod mcp;
pub(crate) mod oauth;
pub(crate) mod rest;
pub(crate) mod sq;
