//! TLS for a cluster on loopback. Its processes share one key, which only their account can read,
//! and accept no other. The key names no process, so its holder may do everything.

use std::sync::Arc;

use rustls::{ClientConfig, Error, ServerConfig};

use super::machine::{AcceptedKeys, MachineKey};

pub struct LoopbackKey {
    key: MachineKey,
}

impl LoopbackKey {
    #[must_use]
    pub const fn new(key: MachineKey) -> Self {
        Self { key }
    }

    pub(crate) fn client(&self) -> Result<Arc<ClientConfig>, Error> {
        self.key.client(AcceptedKeys::Own(self.key.id.to_string()))
    }

    pub(crate) fn server(&self) -> Result<Arc<ServerConfig>, Error> {
        self.key.server(AcceptedKeys::Own(self.key.id.to_string()))
    }
}
