//! TLS for a cluster on loopback. Its processes share one key, which only their account can read,
//! and accept no other. The key names no process, so its holder may do everything.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rustls::{ClientConfig, Error, ServerConfig};

use super::machine::{AcceptedKeys, MachineKey};

pub struct LoopbackKey {
    key: MachineKey,
    /// Whether peers from releases without this key may still use plain text.
    allows_plain: AtomicBool,
    has_met_plain: AtomicBool,
}

impl LoopbackKey {
    #[must_use]
    pub fn new(key: MachineKey, allows_plain: bool) -> Self {
        Self { key, allows_plain: allows_plain.into(), has_met_plain: false.into() }
    }

    pub fn allows_plain(&self) -> bool {
        self.allows_plain.load(Relaxed)
    }

    /// Refuses plain connections for good, including the open ones.
    pub fn end_plain(&self) {
        self.allows_plain.store(false, Relaxed);
    }

    /// Whether this process has called a peer in plain text.
    pub fn has_met_plain(&self) -> bool {
        self.has_met_plain.load(Relaxed)
    }

    pub(crate) fn note_plain(&self) {
        self.has_met_plain.store(true, Relaxed);
    }

    pub(crate) fn client(&self) -> Result<Arc<ClientConfig>, Error> {
        self.key.client(AcceptedKeys::Own(self.key.id.to_string()))
    }

    pub(crate) fn server(&self) -> Result<Arc<ServerConfig>, Error> {
        self.key.server(AcceptedKeys::Own(self.key.id.to_string()))
    }
}
