//! Secret settings: small named values in the cluster metadata, such as a webhook's URL.
//!
//! Every node and router has a copy, so a survivor can read them without a majority. They appear in
//! no backup, status or log.

use std::fmt;

use crate::backup::digest;
use crate::hex;
use crate::schema::{SecretSetting, SetSecret};

/// The name of the notification settings.
pub const NOTIFICATIONS: &str = "notifications";
/// The name of a setting that exists once an operator has turned notifications off.
pub const NOTIFICATIONS_OFF: &str = "notifications.off";
/// The name of the setting with the HTTPS CA, once that has been replaced.
pub const HTTPS_CA_SETTING: &str = "https-ca";
/// Begins the name of each backup schedule's setting.
pub const SCHEDULE_PREFIX: &str = "backup-";
/// Maximum size of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 128 << 10;
/// Maximum length of a name, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// The name of the setting with a backup schedule's options and credentials.
#[must_use]
pub fn schedule_name(repository: &str) -> String {
    format!("{SCHEDULE_PREFIX}{}", hex::encode(&digest(repository.as_bytes())[..16]))
}

/// Whether a name has only lowercase letters, digits, `.`, `-` and `_`, and is short enough.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_');
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

impl fmt::Debug for SecretSetting {
    /// Omits the value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("SecretSetting");
        fields.field("name", &self.name).field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl fmt::Debug for SetSecret {
    /// Omits the value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetSecret").field("name", &self.name).finish_non_exhaustive()
    }
}
