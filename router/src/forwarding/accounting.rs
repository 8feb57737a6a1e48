//! What each tenant uses: its calls, memory and CPU time.

pub(crate) mod admission;
pub(crate) mod budget;
pub(crate) mod call_accounting;
pub(crate) mod call_token;
pub(crate) mod key_commands;
pub(crate) mod pending_calls;
pub(crate) mod tenant_loads;
