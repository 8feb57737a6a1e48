//! TLS between the processes of a ranch.
//!
//! A certificate contains the [`Identity`] of a process. [`CertFiles`] has the paths of the
//! certificates, [`Material`] is their loaded form, and [`Reloadable`] reloads them when the files
//! change. Invariants:
//!
//! - Both sides of a connection must have a certificate from the cluster's CA, or a [`MachineKey`]
//!   in its member list, or the same [`LoopbackKey`].
//! - The side that connects checks that it has reached the intended node.
//! - Only TLS 1.3 is used.
//! - Sessions are not resumed, because they could outlive the certificates.
//! - Files that cannot be used do not replace the current certificates.

mod certificate;
mod error;
mod explain;
mod files;
mod identity;
mod loopback;
pub(crate) mod machine;
mod material;
mod reloadable;
mod stream;
mod verifier;

pub use certificate::{Certificate, CertificateId, certificates, private_key};
pub use error::TlsError;
pub use explain::{explain, explain_io, is_untrusted, lacks_tls};
pub use files::CertFiles;
pub use identity::{Identity, Role};
pub use loopback::LoopbackKey;
pub use machine::MachineKey;
pub use material::{Material, provider};
pub use ranch_config::{CA_STEM, ROUTER_STEM};
pub use reloadable::{CertificateHealth, Expiry, HasExpiry, Reloadable};
pub use stream::{Stream, TlsStream, plain_stream, tcp_of, tls_stream, unbuffered};
pub(crate) use stream::{peek, read_ahead};

use std::sync::Arc;
use std::time::Duration;

/// The certificates of a process, which are reloaded when their files change.
pub type Credentials = Reloadable<Material>;

/// Remaining validity below which a certificate is reported as a problem.
pub const EXPIRY_NEAR: Duration = Duration::from_hours(14 * 24);

/// How a process protects its connections.
#[derive(Clone, Default)]
pub enum Security {
    /// Without encryption.
    #[default]
    Plain,
    /// With TLS, authenticating both sides.
    Tls(Arc<Credentials>),
    /// With TLS, and one key for all processes.
    Loopback(Arc<LoopbackKey>),
}

impl Security {
    /// The certificates that name this process, if it has any.
    #[must_use]
    pub fn credentials(&self) -> Option<&Arc<Credentials>> {
        match self {
            Self::Plain | Self::Loopback(_) => None,
            Self::Tls(credentials) => Some(credentials),
        }
    }

    /// This machine's key, if it has one.
    #[must_use]
    pub fn machine_key(&self) -> Option<MachineKey> {
        Some(self.credentials()?.current().machine()?.0.clone())
    }

    /// Error messages for the operator, one for each problem with the certificates.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        self.credentials().map_or_default(|credentials| credentials.problems())
    }
}

impl std::fmt::Debug for Security {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Plain => "Plain",
            Self::Tls(_) => "Tls",
            Self::Loopback(_) => "Loopback",
        })
    }
}

/// Seconds since the Unix epoch.
#[must_use]
pub fn now_s() -> u64 {
    ranch_platform::host::unix_time().as_secs()
}
